//! What a reset is spared.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_reset_trusts_what_the_backup_has_hashed_while_the_last_batch_is_there() {
    for is_repository in [true, false] {
        let mut node = Node::within(Path::new(env!("CARGO_TARGET_TMPDIR")), is_repository);
        // After a clean stop, the snapshot links the active segment up to the high watermark.
        fs::write(node.live().join(".kafka_cleanshutdown"), "").unwrap();
        fs::write(node.live().join("replication-offset-checkpoint"), "0\n1\nt 0 200\n").unwrap();
        // In a repository, the second backup has a known chunk and a new one.
        node.backup().await;
        node.append(SEGMENT, 1);
        let backup = node.backup().await;
        node.append(SEGMENT, 2);
        for (rot, batches) in [(500, 231), (201 * BATCH - 9, 30)] {
            open(&node.live().join(SEGMENT)).write_all_at(b"rot", rot).unwrap();
            let run = node.run();
            let report = node
                .compare(&run, &backup, CompareMode::TrustVerified, Some(i64::MAX))
                .await;
            assert_eq!(report.linked[&0], batches * BATCH);
            node.clean(CleanRequest::Run(run));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_sends_the_index_that_a_direct_reader_finds() {
    let mut node = Node::new(true);
    let backup = node.backup().await;
    let index = node
        .scene
        .store()
        .look_into(&backup.0)
        .unwrap()
        .index(&backup.1)
        .unwrap();
    assert_eq!(Some(node.fetch(&backup, Some(Selection::Index)).await), index);
}
