//! The client disappears. Another one takes over, or the node undoes its part.

use std::time::{Duration, Instant};

use kbo_core::ports::node::{
    ArchiveRequest, CleanRequest, ContainerState, NodeErrorKind, StageRequest, StopRequest, SwapRequest,
};

use super::claims::{claim, cut_off};
use super::controller::Controller;
use super::*;

pub(super) async fn snapshot(node: &RemoteNode<TaskCarrier>) {
    node.snapshot(&snapshot_of(&[Dataset::Config, Dataset::Data]))
        .await
        .unwrap();
}

/// Archives and stages the node's configuration, and then changes the live one to `live`.
pub(super) async fn stage_config(lab: &Lab, node: &RemoteNode<TaskCarrier>, live: &str) {
    stage(node, Dataset::Config).await;
    std::fs::write(lab.config().join("server.properties"), live).unwrap();
}

/// Stages a copy of what the node has.
pub(super) async fn stage(node: &RemoteNode<TaskCarrier>, dataset: Dataset) {
    node.snapshot(&snapshot_of(&[dataset])).await.unwrap();
    let mut sink = Taken::default();
    let request = ArchiveRequest {
        run: run(),
        dataset,
        level: 1,
        threads: 1,
        mounted_files: vec![],
        is_salvage: false,
    };
    let report = node.archive(&request, &mut sink).await.unwrap();
    let request = StageRequest {
        run: run(),
        dataset,
        sha256: report.sha256,
        hashed: report.hashed,
        dirs: report.dirs,
        raw_size: report.raw_size,
        partitions: vec![],
        changes: Default::default(),
    };
    node.stage(
        &request,
        &mut Given {
            bytes: sink.bytes.into(),
            end: End::Proper,
        },
    )
    .await
    .unwrap();
}

pub(super) fn live_config(lab: &Lab) -> String {
    std::fs::read_to_string(lab.config().join("server.properties")).unwrap()
}

pub(super) fn swap() -> SwapRequest {
    SwapRequest {
        run: run(),
        datasets: vec![Dataset::Config],
        previous_of: None,
        streams: vec![],
    }
}

/// Whether nothing is left except the note about a container that an agent has started alone.
pub(super) fn nothing_left(lab: &Lab) {
    let left = std::fs::read_dir(lab.work()).into_iter().flatten();
    let left: Vec<PathBuf> = left.map(|entry| entry.unwrap().path()).collect();
    let is_note = |path: &PathBuf| path.extension().is_some_and(|state| state == "undone");
    assert!(left.iter().all(is_note), "{left:?}");
    assert!(!exists(&lab.dir.path().join("etc/.kbo")));
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_client_that_vanishes_in_the_window_leaves_a_running_container() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(300)).await.unwrap();
    snapshot(&node).await;
    assert!(exists(&lab.work()));
    let gone = Instant::now();
    drop(node);
    lab.agents_ended().await;
    assert!(gone.elapsed() >= Duration::from_millis(300), "it did not wait");
    assert_eq!(lab.engine.state(), ContainerState::Running);
    assert_eq!(lab.engine.calls(), ["stop 360", "start"]);
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_released_node_undoes_nothing() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    node.release().await.unwrap();
    drop(node);
    lab.end_in(ContainerState::Stopped).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn what_was_stopped_before_stays_stopped() {
    let lab = Lab::with_state(ContainerState::Stopped);
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    snapshot(&node).await;
    drop(node);
    lab.end_with(&[]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_stop_without_a_lease_lasts() {
    let lab = Lab::new();
    let node = lab.node();
    let request = StopRequest {
        lease: None,
        ..lab.stop(0)
    };
    node.stop(&request).await.unwrap();
    drop(node);
    lab.end_in(ContainerState::Stopped).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn who_takes_over_in_time_has_the_node_to_himself() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(1500)).await.unwrap();
    snapshot(&node).await;
    drop(node);
    // While the first agent waits, the client of another run sends a request that changes something.
    let second = lab.node();
    second.snapshot(&snapshot_of(&[Dataset::Data])).await.unwrap();
    lab.first_ended().await;
    assert_eq!(
        lab.engine.state(),
        ContainerState::Stopped,
        "the first agent undid the run anyway"
    );
    assert!(exists(&lab.work()));
    // The second agent holds the lease now.
    drop(second);
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn recovery_after_a_crash_of_the_centre_is_done_once() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(1000)).await.unwrap();
    drop(node);
    let second = lab.node();
    second.claim(&claim("here", true)).await.unwrap();
    second.start().await.unwrap();
    second.clean(&CleanRequest::Run(run())).await.unwrap();
    second.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn questions_take_nothing_over() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(600)).await.unwrap();
    drop(node);
    let second = lab.node();
    second.state().await.unwrap();
    second.clean(&CleanRequest::Orphans { keep: vec![] }).await.unwrap();
    second.release().await.unwrap();
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_start_waits_for_the_stop_of_the_agent_it_takes_over_from() {
    let lab = Lab::new();
    lab.engine.stop_takes(Duration::from_millis(800));
    let node = lab.node();
    let request = lab.stop(100);
    let call = tokio::spawn(async move { node.stop(&request).await });
    until("the stop begins", || lab.engine.calls() == ["stop 360"]).await;
    call.abort();
    let _ = call.await;
    let second = lab.node();
    second.claim(&claim("here", true)).await.unwrap();
    second.start().await.unwrap();
    assert_eq!(lab.engine.state(), ContainerState::Running);
    second.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_crashed_agents_duty_goes_to_the_next() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(100)).await.unwrap();
    snapshot(&node).await;
    lab.kill_agents().await;
    drop(node);
    // Nobody undoes anything now. The removal of orphans must keep the snapshot of a run that has not been recovered
    // yet.
    let second = lab.node();
    second.clean(&CleanRequest::Orphans { keep: vec![] }).await.unwrap();
    assert!(exists(&lab.work()));
    snapshot(&second).await;
    drop(second);
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_swap_is_undone_before_the_container_starts() {
    let lab = Lab::new();
    let node = lab.node();
    stage_config(&lab, &node, "live").await;
    node.stop(&lab.stop(50)).await.unwrap();
    node.swap(&swap()).await.unwrap();
    assert_ne!(live_config(&lab), "live");
    drop(node);
    lab.agents_ended().await;
    assert_eq!(live_config(&lab), "live");
    assert_eq!(lab.engine.calls(), ["stop 360", "start"]);
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn restored_data_on_trial_is_taken_back_even_from_a_running_container() {
    let lab = Lab::new();
    let node = lab.node();
    stage_config(&lab, &node, "live").await;
    node.stop(&lab.stop(50)).await.unwrap();
    node.swap(&swap()).await.unwrap();
    node.start().await.unwrap();
    drop(node);
    lab.agents_ended().await;
    assert_eq!(live_config(&lab), "live");
    assert_eq!(lab.engine.calls(), ["stop 360", "start", "stop 10", "start"]);
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_swap_that_was_cleaned_up_after_is_for_good() {
    let lab = Lab::new();
    let node = lab.node();
    stage_config(&lab, &node, "live").await;
    node.stop(&lab.stop(50)).await.unwrap();
    node.swap(&swap()).await.unwrap();
    node.start().await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    drop(node);
    lab.agents_ended().await;
    assert_ne!(live_config(&lab), "live");
    assert_eq!(lab.engine.state(), ContainerState::Running);
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_container_that_somebody_else_stops_after_our_start_is_not_started_again() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    snapshot(&node).await;
    node.start().await.unwrap();
    crate::local::Runtime::stop(&*lab.engine, "b1", Duration::from_secs(1))
        .await
        .unwrap();
    drop(node);
    lab.end_in(ContainerState::Stopped).await;
}

pub(super) fn write_quorum(lab: &Lab, servers: &str) {
    let text = format!("process.roles=broker\nnode.id=4\ncontroller.quorum.bootstrap.servers={servers}\n");
    std::fs::write(lab.config().join("server.properties"), text).unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_broker_waits_for_most_of_the_controllers_that_it_could_reach_before() {
    let lab = Lab::new();
    let controllers = [Controller::running(), Controller::running(), Controller::running()];
    let [a1, a2, a3] = controllers.each_ref().map(Controller::address);
    write_quorum(&lab, &format!("{a1},{a2},{a3},only-the-engine-knows.invalid:9093"));
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    controllers.iter().for_each(Controller::stop);
    drop(node);
    controllers[0].start();
    // The agent connects once per round. A further round means that one controller was not enough.
    for _ in 0..3 {
        let connected = tokio::time::timeout(Duration::from_secs(10), controllers[0].accept()).await;
        assert!(connected.is_ok(), "the agent has stopped waiting");
    }
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    controllers[1].start();
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_broker_whose_controllers_stay_away_starts_all_the_same() {
    let mut lab = Lab::new();
    lab.limits.times.undo.controllers = Duration::from_millis(200);
    let controller = Controller::running();
    write_quorum(&lab, &controller.address().to_string());
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    controller.stop();
    drop(node);
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Running);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn an_engine_that_is_not_up_yet_is_tried_again() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    lab.engine.fail_starts(3);
    drop(node);
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_stop_under_way_is_finished_and_then_undone() {
    let lab = Lab::new();
    lab.engine.stop_takes(Duration::from_millis(400));
    let node = lab.node();
    let request = lab.stop(50);
    let call = tokio::spawn(async move { node.stop(&request).await });
    until("the stop begins", || lab.engine.calls() == ["stop 360"]).await;
    call.abort();
    let _ = call.await;
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn an_archive_under_way_is_ended_when_the_client_vanishes() {
    /// Reports its first chunk, and never takes it.
    struct Stuck(std::sync::Arc<tokio::sync::Notify>);
    #[async_trait]
    impl ByteSink for Stuck {
        async fn write(&mut self, _chunk: Bytes) -> Result<(), StreamError> {
            self.0.notify_one();
            std::future::pending().await
        }
    }
    let lab = Lab::new();
    lab.fill(8_000_000);
    let node = lab.node();
    snapshot_config(&node).await;
    let mut sink = Stuck(Default::default());
    let under_way = sink.0.clone();
    let call = tokio::spawn(async move {
        let request = ArchiveRequest {
            run: run(),
            dataset: Dataset::Config,
            level: 1,
            threads: 1,
            mounted_files: vec![],
            is_salvage: false,
        };
        node.archive(&request, &mut sink).await
    });
    under_way.notified().await;
    call.abort();
    let _ = call.await;
    lab.agents_ended().await;
    nothing_left(&lab);
}

async fn snapshot_config(node: &RemoteNode<TaskCarrier>) {
    node.snapshot(&snapshot_of(&[Dataset::Config])).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_client_whose_machine_lost_its_power_is_noticed() {
    let mut lab = Lab::new();
    lab.limits.silence = Duration::from_millis(400);
    // No pings are sent, but the connection stays open, as after a power failure at the other end.
    let node = lab.node().with_limits(ClientLimits {
        ping: Duration::from_secs(100),
        ..ClientLimits::default()
    });
    node.stop(&lab.stop(50)).await.unwrap();
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Running);
    // The client also notices.
    assert_kind(
        node.snapshot(&snapshot_of(&[Dataset::Data])).await,
        NodeErrorKind::LeaseLost,
    );
    drop(node);
    lab.agents_ended().await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn clients_that_live_are_not_taken_for_dead() {
    let mut lab = Lab::new();
    lab.limits.silence = Duration::from_millis(500);
    let node = lab.node();
    node.stop(&lab.stop(50)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    node.start().await.unwrap();
    node.release().await.unwrap();
    lab.agents_ended().await;
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_run_that_stopped_nothing_leaves_no_work_folder() {
    let lab = Lab::new();
    let node = lab.node();
    snapshot_config(&node).await;
    assert!(exists(&lab.dir.path().join("etc/.kbo")));
    drop(node);
    lab.end_with(&[]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn an_ended_lease_undoes_nothing_and_the_connection_stays() {
    let lab = Lab::new();
    let carrier = lab.carrier();
    let opened = carrier.opened.clone();
    let node = lab.remote(carrier);
    stage_config(&lab, &node, "live").await;
    node.stop(&lab.stop(50)).await.unwrap();
    node.swap(&swap()).await.unwrap();
    node.end_lease(&run()).await.unwrap();
    assert_eq!(node.state().await.unwrap(), ContainerState::Stopped);
    assert_eq!(opened.load(std::sync::atomic::Ordering::SeqCst), 1);
    drop(node);
    lab.agents_ended().await;
    assert_ne!(live_config(&lab), "live");
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    assert!(!exists(&lab.work()));
    // The directory that the swap replaced is left to the journal.
    let second = lab.node();
    second.swap_back(&swap()).await.unwrap();
    assert_eq!(live_config(&lab), "live");
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn ending_a_lease_and_releasing_reach_an_agent_whose_connection_broke() {
    for ends_lease in [true, false] {
        let lab = Lab::new();
        let node = lab.node();
        node.stop(&lab.stop(1500)).await.unwrap();
        // Like the operator's Ctrl-C during a call.
        cut_off(&node).await;
        if ends_lease {
            node.end_lease(&run()).await.unwrap();
        }
        node.release().await.unwrap();
        lab.agents_ended().await;
        assert_eq!(lab.engine.state(), ContainerState::Stopped);
        nothing_left(&lab);
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn another_process_can_end_the_lease_of_a_dead_one() {
    let lab = Lab::new();
    let node = lab.node();
    node.stop(&lab.stop(1000)).await.unwrap();
    drop(node);
    lab.node().end_lease(&run()).await.unwrap();
    lab.end_in(ContainerState::Stopped).await;
}
