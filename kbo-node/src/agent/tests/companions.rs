//! A companion on its host.

use std::fs;
use std::os::unix::fs::symlink;

use kbo_core::inventory::{Companion, Readiness};
use kbo_core::ports::node::{
    Cause, CleanRequest, FactsRequest, FenceReport, FenceRequest, NodeFacts, Probe, ProbeRequest, SwapRequest,
};
use kbo_transport::carriers::docker::inside::LEASES;
use serde_json::json;

use super::*;
use crate::data::{stage, swap};
use crate::local::{ContainerEngine, Frozen, LocalNode};

pub(super) fn companion(data: &[PathBuf]) -> Companion {
    let mut companion = Companion::new("db".parse().unwrap(), "b1");
    companion.data = data.iter().map(|dir| dir.display().to_string()).collect();
    companion
}

fn remote(lab: &Lab, companion: &Companion) -> RemoteNode<TaskCarrier> {
    RemoteNode::new(NodeSpec::of_companion(companion), lab.carrier())
}

async fn facts(lab: &Lab, data: &[PathBuf]) -> NodeFacts {
    let datasets = vec![Dataset::Data];
    remote(lab, &companion(data))
        .facts(&FactsRequest { datasets })
        .await
        .unwrap()
}

/// A stopped companion with empty directories staged.
fn staged(lab: &Lab, data: &[PathBuf]) -> (LocalNode, SwapRequest) {
    lab.engine.meddle(ContainerState::Stopped);
    let spec = NodeSpec::of_companion(&companion(data));
    stage::fresh(&run(), &spec.dirs, (0, 0)).unwrap();
    stage::seal(&run(), &spec.dirs).unwrap();
    let request = SwapRequest {
        run: run(),
        datasets: vec![Dataset::Data],
        previous_of: None,
        streams: vec![],
    };
    (LocalNode::new(spec, None).with_engine(lab.engine.clone()), request)
}

#[tokio::test]
async fn a_companion_is_ready_by_its_command_or_else_its_health_check() {
    let lab = Lab::new();
    let probe = async |ready: Readiness| {
        let mut companion = companion(&[]);
        companion.ready = ready;
        remote(&lab, &companion).probe(&ProbeRequest::default()).await.unwrap()
    };
    assert_eq!(probe(Readiness::Health).await, Probe::Running);
    let script = format!("echo loading password=hunter2; test -e {}/up", lab.data().display());
    lab.engine.meddle(ContainerState::Missing);
    lab.engine
        .create("b1", &json!({ "Healthcheck": { "Test": ["CMD-SHELL", script] } }))
        .await
        .unwrap();
    let command = Readiness::Command(vec!["true".to_owned()]);
    assert!(matches!(probe(command.clone()).await, Probe::NotYet(why) if why.contains("stopped")));
    lab.engine.meddle(ContainerState::Running);
    assert_eq!(probe(command).await, Probe::Ready);
    assert!(
        matches!(probe(Readiness::Health).await, Probe::NotYet(why) if why.contains("loading") && !why.contains("hunter2"))
    );
    fs::write(lab.data().join("up"), "").unwrap();
    assert_eq!(probe(Readiness::Health).await, Probe::Ready);
}

#[tokio::test]
async fn a_companion_without_directories_has_a_lease_that_others_see() {
    let (lab, container) = (Lab::new(), format!("app-{}", std::process::id()));
    let [node, other] = ["app", "renamed"].map(|name| remote(&lab, &Companion::new(name.parse().unwrap(), &container)));
    node.stop(&lab.stop(60_000)).await.unwrap();
    let folder = Path::new(LEASES).join(format!(".kbo-id-of-{container}"));
    let seen = other.facts(&FactsRequest { datasets: vec![] }).await.unwrap();
    assert_eq!((seen.leases.len(), exists(&folder)), (1, true));
    node.start().await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    assert!(!exists(&folder));
}

#[tokio::test]
async fn a_directory_that_is_not_all_that_the_companion_sees_is_refused() {
    for (destination, link) in [
        ("/pg/inner", "/run/absent.sock"),
        ("/space", "/space"),
        ("/space", "../../space"),
    ] {
        let lab = Lab::new();
        let error = async |data: &[PathBuf]| facts(&lab, data).await.dirs.remove(0).error.unwrap_or_default();
        assert!(error(&[lab.data()]).await.contains("in no volume"));
        symlink(link, lab.data().join("t-0/link")).unwrap();
        lab.engine.mount("b1", &lab.data(), "/pg");
        assert_eq!(error(&[lab.data()]).await, "");
        lab.engine.mount("b1", &lab.config(), destination);
        assert!(
            error(&[lab.data()])
                .await
                .contains(&format!("add {}", lab.config().display()))
        );
        assert_eq!(error(&[lab.data(), lab.config()]).await, "");
    }
}

#[tokio::test]
async fn the_facts_of_a_companion_name_other_writers_and_nothing_of_kafka() {
    let lab = Lab::new();
    lab.engine.mount("b1", &lab.data(), "/pg");
    lab.engine.mount("sidecar", &lab.data().join("t-0"), "/wal");
    lab.engine.mount("editor", lab.dir.path(), "/project");
    lab.engine.mount("viewer", &lab.data(), "/view:ro");
    let facts = facts(&lab, &[lab.data()]).await;
    assert_eq!(facts.readers, [(lab.data().display().to_string(), "viewer".to_owned())]);
    assert_eq!(
        facts.sharers,
        [(lab.data().display().to_string(), "sidecar".to_owned())]
    );
    assert_eq!(
        (facts.kafka, facts.topics, facts.log_dirs, facts.dirs[0].has_meta),
        (None, None, vec![], false)
    );
}

#[tokio::test]
async fn a_companion_is_not_started_on_half_of_a_swap() {
    let lab = Lab::new();
    let (node, request) = staged(&lab, &[lab.data(), lab.config()]);
    swap::swap(&run(), &node.spec().dirs[..1]).unwrap();
    assert_kind(node.start().await, NodeErrorKind::State);
    node.swap_back(&request).await.unwrap();
    node.start().await.unwrap();
}

#[tokio::test]
async fn previous_data_that_a_companion_has_removed_do_not_pass_for_swapped_back() {
    let lab = Lab::new();
    let (node, request) = staged(&lab, &[lab.data()]);
    node.swap(&request).await.unwrap();
    fs::remove_dir_all(lab.work()).unwrap();
    assert_kind(node.swap_back(&request).await, NodeErrorKind::Io);
}

#[tokio::test]
async fn a_companion_is_captured_while_it_is_frozen_also_after_a_late_attempt() {
    for container in Frozen::each("companion") {
        let mut lab = Lab::new();
        lab.limits.freezing = Freezing {
            roots: container.roots(),
            switch: crate::local::freeze::switch::tests::program(),
        };
        let node = remote(&lab, &companion(&[lab.config()]));
        let link = |limit| FenceRequest::Link {
            run: run(),
            datasets: vec![Dataset::Data],
            limit,
        };
        node.fence(&link(Duration::from_micros(1))).await.unwrap();
        assert_kind(
            node.fence(&FenceRequest::Freeze { run: run() }).await,
            NodeErrorKind::TimedOut,
        );
        assert!(container.runs());
        node.fence(&link(Duration::from_secs(3600))).await.unwrap();
        fs::write(lab.config().join("server.properties"), "frozen").unwrap();
        node.fence(&FenceRequest::Freeze { run: run() }).await.unwrap();
        assert!(container.stands());
        node.fence(&FenceRequest::Thaw { run: run() }).await.unwrap();
        lab.fill(100);
        let kept = node.fence(&FenceRequest::Keep { run: run() }).await.unwrap();
        assert!(
            matches!(&kept, FenceReport::Kept(kept) if kept.copied_bytes == 6),
            "{kept:?}"
        );
    }
}

#[tokio::test]
async fn a_cold_snapshot_completes_the_copies_from_before_the_stop() {
    let lab = Lab::new();
    let node = remote(&lab, &companion(&[lab.config()]));
    let link = FenceRequest::Link {
        run: run(),
        datasets: vec![Dataset::Data],
        limit: Duration::ZERO,
    };
    node.fence(&link).await.unwrap();
    let copies = lab
        .dir
        .path()
        .join(format!("etc/.kbo/{}/d-config/snapshot/links", run()));
    let copy = fs::File::open(copies.read_dir().unwrap().next().unwrap().unwrap().path()).unwrap();
    fs::write(lab.config().join("server.properties"), "stopped").unwrap();
    lab.engine.meddle(ContainerState::Stopped);
    node.snapshot(&snapshot_of(&[Dataset::Data])).await.unwrap();
    assert_eq!(std::io::read_to_string(copy).unwrap(), "stopped");
}

#[tokio::test]
async fn changes_that_outlast_the_freeze_are_named_as_the_cause() {
    for container in Frozen::each("overrun") {
        let mut lab = Lab::new();
        lab.limits.freezing = Freezing {
            roots: container.roots(),
            switch: crate::local::freeze::switch::tests::program(),
        };
        let node = remote(&lab, &companion(&[lab.config()]));
        let link = FenceRequest::Link {
            run: run(),
            datasets: vec![Dataset::Data],
            limit: Duration::from_secs(1),
        };
        node.fence(&link).await.unwrap();
        // Even skipping these holes takes a minute.
        for name in 0..100 {
            fs::File::create(lab.config().join(name.to_string()))
                .unwrap()
                .set_len(8 << 40)
                .unwrap();
        }
        let late = node.fence(&FenceRequest::Freeze { run: run() }).await.unwrap_err();
        assert_eq!(late.cause, Some(Cause::TooManyChanges), "{late}");
    }
}

#[tokio::test]
async fn a_start_on_half_of_a_swap_is_remembered_whatever_follows() {
    for (is_started, requests) in [(false, 2), (true, 2), (true, 1), (true, 0)] {
        let lab = Lab::new();
        let (node, request) = staged(&lab, &[lab.data(), lab.config()]);
        let dirs = &node.spec().dirs;
        // As an agent has left it that died. Later versions have to read this note, and the mark below.
        fs::write(
            lab.work().join(format!("{}/d-data/swapping.json", run())),
            r#""start 1""#,
        )
        .unwrap();
        swap::swap(&run(), &dirs[..1]).unwrap();
        if is_started {
            lab.engine.meddle(ContainerState::Running);
            lab.engine.meddle(ContainerState::Stopped);
        }
        for _ in (0..2).filter(|_| requests > 1) {
            assert_eq!(node.swap(&request).await.is_err(), is_started);
        }
        if requests > 0 {
            node.swap_back(&request).await.unwrap();
            node.start().await.unwrap();
            assert!(exists(&lab.data().join("t-0")));
        } else {
            swap::swap_back(&run(), dirs).unwrap();
        }
        node.clean(&CleanRequest::Run(run())).await.unwrap();
        let kept = crate::data::previous_data::list(dirs).unwrap();
        assert_eq!(kept.is_empty(), !is_started, "{requests}");
        for dir in kept {
            assert!(dir.damage.is_some() && exists(&Path::new(&dir.path).join(format!(".kbo-mixed-{}", run()))));
        }
    }
}

#[tokio::test]
async fn an_agent_alone_keeps_all_restored_directories_if_the_companion_has_written_to_one() {
    let lab = Lab::new();
    let data = [lab.data(), lab.config()];
    let node = remote(&lab, &companion(&data));
    node.stop(&lab.stop(1)).await.unwrap();
    let (local, request) = staged(&lab, &data);
    node.swap(&request).await.unwrap();
    node.start().await.unwrap();
    let row = fs::File::create(lab.config().join("row")).unwrap();
    // File times are coarser than this test is long.
    row.set_modified(std::time::SystemTime::now() + Duration::from_secs(1))
        .unwrap();
    drop(node);
    lab.agents_ended().await;
    assert!(lab.engine.state().is_up() && !exists(&lab.config().join("row")));
    let kept = crate::data::previous_data::list(&local.spec().dirs).unwrap();
    let rows = Vec::from_iter(kept.iter().map(|dir| exists(&Path::new(&dir.path).join("row"))));
    assert_eq!(rows, [true, false]);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn an_agent_alone_gives_a_companion_that_ends_without_an_error_one_more_start() {
    let mut lab = Lab::new();
    let undo = &mut lab.limits.times.undo;
    [undo.poll, undo.settle, undo.ready] = [2, 1000, 600_000].map(Duration::from_millis);
    let node = remote(&lab, &companion(&[lab.data()]));
    node.stop(&lab.stop(1)).await.unwrap();
    drop(node);
    for _ in 0..2 {
        until("it is started", || lab.engine.state().is_up()).await;
        // The agent takes it for ready after two rounds, each with a few looks.
        let looks = lab.engine.looks();
        until("the agent has seen it run", || lab.engine.looks() > looks + 12).await;
        lab.engine.meddle(ContainerState::Stopped);
    }
    lab.agents_ended().await;
    assert!(!lab.engine.state().is_up());
}
