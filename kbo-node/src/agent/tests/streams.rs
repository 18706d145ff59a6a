//! Archive transfers, and all the ways in which one end can stop in the middle.

use std::time::Duration;

use kbo_core::ports::node::{ArchiveReport, ArchiveRequest, CleanRequest, NodeErrorKind, StageRequest};
use kbo_core::ports::stream::{CutKey, Query, Response};
use kbo_testing::ChunkSink;

use super::*;

fn archive_request() -> ArchiveRequest {
    ArchiveRequest {
        run: run(),
        dataset: Dataset::Config,
        level: 1,
        threads: 1,
        mounted_files: vec![],
        is_salvage: false,
    }
}

/// Creates an archive of the node's configuration, a few MB in size.
async fn archived(lab: &Lab, node: &RemoteNode<TaskCarrier>) -> (ArchiveReport, Bytes) {
    lab.fill(8_000_000);
    node.snapshot(&snapshot_of(&[Dataset::Config])).await.unwrap();
    let mut sink = Taken::default();
    let report = node.archive(&archive_request(), &mut sink).await.unwrap();
    (report, sink.bytes.into())
}

fn stage_request(report: &ArchiveReport) -> StageRequest {
    StageRequest {
        run: run(),
        dataset: Dataset::Config,
        sha256: report.sha256,
        hashed: report.hashed,
        dirs: report.dirs.clone(),
        raw_size: report.raw_size,
        partitions: vec![],
        changes: Default::default(),
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn a_sink_that_fails_ends_the_archive_and_the_connection_goes_on() {
    let lab = Lab::new();
    let node = lab.node();
    archived(&lab, &node).await;
    let mut sink = Taken {
        limit: Some(1_000_000),
        ..Taken::default()
    };
    assert_kind(
        node.archive(&archive_request(), &mut sink).await,
        NodeErrorKind::Interrupted,
    );
    let mut sink = Taken::default();
    node.archive(&archive_request(), &mut sink).await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.agents_ended().await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn chunks_that_the_sink_has_do_not_cross_the_connection() {
    let lab = Lab::new();
    let node = lab.node();
    archived(&lab, &node).await;
    let whole = ArchiveRequest {
        level: 0,
        ..archive_request()
    };
    let in_bytes = node.archive(&whole, &mut Taken::default()).await.unwrap();
    let mut sink = ChunkSink::default();
    let report = node.archive(&whole, &mut sink).await.unwrap();
    assert_eq!((report.size, report.list), (in_bytes.size, in_bytes.list));
    let sent = std::mem::take(&mut sink.bytes);
    assert!(sent.len() > 8_000_000, "a first archive: {} bytes", sent.len());
    assert_eq!(node.archive(&whole, &mut sink).await.unwrap(), report);
    assert!(
        sink.bytes.len() < 3000,
        "the same once more: {} bytes",
        sink.bytes.len()
    );

    let given = || Given {
        bytes: sent.clone().into(),
        end: End::Proper,
    };
    // As a backup that was copied into a repository is restored.
    let mut request = stage_request(&in_bytes);
    node.stage(&request, &mut given()).await.unwrap();
    request.hashed = report.hashed;
    assert_kind(node.stage(&request, &mut given()).await, NodeErrorKind::Damaged);

    let mut damaged = sent.clone();
    damaged[4_000_000] ^= 1;
    for (bytes, is_whole) in [(damaged, false), (sent[..5_000_000].to_vec(), false), (sent, true)] {
        let mut source = Given {
            bytes: bytes.into(),
            end: End::Proper,
        };
        let staged = node.stage(&stage_request(&report), &mut source).await;
        match is_whole {
            true => assert_eq!(staged.unwrap().bytes, report.raw_size),
            false => drop(assert_kind(staged, NodeErrorKind::Damaged)),
        }
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn a_sink_that_fails_at_an_offer_ends_the_archive_and_the_connection_goes_on() {
    struct Unwilling;
    #[async_trait]
    impl ByteSink for Unwilling {
        async fn write(&mut self, _: Bytes) -> Result<(), StreamError> {
            Ok(())
        }
        fn cut(&self) -> Option<CutKey> {
            Some(CutKey::of("a test"))
        }
        async fn ask(&mut self, _: Query) -> Result<Response, StreamError> {
            Err(StreamError::Other("the index burns".to_owned()))
        }
    }
    let lab = Lab::new();
    let node = lab.node();
    archived(&lab, &node).await;
    let error = assert_kind(
        node.archive(&archive_request(), &mut Unwilling).await,
        NodeErrorKind::Io,
    );
    assert!(error.message.contains("the index burns"), "{}", error.message);
    node.archive(&archive_request(), &mut ChunkSink::default())
        .await
        .unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.agents_ended().await;
}

#[tokio::test]
async fn an_archive_without_a_snapshot_fails_before_it_begins() {
    let lab = Lab::new();
    let mut sink = Taken::default();
    assert_kind(
        lab.node().archive(&archive_request(), &mut sink).await,
        NodeErrorKind::State,
    );
    assert!(sink.bytes.is_empty());
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn a_source_that_fails_ends_the_staging_and_the_connection_goes_on() {
    let lab = Lab::new();
    let node = lab.node();
    let (report, bytes) = archived(&lab, &node).await;
    let mut source = Given {
        bytes: bytes.slice(..2_000_000),
        end: End::Error,
    };
    let error = assert_kind(
        node.stage(&stage_request(&report), &mut source).await,
        NodeErrorKind::Io,
    );
    assert!(error.message.contains("the store burns"), "{}", error.message);
    let mut whole = Given {
        bytes,
        end: End::Proper,
    };
    node.stage(&stage_request(&report), &mut whole).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn an_archive_that_is_cut_short_is_not_staged() {
    let lab = Lab::new();
    let node = lab.node();
    let (report, bytes) = archived(&lab, &node).await;
    let mut source = Given {
        bytes: bytes.slice(..bytes.len() / 2),
        end: End::Proper,
    };
    assert!(node.stage(&stage_request(&report), &mut source).await.is_err());
    let mut whole = Given {
        bytes,
        end: End::Proper,
    };
    node.stage(&stage_request(&report), &mut whole).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn an_early_failure_of_the_node_stops_an_endless_source() {
    let lab = Lab::new();
    let node = lab.node();
    let (report, bytes) = archived(&lab, &node).await;
    // One request is refused immediately, the other once the data turn out not to be an archive.
    let mut without_dirs = stage_request(&report);
    without_dirs.dirs.clear();
    let mut no_archive = bytes.to_vec();
    no_archive[0] ^= 1;
    for (request, bytes) in [
        (without_dirs, Bytes::new()),
        (stage_request(&report), no_archive.into()),
    ] {
        let mut source = Given {
            bytes,
            end: End::Endless,
        };
        let staged = tokio::time::timeout(Duration::from_secs(10), node.stage(&request, &mut source)).await;
        let error = staged.expect("staging does not end").unwrap_err();
        assert!(
            matches!(error.kind, NodeErrorKind::Damaged | NodeErrorKind::State),
            "{error:?}"
        );
        // The connection is still usable.
        assert!(node.state().await.is_ok());
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn an_early_failure_of_the_node_does_not_wait_for_a_silent_source() {
    struct Silent;
    #[async_trait]
    impl ByteSource for Silent {
        async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
            std::future::pending().await
        }
    }
    let lab = Lab::new();
    let node = lab.node();
    let (report, _) = archived(&lab, &node).await;
    let mut request = stage_request(&report);
    request.dirs.clear();
    let staged = tokio::time::timeout(Duration::from_secs(10), node.stage(&request, &mut Silent)).await;
    assert!(staged.expect("staging does not end").is_err());
    assert!(node.state().await.is_ok());
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn the_agent_dying_in_a_stream_is_an_error_of_the_call() {
    let lab = Lab::new();
    let node = lab.node();
    let (report, bytes) = archived(&lab, &node).await;
    /// Kills the agents before it hands out its second chunk.
    struct Killing<'a>(Given, &'a Lab, usize);
    #[async_trait]
    impl ByteSource for Killing<'_> {
        async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
            self.2 += 1;
            if self.2 == 2 {
                self.1.kill_agents().await;
            }
            self.0.next().await
        }
    }
    let end = End::Endless;
    let mut source = Killing(Given { bytes, end }, &lab, 0);
    let outcome = node.stage(&stage_request(&report), &mut source).await;
    assert_kind(outcome, NodeErrorKind::Unreachable);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn a_small_pipe_and_a_slow_store_lose_nothing() {
    struct Slow(Taken);
    #[async_trait]
    impl ByteSink for Slow {
        async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
            tokio::time::sleep(Duration::from_millis(20)).await;
            self.0.write(chunk).await
        }
    }
    let lab = Lab::new();
    let mut carrier = lab.carrier();
    carrier.capacity = 777;
    let node = lab.remote(carrier);
    let (report, bytes) = archived(&lab, &node).await;
    let mut sink = Slow(Taken::default());
    let again = node.archive(&archive_request(), &mut sink).await.unwrap();
    assert_eq!((again.size, again.sha256), (report.size, report.sha256));
    assert!(sink.0.bytes == bytes);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn progress_is_told_and_not_too_often() {
    let lab = Lab::new();
    let told = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let taken = told.clone();
    let node = lab.node().with_progress(Arc::new(move |node, what, done, total| {
        taken.lock().push((node.to_string(), what.to_owned(), done, total));
    }));
    let (report, bytes) = archived(&lab, &node).await;
    let mut whole = Given {
        bytes,
        end: End::Proper,
    };
    node.stage(&stage_request(&report), &mut whole).await.unwrap();
    let told = told.lock();
    assert!(
        told.iter()
            .any(|(node, what, done, _)| node == "b1" && what == "archive config" && *done > 0),
        "{told:?}"
    );
    assert!(told.len() < 200, "{}", told.len());
}

/// Accepts no data, like a store with a hanging disk.
struct Stalled;

#[async_trait]
impl ByteSink for Stalled {
    async fn write(&mut self, _: Bytes) -> Result<(), StreamError> {
        std::future::pending().await
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "streams megabytes")]
async fn beside_an_archive_that_stalls_the_space_is_told_and_once_it_is_dropped_the_snapshot_goes_at_once() {
    let lab = Lab::new();
    let node = lab.node();
    archived(&lab, &node).await;
    let snapshot = lab.config().with_file_name(".kbo");
    assert!(exists(&snapshot));
    let (request, mut sink) = (archive_request(), Stalled);
    let mut archiving = node.archive(&request, &mut sink);
    let soon = Duration::from_secs(3);
    let stalled = tokio::time::timeout(Duration::from_millis(200), &mut archiving).await;
    assert!(stalled.is_err(), "it cannot end");
    // The emergency of a disk that fills up: check the space during the archive transfer, then remove the snapshot.
    let looked = tokio::select! {
        biased;
        _ = &mut archiving => panic!("it cannot end"),
        looked = tokio::time::timeout(soon, node.space(&[Dataset::Data])) => looked,
    };
    assert_eq!(looked.expect("no answer about the space").unwrap().len(), 1);
    drop(archiving);
    let cleaned = tokio::time::timeout(soon, node.clean(&CleanRequest::Run(run()))).await;
    cleaned.expect("the archive still blocks the connection").unwrap();
    assert!(!exists(&snapshot.join(run().to_string())));
    node.release().await.unwrap();
    lab.agents_ended().await;
}
