//! Restores: swap, undo and keep.

use super::fixtures::*;
use super::{Harness, Ports};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::*;

pub(super) async fn a_round_trip_returns_the_files_exactly(harness: &dyn Harness) {
    let node = fresh(harness).await;
    let archives = backup(&node).await;
    is_clean(harness, "a backup").await;
    for dataset in BOTH {
        harness.put(dataset, &new(dataset)).await;
    }
    let run = run(2);
    for archive in &archives {
        node.data
            .stage(&archive.request(&run), &mut archive.source())
            .await
            .expect("a stage");
        assert_eq!(
            live(harness, archive.dataset).await,
            new(archive.dataset),
            "staging changes nothing live"
        );
    }
    stop(&node, &run).await;
    assert_eq!(node.data.swap(&both(&run)).await, Ok(SwapOutcome::Swapped));
    assert_eq!(node.data.swap(&both(&run)).await, Ok(SwapOutcome::AlreadySwapped));
    for dataset in BOTH {
        assert_eq!(
            live(harness, dataset).await,
            old(dataset),
            "{dataset} comes back exactly"
        );
    }
    assert_eq!(node.container.start().await, Ok(StartOutcome::Started));
    node.end_lease(&run).await.expect("giving the lease back");
    let report = node
        .data
        .clean(&CleanRequest::Run(run.clone()))
        .await
        .expect("a clean-up");
    assert_eq!(report.removed, [run]);
    node.release().await.expect("a release");
    is_clean(harness, "a restore").await;
}

pub(super) async fn data_at_work_are_not_touched(harness: &dyn Harness) {
    let node = fresh(harness).await;
    let archives = backup(&node).await;
    harness.put(Dataset::Data, &new(Dataset::Data)).await;
    let run = run(4);
    stage(&node, &archives, &run).await;
    let refused = node
        .data
        .swap(&both(&run))
        .await
        .expect_err("a swap under a running container");
    assert_eq!(refused.kind, NodeErrorKind::State);
    assert_eq!(live(harness, Dataset::Data).await, new(Dataset::Data));
    let request = SnapshotRequest {
        run: run.clone(),
        datasets: vec![Dataset::Data],
    };
    let refused = node
        .data
        .snapshot(&request)
        .await
        .expect_err("a snapshot of data in use");
    assert_eq!(refused.kind, NodeErrorKind::State);
    let refused = node
        .data
        .prove_clean()
        .await
        .expect_err("a proof while the container runs");
    assert_eq!(refused.kind, NodeErrorKind::State);
    node.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
    node.release().await.expect("a release");
    is_clean(harness, "a refused swap").await;
}

pub(super) async fn a_swap_is_undone(harness: &dyn Harness) {
    let (node, archives) = changed(harness).await;
    let run = run(5);
    stage(&node, &archives, &run).await;
    stop(&node, &run).await;
    assert_eq!(
        node.data.swap_back(&both(&run)).await,
        Ok(SwapOutcome::AlreadySwapped),
        "nothing to undo yet"
    );
    node.data.swap(&both(&run)).await.expect("a swap");
    assert_eq!(node.data.swap_back(&both(&run)).await, Ok(SwapOutcome::Swapped));
    assert_eq!(node.data.swap_back(&both(&run)).await, Ok(SwapOutcome::AlreadySwapped));
    for dataset in BOTH {
        assert_eq!(
            live(harness, dataset).await,
            new(dataset),
            "{dataset} is what it was before the swap"
        );
    }
    assert_eq!(node.container.start().await, Ok(StartOutcome::Started));
    node.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
    node.release().await.expect("a release");
    is_clean(harness, "a swap undone").await;
}

pub(super) async fn replaced_data_are_kept_on_request(harness: &dyn Harness) {
    let node = fresh(harness).await;
    let archives = backup(&node).await;
    harness.put(Dataset::Data, &new(Dataset::Data)).await;
    let run = run(6);
    stage(&node, &archives[1..], &run).await;
    stop(&node, &run).await;
    node.data.swap(&just(&run, Dataset::Data)).await.expect("a swap");
    node.container.start().await.expect("a start");
    node.end_lease(&run).await.expect("giving the lease back");
    let report = node
        .data
        .clean(&CleanRequest::RunKeepingPrevious(run.clone()))
        .await
        .expect("a clean-up");
    let [kept] = &report.kept[..] else {
        panic!("one directory is kept, not {:?}", report.kept);
    };
    assert!(kept.ends_with(&format!(".previous-{run}")), "{kept}");
    assert_eq!(live(harness, Dataset::Data).await, old(Dataset::Data));
    let again = node
        .data
        .clean(&CleanRequest::RunKeepingPrevious(run))
        .await
        .expect("a second clean-up");
    assert_eq!(again.kept, Vec::<String>::new());
    node.release().await.expect("a release");
}

pub(super) async fn what_is_kept_is_told_swapped_in_again_and_removed(harness: &dyn Harness) {
    let (node, archives) = changed(harness).await;
    let (first, second) = (run(7), run(8));
    stage(&node, &archives, &first).await;
    stop(&node, &first).await;
    node.data.swap(&both(&first)).await.expect("a swap");
    node.end_lease(&first).await.expect("giving the lease back");
    let kept = node
        .data
        .clean(&CleanRequest::RunKeepingUntilReady(first.clone()))
        .await
        .expect("a clean-up")
        .kept;
    assert_eq!(kept.len(), 2, "{kept:?}");
    let told = kept_of_run(&node, &first).await;
    assert_eq!(told.iter().map(|dir| dir.dataset).collect::<Vec<_>>(), BOTH, "{told:?}");
    for dir in &told {
        assert!(dir.until_ready && dir.bytes > 0, "{dir:?}");
        assert!(dir.path.ends_with(&format!(".until-ready-{first}")), "{dir:?}");
    }
    // A sweep must not remove data that are kept.
    node.data
        .clean(&CleanRequest::Orphans { keep: vec![] })
        .await
        .expect("a sweep");

    let back = SwapRequest {
        previous_of: Some(first.clone()),
        streams: vec![],
        ..both(&second)
    };
    assert_eq!(node.data.swap(&back).await, Ok(SwapOutcome::Swapped));
    assert_eq!(node.data.swap(&back).await, Ok(SwapOutcome::AlreadySwapped));
    is_live(harness, new, "the replaced data are back").await;
    if let Some(lease) = &node.lease {
        assert_eq!(lease.holds(&second).await.expect("what it holds").swapped, BOTH);
    }
    // After the undo, the data are kept as before.
    assert_eq!(node.data.swap_back(&both(&second)).await, Ok(SwapOutcome::Swapped));
    node.data
        .clean(&CleanRequest::Run(second.clone()))
        .await
        .expect("a clean-up");
    is_live(harness, old, "the return is undone").await;
    assert_eq!(kept_of_run(&node, &first).await, told);

    assert_eq!(node.data.swap(&back).await, Ok(SwapOutcome::Swapped));
    node.end_lease(&second).await.expect("giving the lease back");
    let request = CleanRequest::RunKeepingUntilReady(second.clone());
    node.data.clean(&request).await.expect("a clean-up");
    is_live(harness, new, "the replaced data are back permanently").await;
    assert_eq!(kept_of_run(&node, &first).await, vec![]);
    assert_eq!(kept_of_run(&node, &second).await.len(), 2);
    for expected in [vec![second.clone()], vec![]] {
        let removed = node
            .data
            .clean(&CleanRequest::Kept(second.clone()))
            .await
            .expect("a removal");
        assert_eq!(removed.removed, expected);
    }
    assert_eq!(kept_of_run(&node, &second).await, vec![]);
    assert_eq!(node.container.start().await, Ok(StartOutcome::Started));
    node.release().await.expect("a release");
    is_clean(harness, "a return").await;
}

pub(super) async fn what_was_replaced_is_not_a_sweeps_to_remove(harness: &dyn Harness) {
    let (node, archives) = changed(harness).await;
    let run = run(9);
    stage(&node, &archives, &run).await;
    stop(&node, &run).await;
    node.data.swap(&both(&run)).await.expect("a swap");
    assert_eq!(node.container.start().await, Ok(StartOutcome::Started));
    // The run is kept, but was unable to clean up here.
    node.end_lease(&run).await.expect("giving the lease back");
    node.release().await.expect("a release");
    let swept = node
        .data
        .clean(&CleanRequest::Orphans { keep: vec![] })
        .await
        .expect("a sweep");
    assert_eq!((swept.removed, swept.kept.len()), (vec![run.clone()], 2));
    let kept = kept_of_run(&node, &run).await;
    assert!(kept.len() == 2 && kept.iter().all(|dir| dir.until_ready), "{kept:?}");
    is_live(harness, old, "the restored files stay").await;
    node.data.clean(&CleanRequest::Kept(run)).await.expect("a removal");
    node.release().await.expect("a release");
    is_clean(harness, "a sweep").await;
}

async fn kept_of_run(node: &Ports, of: &kbo_core::ids::RunId) -> Vec<KeptDir> {
    let request = FactsRequest { datasets: vec![] };
    let mut kept = node.data.facts(&request).await.expect("facts").kept.expect("a list");
    kept.retain(|dir| dir.run == *of);
    kept.sort_by_key(|dir| dir.dataset);
    kept
}

async fn is_live(harness: &dyn Harness, files: fn(Dataset) -> crate::Files, what: &str) {
    for dataset in BOTH {
        assert_eq!(live(harness, dataset).await, files(dataset), "{dataset}: {what}");
    }
}
