//! An agent that has swapped back starts its node only if no controller may still run on restored data.

use std::net::SocketAddr;

use kbo_core::ports::node::Claim;
use tokio::net::TcpListener;

use super::claims::claim;
use super::leases::{controller, live_config, stage_config, swap, write_quorum};
use super::*;

const SETTLE: Duration = Duration::from_secs(2);

fn lab() -> Lab {
    let mut lab = Lab::new();
    lab.limits.times.undo.settle = SETTLE;
    lab
}

/// The node runs on the data of a restore that has also replaced the metadata, and loses its client after a reconnection.
async fn abandoned(lab: &Lab, voters: &[SocketAddr]) {
    let turn = serde_json::json!({ "delay": Duration::ZERO, "on_trial": false, "with_controllers": true });
    let mut stop = lab.stop(50);
    stop.lease.as_mut().unwrap().turn = serde_json::from_value(turn).unwrap();
    let addresses: Vec<String> = voters.iter().map(ToString::to_string).collect();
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
    assert!(lab.node().claim(&claim).await.unwrap().holds);
}

/// Otherwise the agent's connections would fill the listener's queue.
fn accept_all(listener: TcpListener) {
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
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
    let (lab, (restored, address)) = (lab(), controller().await);
    abandoned(&lab, &[address]).await;
    swapped_back(&lab).await;
    drop(restored);
    lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_stays_down_beside_one_that_was_away_too_briefly_to_have_swapped_back() {
    let (lab, (restored, address)) = (lab(), controller().await);
    abandoned(&lab, &[address]).await;
    swapped_back(&lab).await;
    tokio::time::sleep(SETTLE * 3 / 2).await;
    drop(restored);
    tokio::time::sleep(lab.limits.times.undo.poll * 3).await;
    accept_all(TcpListener::bind(address).await.unwrap());
    check_stays_down(&lab).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_stays_down_if_it_could_not_reach_every_controller() {
    let (lab, (reached, address)) = (lab(), controller().await);
    abandoned(&lab, &[address, "127.0.0.1:1".parse().unwrap()]).await;
    drop(reached);
    check_stays_down(&lab).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn it_stays_down_after_a_recovery_that_could_not_stop_the_controller() {
    let (lab, (restored, address)) = (lab(), controller().await);
    accept_all(restored);
    abandoned(&lab, &[address]).await;
    check_stays_down(&lab).await;
    assert!(lab.node().claim(&claim("theirs", true)).await.unwrap().fired);
    check_stays_down(&lab).await;
}
