//! An agent that takes restored data back starts the container that it has stopped for that.

use super::claims::{another, claim};
use super::leases::{live_config, stage_config, swap};
use super::*;

/// Kafka has crashed on restored data, and the restart policy has started it again. So the lease knows only an earlier start.
async fn restarted_on_trial(lab: &Lab, precaution: Option<&str>) -> RemoteNode<TaskCarrier> {
    let turn = serde_json::json!({ "delay": Duration::ZERO, "on_trial": false, "precaution": precaution });
    let mut stop = lab.stop(50);
    stop.lease.as_mut().unwrap().turn = serde_json::from_value(turn).unwrap();
    let node = lab.node();
    node.claim(&claim("theirs", false)).await.unwrap();
    stage_config(lab, &node, "live").await;
    node.stop(&stop).await.unwrap();
    node.swap(&swap()).await.unwrap();
    node.start().await.unwrap();
    lab.engine.meddle(ContainerState::Stopped);
    lab.engine.meddle(ContainerState::Running);
    node
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn whichever_look_fails() {
    let mut left_down = vec![];
    for precaution in [None, Some("snapshot")] {
        for looks in 0.. {
            let lab = Lab::new();
            let node = restarted_on_trial(&lab, precaution).await;
            let failing = lab.engine.looks() + looks + 1;
            lab.engine.fail_a_look_after(looks);
            drop(node);
            lab.agents_ended().await;
            assert_eq!(live_config(&lab), "live");
            if !lab.engine.state().is_up() {
                left_down.push((precaution, looks));
            }
            if lab.engine.looks() < failing {
                break;
            }
        }
    }
    assert_eq!(left_down, []);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn also_if_it_came_up_just_before_the_stop() {
    let lab = Lab::new();
    let node = restarted_on_trial(&lab, None).await;
    lab.engine.meddle(ContainerState::Stopped);
    lab.engine.start_after_the_next_look();
    drop(node);
    lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn or_its_successor_does_if_it_dies_during_the_stop() {
    let lab = Lab::new();
    let node = restarted_on_trial(&lab, None).await;
    lab.engine.stop_takes(Duration::from_secs(3600));
    drop(node);
    until("the agent stops the container", || lab.engine.calls().len() == 3).await;
    lab.kill_agents().await;
    lab.engine.meddle(ContainerState::Stopped);

    let next = lab.node();
    let undone = next.claim(&another("ours")).await.unwrap().undone;
    assert!(matches!(&undone[..], [run] if run.left_down.is_none()), "{undone:?}");
    assert_eq!(live_config(&lab), "live");
    next.release().await.unwrap();
    lab.end_with(&["stop 360", "start", "stop 10", "start"]).await;
}
