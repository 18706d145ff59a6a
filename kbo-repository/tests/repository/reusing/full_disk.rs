//! Shared segments on a disk without room.

use super::*;

/// A filesystem of 4 MiB.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new() -> Option<Self> {
        let at = tempfile::tempdir().unwrap();
        support::has(
            "mount",
            &["-t", "tmpfs", "-o", "size=4m", "kbo-test", at.path().to_str()?],
        )
        .then(|| Self(at))
    }

    fn leave(&self, free: u64) {
        let mut filler = File::create(self.0.path().join("filler")).unwrap();
        filler.write_all(&vec![0; 4 << 20]).unwrap_err();
        filler.set_len(filler.metadata().unwrap().len() - free).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount")
            .arg("-l")
            .arg(self.0.path())
            .status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_on_a_full_disk_uses_its_reserve_or_says_what_to_free() {
    for written in [3, 300] {
        let Some(disk) = SmallDisk::new() else { return };
        let mut node = Node::within(disk.0.path(), false);
        let backup = node.backup().await;
        node.append(SEGMENT, 100);
        let before = files(node.live());
        let (run, _) = node.restore(&backup, CompareMode::Hash).await;
        node.append(SEGMENT, written);
        disk.leave(0);
        if written == 300 {
            let error = kbo_core::run::report::chain(&swap::swap_back(&run, &node.dirs).unwrap_err());
            assert!(error.contains("must be free"), "{error}");
            disk.leave(400 * BATCH + (64 << 10));
        }
        swap::swap_back(&run, &node.dirs).unwrap();
        node.clean(CleanRequest::Run(run));
        assert!(files(node.live()) == before && node.is_alone());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_room_nothing_is_copied_and_an_undone_return_keeps_what_clients_wrote() {
    let Some(disk) = SmallDisk::new() else { return };
    let mut node = Node::within(disk.0.path(), false);
    let backup = node.backup().await;
    disk.leave(400_000);
    let run = node.run();
    let copied = node.compare(&run, &backup, CompareMode::Hash, None).await.held;
    assert_eq!(Vec::from_iter(copied.into_values()), [30 * BATCH]);
    node.clean(CleanRequest::Run(run));

    let ((run, _), back) = (node.restore(&backup, CompareMode::Hash).await, node.run());
    node.clean(CleanRequest::RunKeepingPrevious(run.clone()));
    kbo_node::data::partitions::displaced(&run, true, &node.dirs).unwrap_err();
    previous_data::stage(&back, &run, &node.dirs).unwrap();
    swap::swap(&back, &node.dirs).unwrap();
    node.append(SEGMENT, 3);
    open(&node.live().join(SEGMENT))
        .set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(1))
        .unwrap();
    swap::swap_back(&back, &node.dirs).unwrap();
    node.clean(CleanRequest::Run(back.clone()));
    let kept = kbo_node::data::partitions::displaced(&back, true, &node.dirs).unwrap();
    assert_eq!(
        Vec::from_iter(kept.into_iter().map(|one| one.lacking)),
        [Some(200..203)]
    );
}
