//! Others start and stop the container during a run.

use kbo_core::ports::node::{Claim, CleanRequest, ContainerState, Owner, StartedAlone};

use super::claims::{another, claim};
use super::*;

#[tokio::test]
async fn what_somebody_has_started_and_stopped_since_is_left_down_by_the_lease() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(300)).await.unwrap();
    lab.engine.meddle(ContainerState::Running);
    lab.engine.meddle(ContainerState::Stopped);
    drop(node);
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    assert_eq!(lab.engine.calls(), ["stop 360"]);
    leases::nothing_left(&lab);
}

#[tokio::test]
async fn what_somebody_has_started_since_is_left_running_by_the_lease() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(300)).await.unwrap();
    lab.engine.meddle(ContainerState::Running);
    drop(node);
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
async fn what_a_dead_run_left_is_not_started_where_somebody_has_stopped_it_since_and_that_is_told() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(60_000)).await.unwrap();
    lab.kill_agents().await;
    drop(node);
    lab.engine.meddle(ContainerState::Running);
    lab.engine.meddle(ContainerState::Stopped);
    // The next agent undoes the run: it takes over the lease of the dead one, and its own client disappears, too.
    let claim = Claim {
        run: None,
        owner: Owner {
            store: "another".to_owned(),
            ..Owner::default()
        },
        known: vec![],
        undoing: false,
        grace: std::time::Duration::ZERO,
        leaves_dead: false,
        returns_data: false,
        running_voters: 0,
    };
    let report = lab.node().claim(&claim).await.unwrap();
    assert_eq!(lab.engine.state(), ContainerState::Stopped, "{report:?}");
    let told: Vec<String> = report.undone.iter().map(ToString::to_string).collect();
    assert!(told.concat().contains("no record of by whom"), "{told:?}");
    lab.agents_ended().await;
}

/// The client of a run has disappeared. Its agent has started the container and ended.
async fn started_alone(lab: &Lab) {
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    drop(node);
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Running);
}

/// Returns the notes that the claim of an undo receives.
async fn told(lab: &Lab) -> Vec<StartedAlone> {
    lab.node().claim(&claim("here", true)).await.unwrap().started
}

#[tokio::test]
async fn what_an_agent_has_started_alone_is_told_to_whoever_undoes_the_run_until_that_is_done() {
    let lab = Lab::new();
    started_alone(&lab).await;
    // The engine dies together with the container.
    lab.engine.meddle(ContainerState::Stopped);
    for _ in 0..2 {
        let told = told(&lab).await;
        assert_eq!(told.len(), 1, "{told:?}");
        assert_eq!(told[0].run, run());
        let incarnation = told[0].container.incarnation.clone().unwrap();
        assert_eq!(incarnation.started, "start 2");
        assert!(!told[0].ready && !told[0].on_trial, "{told:?}");
    }
    let node = lab.node();
    node.claim(&claim("here", true)).await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    assert!(!exists(&lab.work()));
    assert_eq!(told(&lab).await, []);
    lab.agents_ended().await;
    assert_eq!(lab.engine.calls(), ["stop 360", "start"]);
}

#[tokio::test]
async fn an_agent_stays_until_what_it_has_started_is_ready_and_notes_that() {
    let mut lab = Lab::new();
    lab.limits.times.undo.ready = Duration::from_secs(15);
    let port = kbo_kafka::client::fake::living_broker();
    let text = format!("process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://127.0.0.1:{port}\n");
    std::fs::write(lab.config().join("server.properties"), text).unwrap();
    started_alone(&lab).await;
    lab.engine.meddle(ContainerState::Stopped);
    let told = told(&lab).await;
    assert!(told[0].ready, "{told:?}");
    lab.agents_ended().await;
}

#[tokio::test]
async fn what_is_started_by_others_before_the_lease_runs_off_is_not_noted_as_the_agents_doing() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(300)).await.unwrap();
    lab.engine.meddle(ContainerState::Running);
    drop(node);
    lab.agents_ended().await;
    assert_eq!(told(&lab).await, []);
    lab.agents_ended().await;
    assert!(!exists(&lab.work()));
}

#[tokio::test]
async fn a_start_that_seemed_to_fail_is_still_the_agents_own() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    // The engine reports an error for the start, although the container did run and has ended.
    lab.engine.fail_starts(1);
    drop(node);
    until("a start is tried", || lab.engine.calls().len() == 2).await;
    lab.engine.meddle(ContainerState::Running);
    lab.engine.meddle(ContainerState::Stopped);
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Running);
    assert_eq!(told(&lab).await.len(), 1);
    lab.agents_ended().await;
}

#[tokio::test]
async fn notes_of_other_runs_stay_until_the_container_was_started_again_or_nobody_keeps_them() {
    let lab = Lab::new();
    started_alone(&lab).await;
    let node = lab.node();
    assert_eq!(node.claim(&another("ours")).await.unwrap().started, []);
    node.clean(&CleanRequest::Orphans { keep: vec![run()] }).await.unwrap();
    node.release().await.unwrap();
    assert_eq!(told(&lab).await.len(), 1);
    let node = lab.node();
    node.clean(&CleanRequest::Orphans { keep: vec![] }).await.unwrap();
    node.release().await.unwrap();
    assert!(!exists(&lab.work()));

    let lab = Lab::new();
    started_alone(&lab).await;
    lab.engine.meddle(ContainerState::Stopped);
    lab.engine.meddle(ContainerState::Running);
    let node = lab.node();
    node.claim(&another("ours")).await.unwrap();
    node.release().await.unwrap();
    assert!(!exists(&lab.work()));
    lab.agents_ended().await;
}
