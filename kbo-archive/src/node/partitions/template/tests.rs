use super::*;
use crate::kafka::segment::testing;

/// A template of the topic `t`, with a log start offset and a segment for each partition.
fn template(folder: &Path, logs: &[(i64, Vec<u8>)]) -> (Template, OneNode) {
    let (mut template, mut metadata) = (Template::new(folder.join("template")), OneNode::default());
    for (number, (start, log)) in (0..).zip(logs) {
        let name = PartitionName::new("t", number);
        let dir = template.dir(&name);
        create(&dir).unwrap();
        write(&dir.join(segment(0)), log).unwrap();
        write(&dir.join(TOPIC_ID), "id").unwrap();
        template.index(&name, *start, false).unwrap();
        let (_, epochs) = metadata.topics.entry(name.topic).or_default();
        epochs.insert(number, 10 + number);
    }
    (template, metadata)
}

fn record(offset: i64, epoch: i32, value: &str) -> Vec<u8> {
    batch(offset, epoch, 0, 0, &[[None, Some(value.as_bytes())]])
}

#[test]
fn a_write_to_the_last_segment_of_a_log_dir_never_reaches_the_template() {
    let temp = tempfile::tempdir().unwrap();
    let logs = [
        vec![],
        record(0, 0, "small"),
        testing::batch(0, 1, 0, &vec![0; 1 << 16]),
    ];
    let (template, metadata) = template(temp.path(), &logs.map(|log| (0, log)));
    template.link(temp.path(), &metadata, None).unwrap();
    for (folder, count) in [("t-0", 1), ("t-1", 1), ("t-2", 2)] {
        let dir = temp.path().join(folder);
        let found = segments(&open(&dir).unwrap()).unwrap();
        assert_eq!(found.len(), count, "{folder}");
        fs::write(dir.join(&found[count - 1]), "new").unwrap();
    }
    assert!(template.is_unchanged());
    fs::write(temp.path().join("t-2").join(segment(0)), "new").unwrap();
    assert!(!template.is_unchanged());
}

#[test]
fn merged_partitions_keep_the_order_of_their_records_and_bring_no_deleted_one_back() {
    let temp = tempfile::tempdir().unwrap();
    let logs = [
        (0, vec![]),
        (0, [record(3, 8, "a"), record(90, 9, "b")].concat()),
        (1, [record(0, 2, "deleted"), record(1, 2, "c")].concat()),
    ];
    let (mut template, mut metadata) = template(temp.path(), &logs);
    template.merge("t", &mut metadata).unwrap();
    template.link(temp.path(), &metadata, None).unwrap();
    let read = |file: &str| fs::read(temp.path().join("t-0").join(file)).unwrap();
    let expected = [record(0, 0, "a"), record(1, 0, "b"), record(2, 0, "c")];
    assert_eq!((read(&segment(0)), read(TOPIC_ID)), (expected.concat(), "id".into()));
    assert_eq!(metadata.topics["t"].1, [(0, 12)].into());
    assert_eq!(template.partitions().count(), 1);
}

#[test]
fn a_topic_that_cannot_be_one_segment_keeps_its_partitions() {
    for odd in [
        (1, testing::batch(0, 2, 0, b"partly deleted")),
        (0, testing::batch(0, i32::MAX, 0, b"too many offsets")),
        (0, testing::batch(0, 1, 0, &vec![0; 16 << 20])),
    ] {
        let temp = tempfile::tempdir().unwrap();
        let (mut template, mut metadata) = template(temp.path(), &[(0, record(0, 0, "a")), odd]);
        template.merge("t", &mut metadata).unwrap();
        assert_eq!((template.partitions().count(), metadata.partitions()), (2, 2));
        assert!(template.is_unchanged());
    }
}
