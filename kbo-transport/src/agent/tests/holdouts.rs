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

async fn abandoned(lab: &Lab, voters: &[SocketAddr]) {
    on_trial(lab, voters).await;
}

/// The node runs on the data of a restore that has also replaced the metadata. Returns a client that has reconnected, and sends no pings.
async fn on_trial(lab: &Lab, voters: &[SocketAddr]) -> RemoteNode<TaskCarrier> {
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
    let node = lab.node().with_limits(ClientLimits {
        ping: Duration::from_secs(100),
        tend: lab.tend,
        ..ClientLimits::default()
    });
    assert!(node.claim(&claim).await.unwrap().holds);
    node
}

/// Linux drops further connections to a listener with a full queue, so the address looks like one without a network.
#[cfg(target_os = "linux")]
fn silence(address: SocketAddr) -> impl Sized {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address).unwrap();
    let listener = socket.listen(0).unwrap();
    (listener, std::net::TcpStream::connect(address).unwrap())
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

#[tokio::test]
#[cfg(target_os = "linux")]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn a_silent_controller_counts_as_stopped_only_if_the_client_has_hung_up_at_once() {
    for is_cut_off in [true, false] {
        let (lab, (near, near_address), (far, far_address)) = (lab(), controller().await, controller().await);
        let client = on_trial(&lab, &[near_address, far_address]).await;
        drop((near, far));
        let _silence = silence(far_address);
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
    let (lab, (restored, address)) = (lab(), controller().await);
    let _client = on_trial(&lab, &[address]).await;
    drop(restored);
    lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
}
