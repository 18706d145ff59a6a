//! Fuzz targets for kbo's parsers of untrusted data: archives and manifests in a store, Kafka's files and responses, the
//! frames of an agent, configuration files, keystores, schemas, and folders of text.
//!
//! A target panics where a promise is broken: a parser never panics by itself, never claims more than it was given, and what it
//! read can be written and read again.
//!
//! ```text
//! cargo xtask fuzz --minutes 10 manifest             # by libFuzzer, from its seeds and what earlier runs have learnt
//! cargo run -p kbo-fuzz --bin manifest -- FILE       # over a file, such as a crash that the fuzzer found
//! cargo test -p kbo-fuzz                             # all of them over damaged seeds, for seconds
//! ```
//!
//! The seeds are in [`seeds`]. With nightly there is cargo-fuzz, too: `cargo +nightly fuzz run --target x86_64-unknown-linux-gnu manifest`.

use std::io::Write;
use std::path::PathBuf;

use bytes::Bytes;
pub use client_file::client_file;
pub use exported::export;
use figment::Figment;
use figment::providers::{Format, Toml};
pub use folder::folder;
use kbo::cli::import::{Overrides, Scope, Source, import};
use kbo_archive::format::chunked::MAGIC;
use kbo_archive::format::reader;
use kbo_archive::store::Selector;
use kbo_archive::topics::{live, parse_index};
use kbo_certs::jks::Jks;
use kbo_certs::pkcs12::{Pkcs12, Profile};
use kbo_certs::{Expectation, Options, WildcardSet, check};
use kbo_core::config::Config;
use kbo_core::config::raw::Raw;
use kbo_core::ids::{BackupId, ClusterId, NodeName, RunId};
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::{Manifest, Sha256};
use kbo_core::ports::node::{NodeError, StageRequest};
use kbo_core::run::journal::Entry;
use kbo_core::secret::Secret;
use kbo_core::topics::ClusterContents;
use kbo_kafka::client::fuzzing::{decode_answers, read_jaas, read_scram_server};
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::metadata::{Image, LogDirContents};
use kbo_kafka::files::records::records_of;
use kbo_kafka::files::segment::{Verifier, stable_prefix};
use kbo_kafka::files::{meta_properties, metadata, rules};
use kbo_kafka::settings::config::{Endpoint, NodeKafkaConfig};
use kbo_kafka::settings::properties::parse_properties;
use kbo_node::data::stage;
use kbo_repository::{Followed, IndexFile, Snapshot, Tree, list_pack, parse_pack};
use kbo_transport::agent::proto::{self, Frame, Hello, Open, Parts, Progress, Reply, Request};
pub use registry::registry;
pub use schemas::schemas;
use seeds::Sound;
use sha2::Digest;

mod client_file;
mod exported;
mod folder;
mod registry;
mod schemas;
pub mod seeds;

/// A target: its name, the function to run on some bytes, and valid inputs as seeds.
pub type Target = (&'static str, fn(&[u8]), fn() -> Vec<Vec<u8>>);

/// All targets.
pub const TARGETS: &[Target] = &[
    ("archive", archive, seeds::archive),
    ("checkpoint", checkpoint, seeds::checkpoint),
    ("client_file", client_file, client_file::seeds),
    ("configuration", configuration, seeds::configuration),
    ("export", export, seeds::export),
    ("folder", folder, folder::seeds),
    ("frame", frame, seeds::frame),
    ("import_config", import_config, seeds::import_config),
    ("jaas", jaas, seeds::jaas),
    ("jks", jks, seeds::jks),
    ("journal", journal, seeds::journal),
    ("kafka_answer", kafka_answer, seeds::kafka_answer),
    ("manifest", manifest, seeds::manifest),
    ("meta_properties", meta_properties, seeds::meta_properties),
    ("metadata_log", metadata_log, seeds::metadata_log),
    ("names", names, seeds::names),
    ("pem_set", pem_set, seeds::pem_set),
    ("pkcs12", pkcs12, seeds::pkcs12),
    ("properties", properties, seeds::properties),
    ("registry", registry, registry::seeds),
    ("repository", repository, seeds::repository),
    ("schemas", schemas, schemas::seeds),
    ("scram", scram, seeds::scram),
    ("segment", segment, seeds::segment),
    ("topics", topics, seeds::topics),
];

/// Defines the program of a target: for libFuzzer, or on stable one that reads files.
#[macro_export]
macro_rules! target {
    ($name:ident) => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(init: $crate::plant(stringify!($name)), |data: &[u8]| $crate::$name(data));

        #[cfg(not(fuzzing))]
        fn main() -> std::io::Result<()> {
            for file in std::env::args_os().skip(1) {
                $crate::$name(&std::fs::read(file)?);
            }
            Ok(())
        }
    };
}

/// Writes a target's seeds into the folder that `KBO_FUZZ_SEEDS` names, from which libFuzzer begins.
///
/// # Panics
/// They cannot be written.
pub fn plant(name: &str) {
    let Some(folder) = std::env::var_os("KBO_FUZZ_SEEDS").map(PathBuf::from) else {
        return;
    };
    let seeds = TARGETS
        .iter()
        .filter(|(target, ..)| *target == name)
        .flat_map(|(_, _, seeds)| seeds());
    for (number, seed) in seeds.enumerate() {
        std::fs::write(folder.join(format!("seed-{number}")), seed).expect("the folder of KBO_FUZZ_SEEDS");
    }
}

/// An archive, both as compressed bytes and as the tar in it. Changed bytes must never pass verification.
pub fn archive(data: &[u8]) {
    verify(data);
    // Changes to compressed bytes rarely get past the decompressor, so the input is also used as the tar.
    if let Ok(packed) = zstd::encode_all(data, 1) {
        verify(&packed);
        unpack(&packed);
    }
    // And as the records of an archive that arrives in chunks.
    unpack(&[&MAGIC[..], data].concat());
}

fn verify(data: &[u8]) {
    let Sound { record, files, bytes } = seeds::sound_archive();
    let mut entries = files.iter().cloned().map(Ok);
    let findings = reader::verify_archive(record, &mut entries, &mut &*data, &|_| {}, &|| false);
    if let Ok(findings) = findings {
        assert_eq!(findings.is_empty(), data == bytes, "{findings:?}");
    }
}

/// A temporary folder, in memory if possible, since kbo syncs what it writes.
fn scratch() -> std::io::Result<tempfile::TempDir> {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())
}

/// An archive forged with a matching hash must not write anything outside its stage.
fn unpack(data: &[u8]) {
    let Ok(folder) = scratch() else {
        return;
    };
    let record = &seeds::sound_archive().record;
    let dir = |number: usize| DirSpec {
        dataset: record.dataset,
        label: number.to_string(),
        path: folder.path().join("node").join(number.to_string()),
        name: None,
        of_companion: false,
    };
    let request = StageRequest {
        run: RunId::at(jiff::Timestamp::UNIX_EPOCH),
        dataset: record.dataset,
        sha256: Sha256(sha2::Sha256::digest(data).into()),
        hashed: kbo_core::manifest::Hashed::Bytes,
        dirs: record.dirs.clone(),
        raw_size: 0,
        partitions: vec![],
        changes: Default::default(),
    };
    let dirs: Vec<DirSpec> = (0..record.dirs.len()).map(dir).collect();
    let staged = stage::unpack(&request, &dirs, &mut &*data, &|_| {}, &|| false);
    let names = |path: &str| {
        let entries = std::fs::read_dir(folder.path().join(path))
            .into_iter()
            .flatten()
            .flatten();
        entries.map(|entry| entry.file_name()).collect::<Vec<_>>()
    };
    assert!(names("").iter().all(|name| name == "node"), "{staged:?}");
    assert!(names("node").iter().all(|name| name == ".kbo"), "{staged:?}");
}

/// A checkpoint of high watermarks.
pub fn checkpoint(data: &[u8]) {
    if let Ok(offsets) = Offsets::parse(&String::from_utf8_lossy(data)) {
        let _ = offsets.get("orders", 0);
    }
}

/// kbo.toml.
pub fn configuration(data: &[u8]) {
    let figment = Figment::from(Toml::string(&String::from_utf8_lossy(data)));
    if let Ok(raw) = figment.extract::<Raw>() {
        let _ = Config::new(&raw, None);
    }
}

/// A frame between centre and agent; the first byte is its type. Frames that are joined must split into the same parts.
pub fn frame(data: &[u8]) {
    let Some((&kind, payload)) = data.split_first() else {
        return;
    };
    let Ok(frame) = Frame::join(kind, Bytes::copy_from_slice(payload)) else {
        return;
    };
    assert_eq!(frame.split(), (kind, payload));
    match &frame {
        Frame::Hello(json) => drop(proto::decode::<Hello>(json)),
        Frame::Open(json) => drop(proto::decode::<Open>(json)),
        Frame::Request(json) => again::<Request>(json),
        Frame::Part(json) => {
            let mut parts = Parts::default();
            let _ = parts.add(json).and_then(|()| parts.finish(b"}"));
        }
        Frame::Progress(json) => again::<Progress>(json),
        Frame::Reply(json) => again::<Result<Reply, NodeError>>(json),
        _ => {}
    }
}

/// A parsed message must stay the same when it is written and read again.
fn again<T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug>(json: &[u8]) {
    if let Ok(message) = serde_json::from_slice::<T>(json) {
        let written = serde_json::to_vec(&message).expect("a parsed message can be written");
        let read = serde_json::from_slice::<T>(&written).expect("the output can be read back");
        assert_eq!(message, read);
    }
}

/// A JKS store, whose password may be the right one. What has been read must survive being written and read again.
pub fn jks(data: &[u8]) {
    let password = Secret::new(seeds::STORE_PASSWORD);
    if let Ok(store) = Jks::read(data, &password, None)
        && let Ok(written) = Jks::write(&store, &password, None)
    {
        let read = Jks::read(&written, &password, None).expect("the output can be read back");
        assert_eq!(read.entries.len(), store.entries.len());
    }
}

/// The files of a set, separated by NUL. Their order must not change the served chain, and every set can be checked.
pub fn pem_set(data: &[u8]) {
    let now = seeds::set_time();
    let options = Options {
        passphrase: Some(Secret::new(seeds::STORE_PASSWORD)),
        roots: vec![],
        now,
    };
    let files: Vec<(String, &[u8])> = (1..)
        .map(|at: u32| at.to_string())
        .zip(data.split(|byte| *byte == 0))
        .collect();
    let forwards = WildcardSet::from_files(files.iter().cloned(), &options);
    let backwards = WildcardSet::from_files(files.into_iter().rev(), &options);
    assert_eq!(forwards.is_ok(), backwards.is_ok());
    if let (Ok(one), Ok(other)) = (&forwards, &backwards) {
        assert_eq!(one.served(), other.served());
        assert_eq!(one.anchors(), other.anchors());
        let expected = Expectation {
            mutual_tls: true,
            ..Expectation::at(now)
        };
        let _ = check(one, &expected);
    }
}

/// A PKCS12 store. What has been read must survive being written and read again.
pub fn pkcs12(data: &[u8]) {
    let password = Secret::new(seeds::STORE_PASSWORD);
    if let Ok(store) = Pkcs12::read(data, &password)
        && let Ok(written) = Pkcs12::write(&store, &password, Profile::Legacy)
    {
        let read = Pkcs12::read(&written, &password).expect("the output can be read back");
        assert_eq!(read.entries.len(), store.entries.len());
    }
}

/// A `sasl.jaas.config`. Its parts must not be longer than the whole.
pub fn jaas(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Some(length) = read_jaas(&text) {
        assert!(length < text.len(), "{length} of {}", text.len());
    }
}

/// A server's messages during a login.
pub fn scram(data: &[u8]) {
    read_scram_server(data);
}

/// The configuration of the older tool, in any of its formats. The result must be TOML with keys that kbo knows.
pub fn import_config(data: &[u8]) {
    let source = Source::new("fuzzed", String::from_utf8_lossy(data), Scope::Main);
    if let Ok(imported) = import(&[source], &Overrides::default()) {
        let raw = Figment::from(Toml::string(&imported.toml)).extract::<Raw>();
        let raw = raw.unwrap_or_else(|error| panic!("{error}\n{}", imported.toml));
        let _ = Config::new(&raw, None);
    }
}

/// A line of a run's journal.
pub fn journal(data: &[u8]) {
    again::<Entry>(data);
}

/// Kafka's response to each request. The first byte is the version of the request.
pub fn kafka_answer(data: &[u8]) {
    if let Some((&version, body)) = data.split_first() {
        decode_answers(body, i16::from(version % 16));
    }
}

/// `manifest.json`, in either format.
pub fn manifest(data: &[u8]) {
    again::<Manifest>(data);
}

/// Parses the bytes as the `meta.properties` of a log dir.
pub fn meta_properties(data: &[u8]) {
    let _ = meta_properties::parse(&String::from_utf8_lossy(data));
}

/// Names of files, directories, nodes and backups. An accepted name must be displayed unchanged.
pub fn names(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let class = rules::dir_class(&text);
    let _ = rules::segment_file(&text);
    let _ = rules::partition_rules(&[&text], &class, Some(7));
    let _ = text.parse::<Selector>();
    let same = |shown: Option<String>| assert!(shown.is_none_or(|shown| shown == text), "{text:?}");
    same(text.parse::<NodeName>().ok().map(|name| name.to_string()));
    same(text.parse::<ClusterId>().ok().map(|id| id.to_string()));
    same(text.parse::<BackupId>().ok().map(|id| id.to_string()));
    same(text.parse::<RunId>().ok().map(|id| id.to_string()));
}

/// `server.properties`, and the settings read from it.
pub fn properties(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let properties = parse_properties(&text);
    if let Ok(config) = NodeKafkaConfig::from_properties(&properties, None) {
        let _ = config.quorum();
    }
    if let Some(endpoint) = Endpoint::parse(&text) {
        let _ = (endpoint.is_wildcard(), endpoint.is_loopback());
    }
}

/// The metadata log, as a snapshot and as a segment. Also single records, each preceded by its length, since there no
/// checksum rejects changes.
pub fn metadata_log(data: &[u8]) {
    let open = || -> std::io::Result<Box<dyn std::io::Read>> { Ok(Box::new(std::io::Cursor::new(data.to_vec()))) };
    for name in ["00000000000000000000.log", "00000000000000000007-0000000001.checkpoint"] {
        if let Ok(image) = metadata::read(&[metadata::Part { name, open: &open }]) {
            let _ = metadata::check(&image, 1, &[LogDirContents::default()]);
        }
    }
    let mut image = Image::default();
    let mut rest = data;
    while let Some((length, tail)) = rest.split_first() {
        let (record, tail) = tail.split_at(tail.len().min(usize::from(*length)));
        let _ = metadata::record(&mut image, record, 7);
        rest = tail;
    }
    let _ = metadata::check(&image, 1, &[]);
}

/// The documents of a repository and the lists of its packs: what was read can be written and read again. Who has the password can write any.
pub fn repository(data: &[u8]) {
    again::<IndexFile>(data);
    again::<Tree>(data);
    let _ = serde_json::from_slice::<Snapshot>(data);
    let _ = serde_json::from_slice::<Followed>(data);
    if let Some(blobs) = parse_pack(data) {
        assert_eq!(list_pack(&blobs), data);
    }
}

/// Record batches. The result must be the same in one piece and byte by byte, and a stable prefix must lie within the
/// file.
pub fn segment(data: &[u8]) {
    let mut whole = Verifier::default();
    whole.feed(data);
    let mut pieces = Verifier::default();
    for piece in data.chunks(7) {
        pieces.feed(piece);
    }
    assert_eq!(whole.last_offset(), pieces.last_offset());
    assert_eq!(whole.finish(), pieces.finish());

    let Ok(mut file) = tempfile::tempfile() else { return };
    if file.write_all(data).is_err() {
        return;
    }
    let length = data.len() as u64;
    for limit in [0, 5, i64::MAX] {
        if let Ok(Some(stable)) = stable_prefix(&file, length, 0, Some(&file), limit) {
            assert!(stable.end <= length && stable.tail_at < stable.end);
        }
    }
}

/// The records of a segment, and the index of an archive. Compressed data may claim to be anything.
pub fn topics(data: &[u8]) {
    let _ = records_of(data, &mut |record| {
        assert!(record.headers.len() <= data.len().max(1 << 20))
    });
    if let Ok(holdings) = parse_index(data) {
        let _ = ClusterContents::of(vec![("a".to_owned(), holdings.clone()), ("b".to_owned(), holdings)]);
    }
    // Changes to compressed bytes rarely get past the decompressor.
    if let Ok(compressed) = zstd::encode_all(data, 1) {
        let _ = parse_index(&compressed);
    }
    let _ = live::parse(&String::from_utf8_lossy(data));
}

#[cfg(test)]
mod tests;
