//! An agent that has swapped back starts its node only if no controller may still run on restored data.

use kbo_core::ports::node::Claim;

use super::claims::claim;
use super::controller::Controller;
use super::leases::{live_config, stage_config, swap, write_quorum};
use super::*;

const SETTLE: Duration = Duration::from_secs(2);

fn lab() -> Lab {
    let mut lab = Lab::new();
    lab.limits.times.undo.settle = SETTLE;
    lab
}

async fn abandoned(lab: &Lab, voters: &[&Controller]) {
    on_trial(lab, voters).await;
}

/// The node runs on the data of a restore that has also replaced the metadata. Returns a client that has reconnected, and sends no pings.
async fn on_trial(lab: &Lab, voters: &[&Controller]) -> RemoteNode<TaskCarrier> {
    let turn = serde_json::json!({ "delay": Duration::ZERO, "on_trial": false, "with_controllers": true });
    let mut stop = lab.stop(50);
    stop.lease.as_mut().unwrap().turn = serde_json::from_value(turn).unwrap();
    let addresses: Vec<String> = voters.iter().map(|voter| voter.address().to_string()).collect();
    write_quorum(lab, &addresses.join(","));
    let claim = Claim {
        running_voters: voters.len(),
        ..claim("theirs", false)
    };
    let node = lab.node();
    node.claim(&claim).await.unwrap();
    let config = live_config(lab);
    stage_config(lab, &node, &config).await;
    node.stop(&stop).await.unwrap();
    node.swap(&swap()).await.unwrap();
    node.start().await.unwrap();
    lab.kill_agents().await;
    let node = lab.node().with_limits(ClientLimits {
        ping: Duration::from_secs(100),
        tend: lab.tend,
        ..ClientLimits::default()
    });
    assert!(node.claim(&claim).await.unwrap().holds);
    node
}

async fn swapped_back(lab: &Lab) {
    until("the agent stops the container", || lab.engine.calls().len() == 3).await;
}

async fn check_stays_down(lab: &Lab) {
    lab.agents_ended().await;
    assert_eq!(lab.engine.calls(), ["stop 360", "start", "stop 10"]);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_starts_once_the_controller_has_stopped() {
    let (lab, restored) = (lab(), Controller::running());
    abandoned(&lab, &[&restored]).await;
    swapped_back(&lab).await;
    restored.stop();
    lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_stays_down_beside_one_that_was_away_too_briefly_to_have_swapped_back() {
    let (lab, restored) = (lab(), Controller::running());
    abandoned(&lab, &[&restored]).await;
    swapped_back(&lab).await;
    tokio::time::sleep(SETTLE * 3 / 2).await;
    restored.stop();
    tokio::time::sleep(lab.limits.times.undo.poll * 3).await;
    restored.start();
    check_stays_down(&lab).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_stays_down_if_it_could_not_reach_every_controller() {
    let (lab, reached, other) = (lab(), Controller::running(), Controller::running());
    other.stop();
    abandoned(&lab, &[&reached, &other]).await;
    reached.stop();
    check_stays_down(&lab).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_stays_down_after_a_recovery_that_could_not_stop_the_controller() {
    let (lab, restored) = (lab(), Controller::running());
    abandoned(&lab, &[&restored]).await;
    check_stays_down(&lab).await;
    let recovery = Claim {
        running_voters: 1,
        ..claim("theirs", true)
    };
    assert!(lab.node().claim(&recovery).await.unwrap().fired);
    check_stays_down(&lab).await;
}

#[tokio::test]
#[cfg(target_os = "linux")]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_silent_controller_counts_as_stopped_only_if_the_client_has_hung_up_at_once() {
    for is_cut_off in [true, false] {
        let (lab, near, far) = (lab(), Controller::running(), Controller::running());
        let client = on_trial(&lab, &[&near, &far]).await;
        near.stop();
        far.fall_silent();
        if is_cut_off {
            // sshd ends the session when it has not heard from the client for a while.
            tokio::time::sleep(lab.limits.silence / 2).await;
            drop(client);
            check_stays_down(&lab).await;
        } else {
            drop(client);
            lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
        }
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_starts_after_a_silent_client_if_every_controller_refuses() {
    let (lab, restored) = (lab(), Controller::running());
    let _client = on_trial(&lab, &[&restored]).await;
    restored.stop();
    lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
}
