use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

use jiff::Timestamp;
use kbo_archive::store::OpenBackup;
use kbo_archive::store::capture::CaptureFile;
use kbo_archive::topics::{Chosen, Opened};
use kbo_core::manifest::CapturedSource;
use kbo_core::topics::{Codec, Committed, is_internal};
use kbo_kafka::files::encoding::{BatchBuilder, Origin, marker, zigzag};
use kbo_kafka::files::records::Record;
use kbo_schemas::{RegistryEntry, SchemaEntry, SchemaFile, Schemas};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::{Folder, own_files};
use crate::catalog::Contents;
use crate::sandboxes::seed::{Kind, Seed};
use crate::{Cancel, Error};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"mail","type":["null","string"]}]}"#;
const NOTE: &str = "syntax = 'proto3'; message Note { string text = 1; } message Count { int32 n = 1; }";

type Bytes = Option<Vec<u8>>;
/// A record without its offset.
type Content = (Option<i64>, Bytes, Bytes, Vec<(Vec<u8>, Bytes)>);
/// For each topic and partition its offsets, and its committed records.
type Seen = BTreeMap<(String, i32), (Range<i64>, Vec<(i64, Content)>)>;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    Plain,
    Committed,
    Aborted,
    /// A branch aborts it.
    Open,
    /// Compaction has removed it.
    Gone,
}

fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], payload].concat()
}

fn bytes() -> impl Strategy<Value = Bytes> {
    let texts = [
        "",
        "null",
        "12",
        "\"a\"",
        " {}",
        "{\"a\": 1.50}",
        "[1,\n2]",
        "{\"a\":1,\"a\":2}",
        "\u{feff}ä\r\n",
        "{\"a\":\"\\ud800\"}",
    ];
    option::weighted(
        0.9,
        prop_oneof![
            vec(any::<u8>(), 0..12),
            select(texts.to_vec()).prop_map(|text| text.into()),
            any::<i64>().prop_map(|id| framed(2, &[&zigzag(id)[..], b"\x02\x02a"].concat())),
            // Not the shortest form of a number, a field that is there twice, and whatever else.
            select(vec![
                framed(2, b"\x82\x00\x00"),
                framed(1, b"\x00\x0a\x01a\x0a\x01b"),
                framed(1, b"\x02\x02\x08\x07"),
                framed(3, b"{ \"a\": 1 }")
            ]),
            (1..5_u8, vec(0..12_u8, 0..5)).prop_map(|(id, payload)| framed(id, &payload)),
        ],
    )
}

fn batches() -> impl Strategy<Value = Vec<(Fate, Vec<Content>)>> {
    let name = prop_oneof![vec(any::<u8>(), 0..3), Just(b"__value_schema_id".to_vec())];
    let time = option::weighted(0.9, prop_oneof![0..2_000_000_000_000_i64, 0..i64::MAX]);
    let content = (time, bytes(), bytes(), vec((name, bytes()), 0..2));
    let fate = select(vec![
        Fate::Plain,
        Fate::Plain,
        Fate::Committed,
        Fate::Aborted,
        Fate::Open,
        Fate::Gone,
    ]);
    vec((fate, vec(content, 1..4)), 0..5)
}

/// Returns the bytes of a log, its end, and its committed records.
fn log_of(start: i64, batches: &[(Fate, Vec<Content>)]) -> (Vec<Vec<u8>>, i64, Vec<(i64, Content)>) {
    let (mut log, mut next, mut committed) = (vec![], start, vec![]);
    for (id, (fate, contents)) in (1..).zip(batches) {
        let (mut builder, first, origin) = (
            BatchBuilder::default(),
            next,
            Origin {
                id,
                epoch: 0,
                sequence: 0,
            },
        );
        for content @ (timestamp, key, value, headers) in contents {
            let headers = headers
                .iter()
                .map(|(name, value)| (&name[..], value.as_deref()))
                .collect();
            builder.add(
                &Record {
                    offset: 0,
                    timestamp: *timestamp,
                    key: key.as_deref(),
                    value: value.as_deref(),
                    headers,
                },
                usize::MAX,
            );
            committed.extend(matches!(fate, Fate::Plain | Fate::Committed).then(|| (next, content.clone())));
            next += 1;
        }
        let mut batch = builder.finish(first, Codec::Lz4, origin).unwrap();
        if *fate != Fate::Plain {
            batch[22] |= 0x10;
            let sum = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&sum.to_be_bytes());
        }
        log.extend((*fate != Fate::Gone).then_some(batch));
        if matches!(fate, Fate::Committed | Fate::Aborted) {
            log.push(marker(
                next,
                0,
                Origin { sequence: -1, ..origin },
                0,
                *fate == Fate::Committed,
            ));
            next += 1;
        }
    }
    (log, next, committed)
}

fn schemas() -> Schemas {
    let files = [("a-key.proto", NOTE), ("a-value.avsc", ORDER), ("b.c-value.json", "{}")];
    let files = files.map(|(name, text)| SchemaFile {
        name: name.to_owned(),
        text: text.to_owned(),
        entry: SchemaEntry::default(),
    });
    Schemas::from_files(&files, &RegistryEntry::default()).unwrap()
}

fn look(backup: OpenBackup) -> Contents {
    Seed::of(backup, Kind::Empty).look().unwrap()
}

fn seen(contents: &Contents) -> Seen {
    let mut seen = Seen::new();
    for (name, topic) in contents.picture.topics.iter().filter(|(name, _)| !is_internal(name)) {
        seen.extend(
            topic
                .replicas()
                .map(|one| ((name.clone(), one.partition), (one.start..one.end, vec![]))),
        );
        let take = |number, record: &Record<'_>| {
            let own = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
            let headers = record
                .headers
                .iter()
                .map(|(name, value)| (name.to_vec(), own(*value)))
                .collect();
            let content = (record.timestamp, own(record.key), own(record.value), headers);
            seen.get_mut(&(name.clone(), number))
                .unwrap()
                .1
                .push((record.offset, content));
            Ok(true)
        };
        contents
            .records(
                &Chosen {
                    committed_only: true,
                    ..Chosen::all_of(name)
                },
                take,
            )
            .unwrap();
    }
    seen
}

fn texts(folder: &Path) -> BTreeMap<String, String> {
    let files = own_files(folder).unwrap().into_iter();
    files
        .map(|name| (name.clone(), fs::read_to_string(folder.join(name)).unwrap()))
        .collect()
}

fn write(contents: Contents, folder: &Path, force: bool) -> Result<(), Error> {
    contents.write_folder(folder, force, &[], &Cancel::default()).map(drop)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(6), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn file_folder_file_keeps_each_committed_record_with_its_offset_and_the_groups(
        topics in btree_map(select(vec!["a", "A", "b.c", ".b", "nul", "seed", "-"]), vec((select(vec![0, 7, 1 << 40]), batches()), 1..4), 0..4),
        commits in vec((select(vec!["g", "", "a.b \"c\"\n"]), any::<bool>(), 0..9_i64, select(vec!["", "", "it's\n"])), 0..3),
    ) {
        let (folder, mut expected) = (tempfile::tempdir().unwrap(), Seen::new());
        let (output, mut groups) = (CaptureFile::unnamed(folder.path()).unwrap(), BTreeMap::<String, Vec<Committed>>::new());
        let file = output.reader().unwrap();
        output.write::<Error>(Timestamp::now(), CapturedSource::default(), |dir| {
            for (name, partitions) in &topics {
                let times = if *name == "a" { "LogAppendTime" } else { "CreateTime" };
                dir.topic(name, [0; 16], 3, [("message.timestamp.type".to_owned(), times.to_owned())].into());
                for (partition, (start, batches)) in (0..).zip(partitions) {
                    let (bytes, end, committed) = log_of(*start, batches);
                    let mut log = dir.partition(partition, *start..end)?;
                    bytes.iter().try_for_each(|batch| log.append(batch))?;
                    log.finish()?;
                    expected.insert(((*name).to_owned(), partition), (*start..end, committed));
                    let unique = BTreeMap::from_iter(commits.iter().map(|(group, all, offset, metadata)| (group, (all, offset, metadata))));
                    for (group, (_, offset, metadata)) in unique.into_iter().filter(|(_, (all, ..))| **all || partition == 1) {
                        let (topic, metadata) = ((*name).to_owned(), (*metadata).to_owned());
                        let one = Committed { topic, partition, offset: start + offset, epoch: -1, metadata, time: kbo_schemas::LineReader::USUAL_TIME };
                        groups.entry((*group).to_owned()).or_default().push(one);
                    }
                }
            }
            dir.schemas = Some(schemas().to_json());
            Ok(dir.groups(&groups)?)
        }).unwrap();
        let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
        write(look(OpenBackup::of_open(file, &first).unwrap()), &first, false).unwrap();
        let packed = look(Folder::pack(&first).unwrap());
        prop_assert_eq!(seen(&packed), expected);
        prop_assert_eq!(&packed.picture.groups, &groups);
        write(packed, &second, false).unwrap();
        prop_assert_eq!(texts(&first), texts(&second));
    }
}

fn folder_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap())
            .and(fs::write(path, text))
            .unwrap();
    }
    folder
}

fn packed(files: &[(&str, &str)]) -> Result<OpenBackup, Error> {
    Folder::pack(folder_with(files).path())
}

#[test]
fn a_key_has_the_partition_of_javas_client_and_offsets_count_on() {
    // Kafka's own test of murmur2 has these keys.
    let lines = "{\"value\":1}\n{\"key\":\"21\"}\n{\"key\":\"foobar\",\"offset\":5}\n{\"key\":\"foobar\"}\n{\"key\":\"21\",\"partition\":1}";
    let toml = "[topics.a]\npartitions = 7\n[groups.g]\na = \"end\"";
    let contents = look(packed(&[("a.jsonl", lines), ("seed.toml", toml)]).unwrap());
    let [of_21, of_foobar] = [-973_932_308, -790_332_482].map(|hash| (hash & i32::MAX) % 7);
    let places = seen(&contents)
        .into_iter()
        .flat_map(|((_, number), (_, records))| records.into_iter().map(move |(offset, _)| (number, offset)));
    let mut expected = [(of_21, 0), (of_foobar, 5), (of_foobar, 6), (0, 0), (1, 0)];
    expected.sort_unstable();
    assert_eq!(Vec::from_iter(places), expected);
    assert!(
        contents.picture.groups["g"]
            .iter()
            .all(|one| contents.picture.lag(one) == Some(0))
    );
}

#[test]
fn only_an_edit_gives_other_bytes() {
    let (toml, lines) = (
        "[topics.a]\npartitions = 2\n",
        "{\"value\":{\"id\":1,\"mail\":null}}\n{\"key\":\"k\"}\n",
    );
    let manifest = |save: &dyn Fn(&str) -> String| {
        let [toml, lines, schema] = [toml, lines, ORDER].map(save);
        let files = [
            ("seed.toml", &*toml),
            ("a.jsonl", &lines),
            ("schemas/a-value.avsc", &schema),
            (".a.jsonl", "?"),
            ("README.md", &lines),
        ];
        packed(&files).unwrap().manifest().clone()
    };
    let clean = manifest(&str::to_owned);
    assert_eq!(
        manifest(&|text| format!("\u{feff}{}", text.replace('\n', "\r\n\r\n"))),
        clean
    );
    assert_eq!(manifest(&|text| text.trim_end().to_owned()), clean);
    for (old, new) in [("= 2", "= 3"), (":1,", ":2,"), ("Order", "Offer")] {
        assert_ne!(manifest(&|text| text.replace(old, new)), clean, "{new}");
    }
}

#[test]
fn a_mistake_is_named_by_file_line_and_field() {
    for (file, text, expected) in [
        ("a.jsonl", "\n{\"valu\":1}", "a.jsonl:2: field valu: it is unknown"),
        ("a.jsonl", "{\n\"value\":1}", "a.jsonl:1: it is no JSON object"),
        (
            "a.jsonl",
            "{\"value\":{\"id\":\"1\",\"mail\":null}}",
            "a.jsonl:1: field value.id: it must be a long",
        ),
        (
            "a.jsonl",
            "{\"value\":{\"id\":1}}",
            "a.jsonl:1: field value.mail: it is missing",
        ),
        (
            "a.jsonl",
            "{\"key\":\"\",\"offset\":3}\n{\"key\":\"\",\"offset\":3}",
            "a.jsonl:2: field offset: it must be at least 4",
        ),
        (
            "a.jsonl",
            "{\"key\":\"\",\"timestamp\":\"today\"}",
            "a.jsonl:1: field timestamp",
        ),
        ("a.jsonl", "{\"value_base64\":\"?\"}", "a.jsonl:1: field value_base64"),
        ("a b.jsonl", "", "a b.jsonl: a seed cannot have a topic"),
        ("__consumer_offsets.jsonl", "", "a seed cannot have a topic"),
        ("seed.toml", "[topics.a\n", "seed.toml:1: it is no TOML"),
        ("seed.toml", "\n[topic.a]", "seed.toml:2: field topic: unknown field"),
        (
            "seed.toml",
            "[topics.a]\npartition = 2",
            "seed.toml:2: field topics.a.partition: unknown field",
        ),
        (
            "seed.toml",
            "[topics.a]\n\npartitions = \"2\"",
            "seed.toml:3: field topics.a.partitions: invalid type",
        ),
        (
            "seed.toml",
            "[topics.a]\npartitions = 4000000000",
            "seed.toml:2: field topics.a.partitions",
        ),
        (
            "seed.toml",
            "[topics.a.settings]\nretention.mss = 1",
            "seed.toml:2: field topics.a.settings.retention.mss",
        ),
        (
            "seed.toml",
            "[topics.a]\nfile = \"../a.jsonl\"",
            "seed.toml:2: field topics.a.file",
        ),
        (
            "seed.toml",
            "[broker]\n\"log.dirs\" = \"/\"",
            "seed.toml:2: field broker.log.dirs",
        ),
        (
            "seed.toml",
            "[groups.g]\nb = 0",
            "seed.toml:2: field groups.g.b: the seed has no such topic",
        ),
        (
            "seed.toml",
            "[groups.g]\na = 1",
            "seed.toml:2: field groups.g.a: the offset 1 is beyond the end",
        ),
        (
            "seed.toml",
            "[schemas.\"b.avsc\"]",
            "seed.toml:1: field schemas.b.avsc: there is no such file",
        ),
        (
            "a.jsonl",
            "{\"key\":\"\",\"timestamp\":\"2026\"}",
            "a.jsonl:1: field timestamp",
        ),
        ("Seed.toml", "", "Seed.toml: it has no effect"),
        ("seed.toml", "[topics.A]", "a.jsonl: it has no effect"),
        ("seed.toml", "format = 2\nnew = 1", "a later kbo"),
        ("schemas/b-value.avsc", "{\"type\":\"recor\"}", "schemas/b-value.avsc: "),
    ] {
        let error = packed(&[("a.jsonl", ""), ("schemas/a-value.avsc", ORDER), (file, text)]).err();
        assert!(
            error.as_ref().is_some_and(|error| error.message.contains(expected)),
            "{text}: {error:?}"
        );
    }
}

#[test]
fn only_the_own_files_of_a_seed_are_replaced_and_only_by_force() {
    let new = || look(packed(&[("new.jsonl", "{\"key\":\"k\"}")]).unwrap());
    let seed = folder_with(&[
        ("old.jsonl", "{\"key\":\"k\"}"),
        ("schemas/old-value.avsc", ORDER),
        ("README.md", "mine"),
        ("schemas/notes.txt", "mine"),
    ]);
    let before = texts(seed.path());
    assert_eq!(
        write(new(), seed.path(), false).unwrap_err().hint.unwrap(),
        "--force replaces it"
    );
    let cancel = Cancel::default();
    cancel.ask();
    assert!(new().write_folder(seed.path(), true, &[], &cancel).is_err());
    assert_eq!(texts(seed.path()), before);
    write(new(), seed.path(), true).unwrap();
    assert_eq!(own_files(seed.path()).unwrap(), ["new.jsonl", "seed.toml"]);
    assert_eq!(seed.path().read_dir().unwrap().count(), 4);
    assert!(seed.path().join("schemas/notes.txt").exists());

    for other in [
        ("app.jsonl", "{\"level\":\"info\"}"),
        ("seed.toml", "rng = 4"),
        ("main.rs", ""),
        ("empty.jsonl", ""),
        ("params.jsonl", "{\"key\":\"rate\",\"value\":0.1}\n{\"epoch\":1}"),
        ("schemas/a.avsc", ORDER),
    ] {
        let folder = folder_with(&[other]);
        let error = write(new(), folder.path(), true).unwrap_err();
        assert!(error.message.contains("only a folder that is a seed"), "{error}");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}

#[test]
fn a_link_is_followed_only_within_a_checkout_and_never_to_replace_files() {
    let project = folder_with(&[("seed/seed.toml", ""), ("avro/a.avsc", ORDER)]);
    let seed = project.path().join("seed");
    std::os::unix::fs::symlink("../avro", seed.join("schemas")).unwrap();
    assert!(Folder::pack(&seed).err().unwrap().message.contains("a link leads"));
    fs::create_dir(project.path().join(".git")).unwrap();
    let new = || look(Folder::pack(&seed).unwrap());
    assert_eq!(new().schemas().unwrap().0.len(), 1);
    assert!(write(new(), &seed, true).unwrap_err().message.contains("is a link"));
}

#[test]
fn a_replacement_that_was_stopped_is_refused_until_it_is_finished() {
    let folder = folder_with(&[("old.jsonl", ""), (".kbo-whole/new.jsonl", "{\"key\":\"k\"}")]);
    assert!(
        Folder::pack(folder.path())
            .err()
            .unwrap()
            .hint
            .unwrap()
            .contains(".kbo-whole/")
    );
    write(
        look(Folder::pack(&folder.path().join(".kbo-whole")).unwrap()),
        folder.path(),
        true,
    )
    .unwrap();
    assert_eq!(seen(&look(Folder::pack(folder.path()).unwrap())).len(), 1);
    assert_eq!(own_files(folder.path()).unwrap(), ["new.jsonl", "seed.toml"]);
}

#[test]
fn a_file_that_would_have_no_effect_is_refused_with_its_right_name() {
    for (files, right) in [
        ([("a.json", ""), ("schemas/a-value.avsc", ORDER)], "a.jsonl"),
        ([("a.jsonl.txt", ""), ("seed.toml", "[topics.a]")], "a.jsonl"),
        ([("a.jsonl", ""), ("a-value.avsc", ORDER)], "schemas/a-value.avsc"),
        ([("a.jsonl", ""), ("schemas/a.avsc", ORDER)], "schemas/a-value.avsc"),
    ] {
        assert!(
            packed(&files).err().unwrap().hint.unwrap().ends_with(right),
            "{files:?}"
        );
    }
    assert!(packed(&[("a.jsonl", "{\"value\":1}"), ("schemas/avro/a-value.avsc", ORDER)]).is_err());
}

#[test]
fn a_line_that_is_added_to_a_capture_goes_behind_its_end() {
    let lines = "{\"key\":\"old\",\"offset\":0}\n{\"key\":\"new\"}";
    let contents = look(packed(&[("a.jsonl", lines), ("seed.toml", "topics.a.end_offsets = [2]")]).unwrap());
    assert_eq!(seen(&contents)[&("a".to_owned(), 0)].1[1].0, 2);
}

#[test]
fn lines_that_name_a_partition_decide_their_number_and_a_late_mistake_has_its_line() {
    let lines = "{\"key\":\"21\"}\n\n".repeat(100_000) + "{\"value\":1,\"partition\":6}\n";
    let seen = seen(&look(packed(&[("a.jsonl", &lines)]).unwrap()));
    assert_eq!(
        Vec::from_iter(seen.values().map(|(offsets, _)| offsets.end)),
        [0, 0, 0, 100_000, 0, 0, 1]
    );
    let numbered = "{\"key\":\"c1\",\"offset\":0}\n{\"key\":\"c2\",\"offset\":0}\n{\"value\":3,\"partition\":2}";
    assert!(packed(&[("a.jsonl", numbered)]).is_ok());
    let error = packed(&[("a.jsonl", &(lines + "{}"))]).err().unwrap();
    assert!(error.message.contains("a.jsonl:200002: "), "{error}");
}

#[test]
fn records_that_are_far_larger_than_their_lines_are_all_there() {
    let schema = ORDER.replace(
        "\"long\"",
        &format!("\"string\",\"default\":\"{}\"", "x".repeat(100_000)),
    );
    let lines = "{\"value\":{\"mail\":null}}\n".repeat(100);
    let contents = look(packed(&[("a.jsonl", &lines), ("schemas/a-value.avsc", &schema)]).unwrap());
    assert_eq!(seen(&contents)[&("a".to_owned(), 0)].1.len(), 100);
}
