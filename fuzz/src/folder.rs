//! A seed as a folder of text.

use std::fs;
use std::path::Path;

use kbo::Cancel;
use kbo::backups::VerifyMode;
use kbo::seed::Seed;

/// Stands between the files of an input. Text in UTF-16 has zero bytes.
const BETWEEN: u8 = 0x1e;

/// Files, each with its name on the first line. A folder that opens must pass verification, and so must the folder that kbo writes of it.
pub fn folder(data: &[u8]) {
    read(data);
}

/// Returns whether the folder opens.
pub(crate) fn read(data: &[u8]) -> bool {
    let scratch = crate::scratch().expect("a temporary folder");
    let [typed, written] = ["typed", "written"].map(|name| scratch.path().join(name));
    fs::create_dir_all(typed.join("schemas")).expect("room for a folder");
    for file in data.split(|byte| *byte == BETWEEN) {
        create(&typed, file);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let Ok(seed) = Seed::open(typed).await else {
            return false;
        };
        verify(&seed).await;
        let contents = seed.contents().await.expect("a packed folder can be read");
        let unpacked = contents.unpack(&written, false, &Cancel::default()).await;
        unpacked.expect("a packed folder can be written");
        verify(&Seed::open(written).await.expect("the output can be read back")).await;
        true
    })
}

async fn verify(seed: &Seed) {
    let report = seed.verify(VerifyMode::Deep).await.expect("a thread");
    assert!(report.is_ok(), "{report:?}");
}

/// Writes a file of the input, unless its name leads out of the folder or the filesystem refuses it.
fn create(folder: &Path, file: &[u8]) -> Option<()> {
    let end = file.iter().position(|byte| *byte == b'\n')?;
    let name = str::from_utf8(&file[..end]).ok()?;
    if name.strip_prefix("schemas/").unwrap_or(name).contains('/') {
        return None;
    }
    fs::write(folder.join(name), &file[end + 1..]).ok()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let plain = [
        r#"seed.toml
format = 1
captured = true
[broker]
auto.create.topics.enable = false
[topics.a]
partitions = 2
replicas = 3
settings.cleanup.policy = "compact"
start_offsets = [0, 5]
end_offsets = [1, 9]
[topics."b.c"]
file = "other.jsonl"
[groups.g]
a = { 1 = { offset = 7, metadata = "m" } }
"b.c" = "end"
"#,
        r#"a.jsonl
{"key":"k","value":{"n":1.50},"partition":0,"headers":{"h":"1"}}
{"key_base64":"AAE=","partition":1,"offset":6,"timestamp":"2026-02-01T00:00:00+01:00","headers":[{"name":"h","value":null}]}
"#,
        "other.jsonl\n\u{feff}{\"value\":\"text\",\"timestamp\":5}\r\n",
    ];
    let with_schemas = [
        r#"seed.toml
[schemas."a-value.avsc"]
id = 7
guid = "9e1c4eab-06e6-cdc3-e12b-385d484574db"
references = [{ name = "Money", subject = "money", version = 1 }]
[schemas."b-value.v1.json"]
deleted = true
"#,
        r#"schemas/money.avsc
{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}"#,
        r#"schemas/a-value.avsc
{"type":"record","name":"Order","fields":[{"name":"sum","type":["null","Money"]}]}"#,
        "schemas/a-key.proto\nsyntax = 'proto3'; message Id { int32 n = 1; }",
        "schemas/b-value.v1.json\n{}",
        "schemas/b-value.json\n{\"type\":\"object\"}",
        "a.jsonl\n{\"key\":{\"n\":3},\"value\":{\"sum\":{\"cents\":5}}}",
        "b.jsonl\n{\"value\":{\"n\":1}}",
    ];
    let utf16 = "\u{feff}{\"value\":\"ä\"}\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes);
    let joined = |files: &[&str]| files.join(&char::from(BETWEEN).to_string()).into_bytes();
    vec![
        joined(&plain),
        joined(&with_schemas),
        b"a.jsonl\n".iter().copied().chain(utf16).collect(),
    ]
}
