//! Whose a node is: claims, what a run may say of its lease, and what the node does when nobody says anything any more.

use std::time::Duration;

use jiff::Timestamp;

use super::fixtures::*;
use super::{Leasing, Ports};
use kbo_core::ids::RunId;
use kbo_core::ports::node::*;

/// The lease of a transport: whatever has none is no transport.
fn lease(node: &Ports) -> &dyn NodeLease {
    node.lease.as_deref().expect("a transport has a lease")
}

fn claim(store: &str, run: &RunId) -> Claim {
    Claim {
        run: Some(run.clone()),
        owner: Owner {
            store: store.to_owned(),
            cluster: "dev".to_owned(),
            host: "centre".to_owned(),
            user: "kafka".to_owned(),
            pid: 4711,
            since: Timestamp::UNIX_EPOCH,
            purpose: "restore".to_owned(),
        },
        known: vec![],
        undoing: false,
        grace: Duration::ZERO,
        leaves_dead: false,
        returns_data: false,
        running_voters: 0,
    }
}

pub(super) async fn what_is_swapped_for_a_run_is_confirmed_agreed_to_and_forgotten(harness: &dyn Leasing) {
    let node = fresh(harness).await;
    let archives = backup(&node).await;
    let run = run(7);
    let claimed = lease(&node).claim(&claim("a-store", &run)).await;
    let nothing_undone = ClaimReport {
        holds: true,
        ..ClaimReport::default()
    };
    assert_eq!(claimed, Ok(nothing_undone), "the run has its lease");
    stage(&node, &archives, &run).await;
    stop(&node, &run).await;
    assert_eq!(
        lease(&node).holds(&run).await,
        Ok(Held::default()),
        "nothing is swapped yet"
    );
    node.data.swap(&both(&run)).await.expect("a swap");
    node.container.start().await.expect("a start");
    assert_eq!(lease(&node).holds(&run).await.expect("a lease").swapped, BOTH);
    lease(&node).agree(&run).await.expect("a word to keep it");
    lease(&node).agree(&run).await.expect("the same word again");
    node.end_lease(&run).await.expect("an end of the lease");
    node.end_lease(&run).await.expect("a lease that is gone already");
    node.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
    node.release().await.expect("a release");
    is_clean(harness, "a restore that was kept").await;
}

pub(super) async fn a_node_works_on_after_giving_its_lease_back(harness: &dyn Leasing) {
    let node = fresh(harness).await;
    let run = run(20);
    stop(&node, &run).await;
    node.end_lease(&run).await.expect("giving the lease back");
    assert_eq!(
        node.container.state().await,
        Ok(ContainerState::Stopped),
        "giving it back starts nothing"
    );
    assert_eq!(node.container.start().await, Ok(StartOutcome::Started));
    node.release().await.expect("a release");
    assert_eq!(
        node.container.state().await,
        Ok(ContainerState::Running),
        "a transport reconnects after a goodbye"
    );
    node.release().await.expect("a release");
    is_clean(harness, "a lease given back").await;
}

pub(super) async fn a_living_run_of_another_centre_keeps_its_node(harness: &dyn Leasing) {
    let node = fresh(harness).await;
    lease(&node).claim(&claim("a-store", &run(22))).await.expect("the node");
    let another = harness.again().await;
    let theirs = claim("another-store", &run(23));
    let taken = lease(&another).claim(&theirs).await.expect_err("a node that is taken");
    assert_eq!(taken.kind, NodeErrorKind::Taken, "{taken}");
    node.release().await.expect("a release");
    lease(&another).claim(&theirs).await.expect("a node that is free");
    another.release().await.expect("a release");
    is_clean(harness, "a node that two centres wanted").await;
}

pub(super) async fn a_node_whose_caller_vanishes_is_as_it_was_found(harness: &dyn Leasing) {
    let (node, archives) = changed(harness).await;
    let run = run(24);
    let claim = claim("a-store", &run);
    lease(&node).claim(&claim).await.expect("the node");
    stage(&node, &archives, &run).await;
    let request = StopRequest {
        run: run.clone(),
        timeout: Duration::from_secs(360),
        may_lack_quorum: false,
        lease: Some(Lease {
            grace: Duration::from_millis(300),
            turn: Turn::default(),
        }),
    };
    node.container.stop(&request).await.expect("a stop");
    node.data.swap(&both(&run)).await.expect("a swap");
    drop(node);
    harness.abandoned().await;
    assert_eq!(harness.container().await, ContainerState::Running, "it is started");
    for dataset in BOTH {
        assert_eq!(live(harness, dataset).await, new(dataset), "{dataset} is swapped back");
    }

    let next = harness.again().await;
    let undoing = Claim { undoing: true, ..claim };
    let report = lease(&next)
        .claim(&undoing)
        .await
        .expect("a claim of who undoes the run");
    let started: Vec<&RunId> = report.started.iter().map(|alone| &alone.run).collect();
    if !(started.is_empty() && harness.queues_starts()) {
        assert_eq!(started, [&run], "what the node has started alone is told");
    }
    next.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
    next.release().await.expect("a release");
    is_clean(harness, "a caller that has vanished").await;
}
