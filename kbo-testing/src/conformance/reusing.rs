//! A restore that takes a segment from the node itself.

use kbo_core::inventory::Dataset::Data;
use kbo_core::ports::data::reuse::{CatalogFile, CompareMode, Delivery, ReuseRequest};
use kbo_core::ports::node::*;

use super::Harness;
use super::fixtures::*;
use crate::packing::sha256;

const SEGMENT: &str = "orders-0/00000000000000000000.log";

/// Batches of 1,000 bytes. Only their offsets, lengths and magic are set.
fn batches(count: i64) -> Vec<u8> {
    let batch = |offset: i64| {
        [
            &offset.to_be_bytes()[..],
            &988_i32.to_be_bytes(),
            &[0, 0, 0, 0, 2],
            &[0; 983],
        ]
        .concat()
    };
    (0..count).flat_map(batch).collect()
}

pub(super) async fn what_matches_is_reused_and_an_undo_returns_its_tail(harness: &dyn Harness) {
    let with = |count| {
        let mut files = old(Data);
        files.insert(SEGMENT.to_owned(), batches(count));
        files
    };
    let node = fresh(harness).await;
    // In whatever format, this is the rest of a backup whose segment the node holds.
    harness.put(Data, &with(0)).await;
    let rest = backup(&node).await.remove(1);
    harness.put(Data, &with(10)).await;
    for (run, stable_offset, linked) in [(run(40), None, 0), (run(41), Some(8), 8000)] {
        for (content, held) in [(vec![1; 8000], None), (batches(8), Some(&8000))] {
            let mut request = ReuseRequest::new(run.clone(), rest.report.dirs.clone(), CompareMode::Hash);
            request.files = vec![CatalogFile::new(5, SEGMENT.to_owned(), vec![(8000, sha256(&content))])];
            request.files[0].stable_offset = stable_offset;
            let report = node.data.reuse(&request).await.expect("a comparison");
            assert_eq!(report.held.get(&5), held);
            assert_eq!(report.linked.values().sum::<u64>(), held.map_or(0, |_| linked));
        }
        let mut request = rest.request(&run);
        request.changes.delivery = Delivery::Rest(8000);
        node.data.stage(&request, &mut rest.source()).await.expect("a stage");
        assert!(live(harness, Data).await == with(10), "staging changes nothing");
        stop(&node, &run).await;
        node.data.swap(&just(&run, Data)).await.expect("a swap");
        assert!(live(harness, Data).await == with(8), "the swap takes the tail");
        node.data.swap_back(&just(&run, Data)).await.expect("a swap back");
        assert!(live(harness, Data).await == with(10), "the undo returns it");
        node.container.start().await.expect("a start");
        node.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
        node.release().await.expect("a release");
        is_clean(harness, "reuse").await;
    }
}
