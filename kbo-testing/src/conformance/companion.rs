//! A companion: its readiness, and files of which kbo knows nothing.

use super::Harness;
use super::fixtures::*;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::*;

/// What differs for a companion, tried out on one with one data directory.
///
/// # Panics
/// As [`transport`](super::transport).
pub async fn companion(harness: &dyn Harness) {
    let node = harness.node().await;
    // These names mean something in a log dir, and nothing here.
    let tables = files(&[
        ("meta.properties", b"not Kafka's"),
        (".lock", b"4711"),
        ("wal-0/00000000000000000000.log", &[7; 3000]),
        ("wal-0/00000000000000000040.log", &[8; 3000]),
        ("base/1/1259", b"rows"),
    ]);
    harness.put(Dataset::Data, &tables).await;
    let datasets = vec![Dataset::Data];
    let request = FactsRequest {
        datasets: datasets.clone(),
    };
    let facts = node.data.facts(&request).await.expect("facts");
    assert!(
        facts.kafka.is_none() && facts.topics.is_none() && facts.log_dirs.is_empty(),
        "{facts:?}"
    );
    assert!(
        facts.dirs[0].meta.is_none() && facts.dirs[0].unknown_dirs.is_empty(),
        "{facts:?}"
    );

    let probe = node.container.probe(&ProbeRequest::default()).await;
    assert!(matches!(probe, Ok(Probe::Ready | Probe::Running)), "{probe:?}");
    let run = run(40);
    stop(&node, &run).await;
    let probe = node.container.probe(&ProbeRequest::default()).await;
    assert!(matches!(probe, Ok(Probe::NotYet(_))), "{probe:?}");

    let request = SnapshotRequest {
        run: run.clone(),
        datasets,
    };
    let taken = node.data.snapshot(&request).await.expect("a snapshot");
    assert_eq!(taken.linked_files, 0, "a companion may change any file in place");
    let archive = archive(&node, &run, Dataset::Data).await;
    assert!(
        archive.report.damage.is_empty() && archive.report.holders.is_none(),
        "{:?}",
        archive.report
    );

    harness
        .put(Dataset::Data, &files(&[("base/1/2600", b"later rows")]))
        .await;
    stage(&node, &[archive], &run).await;
    assert_eq!(
        node.data.swap(&just(&run, Dataset::Data)).await,
        Ok(SwapOutcome::Swapped)
    );
    assert_eq!(live(harness, Dataset::Data).await, tables);
    node.container.start().await.expect("a start");
    node.end_lease(&run).await.expect("giving the lease back");
    node.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
    node.release().await.expect("a release");
    is_clean(harness, "the restore of a companion").await;
}
