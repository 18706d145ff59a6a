//! Valid inputs for the parsers. Changes to these get further than random data.

use std::io::Read;
use std::path::PathBuf;
use std::sync::OnceLock;

use kbo_archive::format::chunked::{Chunk, MAGIC, Writer, compress};
use kbo_archive::format::file_list;
use kbo_archive::format::repack::{Item, ItemKind};
use kbo_archive::store::OpenBackup;
use kbo_archive::store::capture::CaptureFile;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{ArchiveRecord, FileRecord, Manifest, Sha256};
use kbo_transport::agent::proto::{Frame, Hello, encode};
use sha2::Digest;

const STORE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../kbo-archive/testdata/lists/store/cluster/rotated/2026/11/22/20261122T030000Z"
);

fn golden(name: &str) -> Vec<u8> {
    let path = PathBuf::from(STORE).join(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// An intact archive.
pub struct Sound {
    /// Its record in the manifest.
    pub record: ArchiveRecord,
    /// Its file list.
    pub files: Vec<FileRecord>,
    /// The archive file.
    pub bytes: Vec<u8>,
}

/// An archive from the golden store.
pub fn sound_archive() -> &'static Sound {
    static SOUND: OnceLock<Sound> = OnceLock::new();
    let read = || {
        let manifest: Manifest = serde_json::from_slice(&golden("manifest.json")).expect("the golden manifest");
        let data =
            |archive: &ArchiveRecord| archive.dataset == Dataset::Data && archive.node.as_str() == "kafka-broker-1";
        let record = manifest.archives.into_iter().find(data).expect("the broker's data");
        let bytes = golden(&record.name);
        let files = file_list::read(std::io::Cursor::new(&bytes), &record).expect("the golden list");
        let files = files.collect::<Result<_, _>>().expect("the golden list");
        Sound { record, files, bytes }
    };
    SOUND.get_or_init(read)
}

/// The archive, the tar in it, and the records of a small one in chunks.
pub fn archive() -> Vec<Vec<u8>> {
    let bytes = &sound_archive().bytes;
    let tar = zstd::decode_all(&**bytes).expect("the golden archive");
    let records = in_chunks().expect("memory");
    vec![bytes.clone(), tar, records[MAGIC.len()..].to_vec()]
}

fn in_chunks() -> std::io::Result<Vec<u8>> {
    let content = b"version=1\n";
    let chunk = Chunk {
        id: Sha256(sha2::Sha256::digest(content).into()),
        length: 10,
    };
    let item = |path: &str, kind| Item {
        path: path.to_owned(),
        kind,
        mode: 0o600,
        uid: 0,
        gid: 0,
        mtime: jiff::Timestamp::UNIX_EPOCH,
    };
    let mut bytes = vec![];
    let mut records = Writer::new(&mut bytes)?;
    records.entry(&item("0", ItemKind::Dir))?;
    records.entry(&item("0/meta.properties", ItemKind::File { size: 10 }))?;
    records.chunk(chunk, &compress(content)?)?;
    records.list(0)?;
    records.finish(0, chunk.id)?;
    Ok(bytes)
}

/// `replication-offset-checkpoint`.
pub fn checkpoint() -> Vec<Vec<u8>> {
    vec![b"0\n2\norders 0 17\npay-ments 11 4\n".to_vec()]
}

/// The password of the golden keystores.
pub const STORE_PASSWORD: &str = "changeit";

fn golden_store(name: &str) -> Vec<u8> {
    let path = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../kbo-certs/testdata")).join(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A JKS store with a key and a trusted certificate.
pub fn jks() -> Vec<Vec<u8>> {
    vec![golden_store("keytool.jks")]
}

/// A time at which the golden set is valid.
pub fn set_time() -> jiff::Timestamp {
    jiff::Timestamp::from_second(1_800_000_000).expect("a valid time")
}

/// The files of a set, separated by NUL, and its certificate alone.
pub fn pem_set() -> Vec<Vec<u8>> {
    let file = |part: &str| golden_store(&format!("set/wildcard.example.org-ACME.{part}"));
    vec![[file("key"), file("crt"), file("ca")].join(&0), file("crt")]
}

/// PKCS12 stores with only two iterations, for speed.
pub fn pkcs12() -> Vec<Vec<u8>> {
    vec![golden_store("openssl.p12"), golden_store("openssl-legacy.p12")]
}

/// config.ini, and inventories in INI and YAML format.
pub fn import_config() -> Vec<Vec<u8>> {
    [
        "[ssh]\nSSH_USER=root\n[storage]\nSTORAGE_COLD=/cold\n[cluster]\nNODE_DATA=/d\nIMAGE=x\n[nodes]\nkafka-controller-1=10.0.0.1\nkafka-broker-1=10.0.0.2\n[order]\nstartup=kafka-controller-1,kafka-broker-1\n",
        "[controllers]\nc[1:3] ansible_host=10.0.0.1\n[brokers]\nb1:22 node_id=4 ansible_user='x y'\n[all:vars]\nnode_data_path=/a,/b\n",
        "all:\n  children:\n    combined:\n      hosts:\n        k1: {ansible_host: 10.0.0.1, node_data_path: '{{ base }}/d'}\n      vars:\n        base: /data\n",
    ]
    .map(|text| text.as_bytes().to_vec())
    .into()
}

/// A kbo.toml with every type of value.
pub fn configuration() -> Vec<Vec<u8>> {
    let text = r#"[cluster]
name = "dev"
[storage]
cold = "/backup/cold"
[ssh]
user = "backup"
become = true
key = "/k"
[archive]
level = 3
[limits]
parallel_nodes = 2
[order]
startup = ["c", "b"]
[defaults]
config = "/c"
data = ["/d1", "/d2"]
[[node]]
name = "c"
role = "controller"
host = "10.0.0.1"
[[node]]
name = "b"
role = "broker"
host = "10.0.0.2"
"#;
    vec![text.into()]
}

/// Backups of format 1 and of a real node, and a capture: each as a file, and as the parts from which the target forges one.
pub fn export() -> Vec<Vec<u8>> {
    let stored = |folder: &str| {
        let file = |name: &str| golden(&format!("../../../../../../../../{folder}/{name}"));
        let mut parts = file("manifest.json");
        let manifest: Manifest = serde_json::from_slice(&parts).expect("the golden manifest");
        parts.push(0);
        parts.extend(manifest.archives.iter().flat_map(|archive| file(&archive.name)));
        [crate::exported::forged(&parts).expect("the golden backup"), parts]
    };
    [
        stored("v1/store/cluster/rotated/2026/11/22/20261122T030000Z"),
        stored("mounted/store/cluster/rotated/2027/01/02/20270102T005618Z"),
        capture().expect("a temporary capture"),
    ]
    .concat()
}

fn capture() -> Result<[Vec<u8>; 2], Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("seed.tar");
    let (manifest, _) =
        CaptureFile::create(&path, false)?.write::<kbo::Error>(set_time(), Default::default(), |dir| {
            dir.topic("orders", [7; 16], 3, Default::default());
            let mut log = dir.partition(0, 1..1000)?;
            log.append(&topics()[0])?;
            Ok(log.finish()?)
        })?;
    let (backup, mut parts) = (OpenBackup::of_file(&path)?, serde_json::to_vec(&manifest)?);
    parts.push(0);
    let mut archive = backup.archives().archive(&manifest.archives[0])?;
    archive.read_to_end(&mut parts)?;
    Ok([std::fs::read(&path)?, parts])
}

/// Frames of several types.
pub fn frame() -> Vec<Vec<u8>> {
    let hello = encode(&Hello::ours()).expect("a valid greeting");
    let texts: [&[u8]; 3] = [
        br#"{"facts":{"datasets":["data","config"]}}"#,
        br#"{"stop":{"run":"20261122T030000Z","timeout":{"secs":360,"nanos":0},"lease":{"grace":{"secs":120,"nanos":0}}}}"#,
        br#"{"swap":{"run":"20261122T030000Z","datasets":["data"]}}"#,
    ];
    let mut frames = vec![Frame::Hello(hello), Frame::Data(b"bytes".as_slice().into()), Frame::End];
    frames.extend(texts.map(|text| Frame::Request(text.into())));
    frames.push(Frame::Reply(br#"{"Ok":"done"}"#.as_slice().into()));
    frames.push(Frame::Part(br#"{"damage":["a"]}"#.as_slice().into()));
    let bytes = |frame: &Frame| {
        let (kind, payload) = frame.split();
        [&[kind], payload].concat()
    };
    frames.iter().map(bytes).collect()
}

/// Lines of a journal.
pub fn journal() -> Vec<Vec<u8>> {
    let lines = [
        r#"{"entry":"undo_started","at":"2026-11-22T03:00:00Z"}"#,
        r#"{"entry":"taken_over","at":"2026-11-22T03:00:00Z","nothing_left":true}"#,
        r#"{"entry":"end","at":"2026-11-22T03:00:00Z","phase":"done"}"#,
    ];
    lines.map(|line| line.as_bytes().to_vec()).into()
}

/// Small numbers, which most responses consist of.
pub fn kafka_answer() -> Vec<Vec<u8>> {
    vec![
        [&[3, 0, 0, 3, 0, 3, 0, 0, 0, 12, 0, 0, 55, 0, 0, 0, 2, 0][..], &[0; 5]].concat(),
        [&[2, 0, 0, 0, 2, 8][..], b"orders1", &[2, 0, 0, 0, 0, 0, 0, 1, 0]].concat(),
        vec![12; 40],
    ]
}

/// Login modules.
pub fn jaas() -> Vec<Vec<u8>> {
    let texts = [
        r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="a\"b" password='c;d=e';"#,
        "/* x */ m required // y\n user_a=\"\\101\" b=c ;",
    ];
    texts.map(|text| text.as_bytes().to_vec()).into()
}

/// The server's side of a login: SaslHandshake and SaslAuthenticate responses, and SCRAM messages.
pub fn scram() -> Vec<Vec<u8>> {
    vec![
        [&[0, 33, 0, 0, 0, 1, 0, 5][..], b"PLAIN"].concat(),
        [&[0, 58, 0, 2][..], b"no", &[0, 0, 0, 2], b"ab", &[0; 8]].concat(),
        b"r=nmore,s=c2FsdHk=,i=4096".to_vec(),
        b"v=AAAA".to_vec(),
        b"e=invalid-proof".to_vec(),
    ]
}

/// The golden manifests: one as written, and one per format that uses every field.
pub fn manifest() -> Vec<Vec<u8>> {
    let full = |format: &str| golden(&format!("../../../../../../../../{format}/manifest.json"));
    vec![golden("manifest.json"), full("lists"), full("v1")]
}

/// Samples of the `meta.properties` of a log dir.
pub fn meta_properties() -> Vec<Vec<u8>> {
    vec![b"#\n#Sun Nov 22\nversion=1\ncluster.id=AkU3OEVBNTcwNTJENDM2Qk\nnode.id=4\ndirectory.id=XX\n".to_vec()]
}

/// Names of every kind.
pub fn names() -> Vec<Vec<u8>> {
    let names = [
        "orders-0",
        "orders-0.0123456789abcdef0123456789abcdef-delete",
        "00000000000000000017.timeindex",
        "00000000000000000017.log.deleted",
        "latest~3",
        "20261122T030000Z",
        "kafka-broker-1",
        "AkU3OEVBNTcwNTJENDM2Qg",
    ];
    names.map(|name| name.as_bytes().to_vec()).into()
}

/// server.properties, and an endpoint.
pub fn properties() -> Vec<Vec<u8>> {
    let text = "process.roles=broker,controller\nnode.id = 4\nlisteners=PLAINTEXT://:9092,CONTROLLER://[::1]:9093\n\
                controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@a:9093,2@b:9093\nlog.dirs=/a,\\\n  /b\n\
                listener.security.protocol.map=PLAINTEXT:SASL_SSL\nssl.truststore.location=/x\\u0041\n";
    vec![text.into(), b"EXTERNAL://[fe80::1]:19092".to_vec()]
}

/// An index, a directory and a snapshot as restic writes them, and the list of a pack.
pub fn repository() -> Vec<Vec<u8>> {
    let id = "91733829bfcb47bd2c7e0048d158c76c12eecbb71d6df4928f1599a91dcaa49d";
    let at = "2026-12-21T18:49:47.740140702Z";
    let texts = [
        format!(
            r#"{{"packs":[{{"id":"{id}","blobs":[{{"id":"{id}","type":"data","offset":44,"length":49,"uncompressed_length":5}}]}}]}}"#
        ),
        format!(
            r#"{{"nodes":[{{"name":"a\\n","type":"file","mode":420,"mtime":"{at}","atime":"{at}","ctime":"{at}","uid":0,"gid":0,"size":5,"content":["{id}"]}},
                {{"name":"d","type":"dir","mode":2147484141,"mtime":"{at}","atime":"{at}","ctime":"{at}","content":null,"subtree":"{id}"}}]}}"#
        ),
        format!(
            r#"{{"time":"{at}","tree":"{id}","paths":["/kbo/dev"],"hostname":"dev","username":"kbo","tags":["kbo","pinned"]}}"#
        ),
    ];
    let pack = [&[2, 49, 0, 0, 0, 5, 0, 0, 0][..], &[7; 32], &[1, 9, 0, 0, 0], &[8; 32]].concat();
    texts.map(String::into_bytes).into_iter().chain([pack]).collect()
}

/// Files of a real Kafka 4.1.1, and single records for a topic, a partition and a broker.
pub fn metadata_log() -> Vec<Vec<u8>> {
    let records: [&[u8]; 4] = [
        b"\x01\x02\x00\x02tAAAAAAAAAAAAAAAA\x00",
        b"\x01\x03\x00\x00\x00\x00\x00AAAAAAAAAAAAAAAA\x02\x00\x00\x00\x01\x01\x01\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00",
        b"\x01\x05\x00\x00\x00\x00\x00AAAAAAAAAAAAAAAA\x01\x01\x04\xff\xff\xff\xff",
        b"\x01\x09\x00AAAAAAAAAAAAAAAA\x00",
    ];
    let framed = records.iter().flat_map(|record| {
        let length = u8::try_from(record.len()).unwrap_or(u8::MAX);
        std::iter::once(length).chain(record.iter().copied())
    });
    vec![
        framed.collect(),
        include_bytes!("../../kbo-kafka/tests/metadata/kafka-4.1.1/00000000000000000000.log").to_vec(),
        include_bytes!("../../kbo-kafka/tests/metadata/kafka-4.1.1/00000000000000000061-0000000001.checkpoint")
            .to_vec(),
    ]
}

/// Records in every codec, and lines of an index.
pub fn topics() -> Vec<Vec<u8>> {
    let lines = concat!(
        r#"{"node":4}"#,
        "\n",
        r#"{"replica":{"topic":"t","partition":0,"folder":"t-0","start":0,"end":9,"epoch":0,"records":9,"bytes":700,"codecs":["lz4"]}}"#,
        "\n",
        r#"{"offsets":{"of":{"high_watermarks":""},"text":"0\n1\nt 0 9\n"}}"#,
        "\n",
        r#"{"metadata":{"end":7,"topics":{"t":{"id":"x","config":{},"partitions":{"0":{"replicas":[4],"isr":[4],"eligible":[],"leader":4,"epoch":0}}}},"acls":[],"users":{}}}"#,
        "\n",
    );
    vec![
        include_bytes!("../../kbo-archive/testdata/records/00000000000000000000.log").to_vec(),
        lines.as_bytes().to_vec(),
    ]
}

/// Record batches from the golden archive, and an index for them.
pub fn segment() -> Vec<Vec<u8>> {
    let mut batch = [0; 61];
    batch[11] = 49;
    batch[16] = 2;
    vec![
        batch.repeat(3),
        vec![0, 0, 0, 9, 0, 0, 0, 61, 0, 0, 0, 19, 0, 0, 0, 122],
    ]
}
