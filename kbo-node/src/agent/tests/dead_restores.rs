//! A node that runs on the data of a restore whose centre and agent have died.

use kbo_core::ports::node::{Claim, ContainerState, NodeErrorKind, StopRequest};

use super::claims::{another, claim, on_trial};
use super::leases::{live_config, stage, swap};
use super::*;

/// A node that runs on the data of a dead restore. Its agents try each step of an undo only once.
async fn after_a_dead_restore() -> Lab {
    let mut lab = Lab::new();
    lab.limits.times.undo.retry = std::time::Duration::ZERO;
    let node = lab.node();
    on_trial(&lab, &node, 50).await;
    lab.kill_agents().await;
    drop(node);
    lab
}

#[tokio::test]
async fn no_run_begins_on_data_of_a_dead_restore_that_cannot_be_swapped_back() {
    for is_mended in [true, false] {
        let lab = after_a_dead_restore().await;
        lab.engine.fail_stops(true);
        let second = lab.node();
        let refusal = assert_kind(second.claim(&another("ours")).await, NodeErrorKind::State);
        assert!(refusal.message.contains("the engine is not up"), "{refusal:?}");
        lab.engine.meddle(ContainerState::Stopped);
        assert_kind(second.start().await, NodeErrorKind::State);
        second.release().await.unwrap();
        lab.engine.fail_stops(false);
        // Another agent has not seen the failure, and nobody has asked it to undo anything.
        let third = lab.node();
        assert_kind(third.start().await, NodeErrorKind::State);
        assert_eq!(lab.engine.state(), ContainerState::Stopped);
        if !is_mended {
            let name = format!("lease-{}-", run());
            let files = format!("`{name}*` on all nodes (here in {})", lab.work().display());
            assert!(refusal.hint.unwrap().contains(&files));
            let files = std::fs::read_dir(lab.work()).unwrap().map(Result::unwrap);
            for lease in files.filter(|file| file.file_name().to_string_lossy().starts_with(&name)) {
                std::fs::remove_file(lease.path()).unwrap();
            }
        }
        third.claim(&another("ours")).await.unwrap();
        assert_eq!(live_config(&lab) == "live", is_mended);
        third.start().await.unwrap();
    }
}

#[tokio::test]
async fn a_node_returns_the_data_of_a_dead_restore_with_one_claim_and_starts_with_the_next() {
    let mut lab = Lab::new();
    lab.limits.times.undo.retry = std::time::Duration::ZERO;
    let (node, mut logs) = (lab.node(), swap());
    logs.datasets = vec![Dataset::Data];
    node.claim(&claim("here", false)).await.unwrap();
    node.stop(&lab.stop(50)).await.unwrap();
    stage(&node, Dataset::Data).await;
    node.swap(&logs).await.unwrap();
    node.start().await.unwrap();
    let restored = lab.data().join("only-in-the-restored-data");
    std::fs::write(&restored, "").unwrap();
    lab.kill_agents().await;
    drop(node);
    let starts = Claim {
        run: None,
        ..another("ours")
    };
    let returns = Claim {
        leaves_dead: true,
        returns_data: true,
        ..starts.clone()
    };
    lab.engine.fail_stops(true);
    let second = lab.node();
    let told = second.claim(&returns).await.unwrap().undone;
    assert!(told[0].needs_recovery(), "{told:?}");
    assert!(told[0].to_string().contains("stop it by hand"), "{told:?}");
    second.release().await.unwrap();
    lab.engine.fail_stops(false);
    let third = lab.node();
    let told = third.claim(&returns).await.unwrap().undone;
    assert!(!told[0].needs_recovery() && told[0].error.is_some(), "{told:?}");
    assert!(!restored.exists());
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    // The agent keeps the run's snapshot until Kafka has locked its log dir.
    let _kafka = lab.lock_holder().await;
    assert_eq!(third.claim(&starts).await.unwrap().undone[0].error, None);
    third.release().await.unwrap();
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
async fn the_lease_of_a_restart_starts_nothing_on_data_that_cannot_be_swapped_back() {
    let lab = after_a_dead_restore().await;
    let (second, mut restart) = (lab.node(), another("ours"));
    restart.leaves_dead = true;
    second.claim(&restart).await.unwrap();
    let stop = StopRequest {
        run: restart.run.clone().unwrap(),
        ..lab.stop(50)
    };
    second.stop(&stop).await.unwrap();
    // The swap back begins with a stop, which now fails.
    lab.engine.meddle(ContainerState::Running);
    lab.engine.fail_stops(true);
    restart.leaves_dead = false;
    assert_kind(second.claim(&restart).await, NodeErrorKind::State);
    lab.engine.fail_stops(false);
    second.stop(&stop).await.unwrap();
    drop(second);
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
}
