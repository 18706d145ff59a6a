//! A container that was frozen runs again, whoever is gone; what is taken of it, and of one that has ended, is of the instant.

use std::ffi::OsString;
use std::fs;
use std::time::Instant;

use kbo_core::ports::node::{CleanRequest, FactsRequest, FenceReport, FenceRequest, SnapshotReport, Thawed};

use super::*;
use crate::local::freeze::switch::tests::program as switch;
use crate::local::{Freezer, Freezing, Frozen, LocalNode, Scripted, SwitchProgram};

/// Long enough that no switch triggers in these tests.
const NEVER: Duration = Duration::from_secs(3600);

fn link() -> FenceRequest {
    FenceRequest::Link {
        run: run(),
        datasets: vec![Dataset::Data],
        limit: NEVER,
    }
}

fn lab(container: &Frozen) -> Lab {
    let mut lab = Lab::new();
    lab.limits.freezing = Freezing {
        roots: container.roots(),
        switch: switch(),
    };
    lab
}

/// A node without an agent around it.
fn local(lab: &Lab, roots: Vec<PathBuf>, switch: SwitchProgram) -> LocalNode {
    let node = LocalNode::new(lab.spec(), None).with_engine(lab.engine.clone());
    node.with_freezing(Freezing { roots, switch })
}

async fn freeze(node: &LocalNode) -> Result<FenceReport, NodeError> {
    node.fence(&FenceRequest::Freeze { run: run() }).await
}

async fn thaw(node: &LocalNode) -> Thawed {
    match node.fence(&FenceRequest::Thaw { run: run() }).await {
        Ok(FenceReport::Thawed(thawed)) => thawed,
        other => panic!("a thaw resulted in {other:?}"),
    }
}

async fn keep(node: &LocalNode) -> SnapshotReport {
    match node.fence(&FenceRequest::Keep { run: run() }).await {
        Ok(FenceReport::Kept(report)) => report,
        other => panic!("keeping resulted in {other:?}"),
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn a_client_that_vanishes_leaves_a_container_that_runs() {
    for container in Frozen::each("vanished") {
        let lab = lab(&container);
        let node = lab.node();
        node.fence(&link()).await.unwrap();
        let frozen = node.fence(&FenceRequest::Freeze { run: run() }).await;
        assert_eq!(frozen, Ok(FenceReport::Frozen));
        assert!(container.stands());
        drop(node);
        lab.agents_ended().await;
        assert!(container.runs());
        assert!(!exists(&lab.work()), "its work folder still exists");
    }
}

#[tokio::test]
async fn what_a_dead_agent_and_its_switch_have_left_frozen_is_told_and_thawed_by_a_clean_up() {
    for container in Frozen::each("dead") {
        let lab = lab(&container);
        let local = || local(&lab, container.roots(), switch());
        let dead = local();
        dead.fence(&link()).await.unwrap();
        drop(dead);
        let freezer = Freezer::find(&container.roots(), container.id()).unwrap();
        freezer.freeze(Instant::now() + NEVER).unwrap();

        let facts = local().facts(&FactsRequest { datasets: vec![] }).await.unwrap();
        assert_eq!((facts.frozen_by, facts.freezer), (Some(run()), Some(Ok(()))));
        let others = CleanRequest::Orphans { keep: vec![run()] };
        local().clean(&others).await.unwrap();
        assert!(container.stands());
        // Somebody else has paused the container since, so kbo must not thaw it.
        lab.engine.meddle(ContainerState::Paused);
        assert_eq!(
            local()
                .facts(&FactsRequest { datasets: vec![] })
                .await
                .unwrap()
                .frozen_by,
            None
        );
        lab.engine.meddle(ContainerState::Running);
        local().clean(&CleanRequest::Run(run())).await.unwrap();
        assert!(container.runs());
    }
}

#[tokio::test]
async fn what_a_dead_agent_and_its_switch_have_left_frozen_is_thawed_by_the_next_step_of_the_run() {
    for container in Frozen::each("next") {
        let lab = lab(&container);
        let local = || local(&lab, container.roots(), switch());
        for request in [FenceRequest::Thaw { run: run() }, link()] {
            local().fence(&link()).await.unwrap();
            let freezer = Freezer::find(&container.roots(), container.id()).unwrap();
            freezer.freeze(Instant::now() + NEVER).unwrap();
            local().fence(&request).await.unwrap();
            let runs = container.runs();
            freezer.thaw();
            assert!(runs, "{request:?}");
        }
    }
}

#[tokio::test]
async fn what_somebody_else_freezes_after_the_thaw_is_not_thawed_by_the_clean_up() {
    for container in Frozen::each("foreign") {
        let lab = lab(&container);
        let node = local(&lab, container.roots(), switch());
        node.fence(&link()).await.unwrap();
        freeze(&node).await.unwrap();
        assert!(thaw(&node).await.held);
        let freezer = Freezer::find(&container.roots(), container.id()).unwrap();
        freezer.freeze(Instant::now() + NEVER).unwrap();
        node.clean(&CleanRequest::Run(run())).await.unwrap();
        let stands = container.stands();
        freezer.thaw();
        assert!(stands);
    }
}

#[tokio::test]
async fn a_container_that_does_not_have_the_holder_of_kafkas_lock_is_not_frozen() {
    for container in Frozen::each("sidecar") {
        let lab = lab(&container);
        let node = local(&lab, container.roots(), switch());
        let mut kafka = lab.lock_holder().await;
        let linked = node.fence(&link()).await;
        // That closes its input.
        kafka.wait().unwrap();
        let refused = linked.unwrap_err().to_string();
        assert!(refused.contains("is not in the container"), "{refused}");
    }
}

#[tokio::test]
async fn a_kafka_that_ends_between_the_links_and_the_freeze_counts_as_down() {
    type End = fn(&Scripted);
    let ends: [End; 2] = [
        |container| container.says("populated 0\nfrozen 0\n"),
        |container| fs::remove_dir_all(container.dir()).unwrap(),
    ];
    for end in ends {
        let (lab, container) = (Lab::new(), Scripted::new());
        let node = local(&lab, container.roots(), switch());
        node.fence(&link()).await.unwrap();
        // The last that it did.
        fs::write(lab.data().join("t-0/00000000000000000000.log"), "").unwrap();
        end(&container);
        lab.engine.meddle(ContainerState::Stopped);
        assert_eq!(freeze(&node).await, Ok(FenceReport::Frozen));
        let down = Thawed {
            held: true,
            frozen: None,
        };
        assert_eq!(thaw(&node).await, down);
        keep(&node).await;
    }
}

#[tokio::test]
async fn a_kafka_that_ends_while_its_files_are_linked_counts_as_down() {
    let (lab, container) = (Lab::new(), Scripted::new());
    let node = local(&lab, container.roots(), switch());
    fs::remove_dir_all(container.dir()).unwrap();
    let engine_notices = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        lab.engine.meddle(ContainerState::Stopped);
    };
    let request = link();
    let (linked, ()) = tokio::join!(node.fence(&request), engine_notices);
    assert_eq!(linked, Ok(FenceReport::Linked));
    assert_eq!(freeze(&node).await, Ok(FenceReport::Frozen));
    assert_eq!(thaw(&node).await.frozen, None);
    keep(&node).await;
}

#[tokio::test]
async fn a_kafka_of_which_it_is_not_certain_that_it_is_down_is_to_be_frozen_again() {
    let (lab, container) = (Lab::new(), Scripted::new());
    let node = local(&lab, container.roots(), switch());
    node.fence(&link()).await.unwrap();
    container.says("populated 0\nfrozen 0\n");
    // The engine has not noticed yet.
    let unsure = freeze(&node).await.unwrap_err();
    assert_eq!(unsure.kind, NodeErrorKind::TimedOut, "{unsure:?}");
    assert!(unsure.message.contains("has just ended"), "{unsure:?}");

    node.fence(&link()).await.unwrap();
    lab.engine.meddle(ContainerState::Stopped);
    freeze(&node).await.unwrap();
    lab.engine.meddle(ContainerState::Running);
    assert!(!thaw(&node).await.held, "it was started before all others were frozen");
}

/// A switch that freezes nothing, and says of the thaw whether it held until then.
fn switch_that_says(held: bool) -> SwitchProgram {
    let script = format!(
        r#"read -r order; echo '"Armed"' >&0; head -c 1 >/dev/null; echo '"Frozen"' >&0; head -c 1 >/dev/null
           echo '{{"Thawed":{{"held":{held},"frozen":null}}}}' >&0"#
    );
    SwitchProgram {
        program: PathBuf::from("/bin/sh"),
        arguments: vec![OsString::from("-c"), OsString::from(script)],
    }
}

#[tokio::test]
async fn a_take_that_fails_after_the_switch_has_fired_was_only_late() {
    for (held, kind) in [(true, NodeErrorKind::State), (false, NodeErrorKind::TimedOut)] {
        let (lab, container) = (Lab::new(), Scripted::new());
        let node = local(&lab, container.roots(), switch_that_says(held));
        node.fence(&link()).await.unwrap();
        fs::create_dir(lab.data().join("strange")).unwrap();
        let failed = freeze(&node).await.unwrap_err();
        assert_eq!(failed.kind, kind, "{failed:?}");
    }
}

#[tokio::test]
async fn the_segments_of_a_broker_that_has_died_are_linked() {
    let lab = Lab::with_state(ContainerState::Stopped);
    fs::remove_file(lab.data().join(".kafka_cleanshutdown")).unwrap();
    let mut batch = [0; 61];
    (batch[11], batch[16]) = (49, 2);
    for base in [0, 7] {
        fs::write(lab.data().join(format!("t-0/{base:020}.log")), batch).unwrap();
    }
    // What lies above the high watermark would be copied.
    fs::write(lab.data().join("replication-offset-checkpoint"), "0\n1\nt 0 14\n").unwrap();
    let node = local(&lab, vec![], switch());
    node.fence(&link()).await.unwrap();
    freeze(&node).await.unwrap();
    assert!(thaw(&node).await.held);
    let report = keep(&node).await;
    assert_eq!((report.linked_files, report.linked_bytes), (2, 122), "{report:?}");
}
