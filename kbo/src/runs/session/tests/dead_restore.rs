//! A dead restore of another store, of which only the nodes know.

use kbo_core::ports::node::{ClaimReport, CleanReport, ContainerNow, ContainerState, NodeError, NodeErrorKind};

use super::*;

/// A node that must only be asked what the restore has left on it, and not to undo that.
fn half_restored(is_engine_hung: bool) -> MockNodeTransport {
    let left = serde_json::json!({ "run": "20261122T030000Z", "with_controllers": true });
    let report = ClaimReport {
        undone: vec![serde_json::from_value(left).unwrap()],
        ..ClaimReport::default()
    };
    let mut node = MockNodeTransport::new();
    node.expect_claim()
        .withf(|claim| claim.leaves_dead)
        .return_const(Ok(report));
    node.expect_clean().return_const(Ok(CleanReport {
        removed: vec![],
        kept: vec![],
    }));
    node.expect_look().return_const(if is_engine_hung {
        Err(NodeError::new(NodeErrorKind::Engine, "no answer"))
    } else {
        Ok(ContainerNow {
            state: ContainerState::Stopped,
            incarnation: None,
        })
    });
    node
}

#[tokio::test]
async fn no_run_begins_while_a_controller_is_silent() {
    let (fake, store) = (FakeCluster::new(Shape::THREE_AND_THREE), MemoryStore::default());
    let mut orchestrator = fake.orchestrator(&store, None);
    for (name, node) in &mut orchestrator.nodes {
        *node = Arc::new(half_restored(name.as_str() == "c3"));
    }
    let cluster = opened_with(CONFIG, orchestrator, |_| {});
    for accepts in [Accepts::Whole, Accepts::NodesDown, Accepts::Unfinished] {
        let session = cluster.lock_as(Locking::new("start").accepts(accepts)).await;
        assert!(session.is_err(), "{accepts:?}");
    }
    let recovery = cluster.recover().await.unwrap();
    assert_eq!(recovery.outcome, Outcome::Failed);
    let text = recovery.details.undone[0].1.to_string();
    assert!(text.contains("the controller c3 does not answer"), "{text}");
}
