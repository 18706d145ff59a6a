use kbo_kafka::files::segment::TRANSACTIONAL;

use super::*;

/// A template of the topic `t`, with a log start offset and a segment for each partition.
fn template(folder: &Path, logs: &[(i64, Vec<u8>)]) -> (Template, OneNode) {
    let (mut template, mut metadata) = (Template::new(folder.join("template")), OneNode::default());
    for (number, (start, log)) in (0..).zip(logs) {
        let name = PartitionName::new("t", number);
        let dir = template.dir(&name);
        create(&dir).unwrap();
        write(&dir.join(segment(0)), log).unwrap();
        write(&dir.join(TOPIC_ID), "id").unwrap();
        write(&dir.join("notes.log"), "no segment").unwrap();
        template.index(&name, *start, false).unwrap();
        let (_, epochs) = metadata.topics.entry(name.topic).or_default();
        epochs.insert(number, 10 + number);
    }
    (template, metadata)
}

fn record(offset: i64, epoch: i32, key: &str) -> Vec<u8> {
    batch(offset, epoch, 0, 0, &[[Some(key.as_bytes()), None]])
}

#[test]
fn a_write_to_the_last_segment_of_a_log_dir_never_reaches_the_template() {
    let temp = tempfile::tempdir().unwrap();
    let logs = [vec![], record(0, 0, "small"), record(0, 0, &"large".repeat(9000))];
    let (template, metadata) = template(temp.path(), &logs.map(|log| (0, log)));
    template.link(temp.path(), &metadata, None).unwrap();
    for (folder, count) in [("t-0", 1), ("t-1", 1), ("t-2", 2)] {
        let dir = temp.path().join(folder);
        let mut found = open(&dir).unwrap().names().unwrap();
        found.retain(|name| is_segment(name));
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
fn aborted_transactions_are_aborted_at_their_new_offsets() {
    let open = |key: &[u8]| patched(batch(0, 0, TRANSACTIONAL, 0, &[[Some(key), None]]), 43, &[0; 14]);
    let temp = tempfile::tempdir().unwrap();
    let (mut template, mut metadata) = template(temp.path(), &[(0, open(b"a")), (0, open(b"b"))]);
    template.merge("t", &mut metadata).unwrap();
    let entry = |fields: [i64; 4]| [&[0, 0], fields.map(i64::to_be_bytes).as_flattened()].concat();
    let index = temp
        .path()
        .join("template/t-0")
        .join(segment(0))
        .with_extension("txnindex");
    assert_eq!(
        fs::read(index).unwrap(),
        [entry([0, 0, 1, 2]), entry([0, 2, 3, 4])].concat()
    );
}

/// A batch with another field in its header.
fn patched(mut batch: Vec<u8>, at: usize, field: &[u8]) -> Vec<u8> {
    batch[at..][..field.len()].copy_from_slice(field);
    let checksum = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    batch
}

#[test]
fn a_topic_that_cannot_be_one_segment_keeps_its_partitions() {
    let mut damaged = record(0, 0, "damaged");
    damaged[17] ^= 1;
    for odd in [
        (0, damaged),
        (0, record(0, 0, "a")),
        (1, batch(0, 0, 0, 0, &[[Some(&b"partly deleted"[..]), None]; 2])),
        (
            0,
            patched(record(0, 0, "too many offsets"), 23, &(i32::MAX - 1).to_be_bytes()),
        ),
        (0, record(0, 0, &"x".repeat(16 << 20))),
    ] {
        let temp = tempfile::tempdir().unwrap();
        let (mut template, mut metadata) = template(temp.path(), &[(0, record(0, 0, "a")), odd]);
        template.merge("t", &mut metadata).unwrap();
        assert_eq!((template.partitions().count(), metadata.partitions()), (2, 2));
        assert!(template.is_unchanged());
    }
}
