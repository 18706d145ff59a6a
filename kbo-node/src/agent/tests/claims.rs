//! Runs that claim a node, and what each of them may do there.

use kbo_core::ports::node::{
    ArchiveRequest, Claim, CleanRequest, ContainerState, FactsRequest, NodeErrorKind, Owner, SnapshotRequest,
    StopRequest,
};

use super::leases::{live_config, nothing_left, snapshot, stage_config, swap};
use super::*;

/// The claim of the default run, by a kbo with this store.
pub(super) fn claim(store: &str, undoing: bool) -> Claim {
    Claim {
        run: Some(run()),
        owner: owner(store),
        known: vec![],
        undoing,
        grace: std::time::Duration::ZERO,
        leaves_dead: false,
        returns_data: false,
        running_voters: 0,
    }
}

fn owner(store: &str) -> Owner {
    Owner {
        store: store.to_owned(),
        cluster: "prod".to_owned(),
        host: "centre".to_owned(),
        user: "eve".to_owned(),
        pid: 4711,
        since: "2026-11-22T03:00:00Z".parse().unwrap(),
        purpose: "restore of 20261121T030000Z".to_owned(),
    }
}

/// The claim of another run, by a kbo with this store.
pub(super) fn another(store: &str) -> Claim {
    Claim {
        run: Some("20261122T040000Z".parse().unwrap()),
        ..claim(store, false)
    }
}

/// Swaps restored configuration in while the container is running.
pub(super) async fn on_trial(lab: &Lab, node: &RemoteNode<TaskCarrier>, grace_ms: u64) {
    node.claim(&claim("here", false)).await.unwrap();
    stage_config(lab, node, "live").await;
    node.stop(&lab.stop(grace_ms)).await.unwrap();
    node.swap(&swap()).await.unwrap();
    node.start().await.unwrap();
}

/// Interrupts the connection, like a network reset.
pub(super) async fn cut_off(node: &RemoteNode<TaskCarrier>) {
    tokio::select! {
        biased;
        _ = node.prove_clean() => panic!("the connection should have been lost"),
        () = std::future::ready(()) => {}
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn a_client_that_comes_again_with_a_mere_question_keeps_its_lease() {
    let lab = Lab::new();
    let node = lab.node();
    on_trial(&lab, &node, 400).await;
    cut_off(&node).await;
    assert_eq!(node.state().await.unwrap(), ContainerState::Running);
    // The agent that was cut off has lost the lease: it ends, and nothing happens.
    lab.first_ended().await;
    assert_ne!(live_config(&lab), "live");
    assert_eq!(node.holds(&run()).await.unwrap().swapped, [Dataset::Config]);
    node.agree(&run()).await.unwrap();
    node.end_lease(&run()).await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
async fn a_run_has_its_node_from_its_claim_on_also_where_it_leaves_nothing_to_undo() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("here", false)).await.unwrap();
    assert_kind(lab.node().claim(&another("there")).await, NodeErrorKind::Taken);
    let for_good = StopRequest {
        lease: None,
        ..lab.stop(50)
    };
    node.stop(&for_good).await.unwrap();
    assert_kind(lab.node().claim(&another("there")).await, NodeErrorKind::Taken);
    node.release().await.unwrap();
    lab.agents_ended().await;
    nothing_left(&lab);
    lab.node().claim(&another("there")).await.unwrap();
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
}

#[tokio::test]
async fn a_run_whose_lease_fired_can_do_nothing_more_until_it_is_undone() {
    let lab = Lab::new();
    let node = lab.node();
    on_trial(&lab, &node, 50).await;
    cut_off(&node).await;
    lab.agents_ended().await;
    assert_eq!(live_config(&lab), "live");
    let calls = lab.engine.calls();
    for _ in 0..2 {
        assert_kind(node.state().await, NodeErrorKind::LeaseLost);
        assert_kind(node.start().await, NodeErrorKind::LeaseLost);
        assert_kind(node.stop(&lab.stop(50)).await, NodeErrorKind::LeaseLost);
        assert_kind(node.swap(&swap()).await, NodeErrorKind::LeaseLost);
        assert_kind(node.holds(&run()).await, NodeErrorKind::LeaseLost);
        let error = assert_kind(node.agree(&run()).await, NodeErrorKind::LeaseLost);
        assert!(
            error.message.contains("b1 is no longer held for run 20261122T030000Z"),
            "{error}"
        );
        assert_kind(node.clean(&CleanRequest::Run(run())).await, NodeErrorKind::LeaseLost);
    }
    assert_eq!(lab.engine.calls(), calls, "nothing was touched");
    node.claim(&claim("here", true)).await.unwrap();
    node.swap_back(&swap()).await.unwrap();
    node.start().await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.agents_ended().await;
    nothing_left(&lab);
}

#[tokio::test]
async fn a_node_that_agreed_swaps_nothing_back_alone_and_waits_for_who_knows() {
    let lab = Lab::new();
    let node = lab.node();
    on_trial(&lab, &node, 50).await;
    node.agree(&run()).await.unwrap();
    drop(node);
    lab.agents_ended().await;
    assert_ne!(live_config(&lab), "live");
    assert!(exists(&lab.work()), "the lease stays");
    // The recovery of an unfinished run revokes the agreement. If the recovery dies, the node undoes its part alone.
    let second = lab.node();
    second.claim(&claim("here", true)).await.unwrap();
    drop(second);
    lab.agents_ended().await;
    assert_eq!(live_config(&lab), "live");
    assert_eq!(lab.engine.state(), ContainerState::Running);
    nothing_left(&lab);
}

#[tokio::test]
async fn a_living_run_of_another_store_keeps_its_node_and_is_named() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("theirs", false)).await.unwrap();
    node.stop(&lab.stop(300)).await.unwrap();
    snapshot(&node).await;
    let second = lab.node();
    let request = FactsRequest {
        datasets: vec![Dataset::Config],
    };
    let leases = second.facts(&request).await.unwrap().leases;
    assert_eq!(leases.len(), 1);
    assert!(leases[0].is_alive && leases[0].window_open);
    assert_eq!(leases[0].owner, Some(owner("theirs")));
    for _ in 0..2 {
        let error = assert_kind(second.claim(&another("ours")).await, NodeErrorKind::Taken);
        for part in [
            "restore of 20261121T030000Z",
            "eve@centre",
            "pid 4711",
            "2026-11-22T03:00:00Z",
        ] {
            assert!(error.message.contains(part), "{part}: {error}");
        }
    }
    assert_kind(second.start().await, NodeErrorKind::Taken);
    let other = another("ours").run.unwrap();
    let stop = StopRequest {
        run: other.clone(),
        ..lab.stop(50)
    };
    assert_kind(second.stop(&stop).await, NodeErrorKind::Taken);
    assert_kind(second.clean(&CleanRequest::Run(other)).await, NodeErrorKind::Taken);
    second.clean(&CleanRequest::Orphans { keep: vec![] }).await.unwrap();
    assert!(exists(&lab.work().join(run().as_str())), "its snapshot is not swept");
    second.release().await.unwrap();
    node.start().await.unwrap();
    // Its snapshot is being archived, so the node is still taken.
    assert_kind(lab.node().claim(&another("ours")).await, NodeErrorKind::Taken);
    // But a run with the same store may use it.
    let third = lab.node();
    third.claim(&another("theirs")).await.unwrap();
    third.release().await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.node().claim(&another("ours")).await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
async fn a_backup_of_configuration_beside_archives_of_its_own_store_takes_and_sweeps_nothing_of_theirs() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("ours", false)).await.unwrap();
    node.stop(&lab.stop(300)).await.unwrap();
    snapshot(&node).await;
    node.start().await.unwrap();
    let (second, other) = (lab.node(), another("ours").run.unwrap());
    second.claim(&another("ours")).await.unwrap();
    let keep = vec![run(), other.clone()];
    second.clean(&CleanRequest::Orphans { keep }).await.unwrap();
    let request = SnapshotRequest {
        run: other.clone(),
        datasets: vec![Dataset::Config],
    };
    second.snapshot(&request).await.unwrap();
    second.clean(&CleanRequest::Run(other)).await.unwrap();
    second.release().await.unwrap();
    for dataset in [Dataset::Config, Dataset::Data] {
        let request = ArchiveRequest {
            run: run(),
            dataset,
            level: 1,
            threads: 1,
            mounted_files: vec![],
            is_salvage: false,
        };
        node.archive(&request, &mut Taken::default()).await.unwrap();
    }
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
async fn what_an_agent_that_died_had_to_undo_is_undone_once_by_whoever_comes_first() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("theirs", false)).await.unwrap();
    stage_config(&lab, &node, "live").await;
    node.stop(&lab.stop(50)).await.unwrap();
    node.swap(&swap()).await.unwrap();
    // Simulates a power failure of the node.
    lab.kill_agents().await;
    drop(node);
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    let second = lab.node();
    let report = second.claim(&another("ours")).await.unwrap();
    assert_eq!(report.undone.len(), 1, "{report:?}");
    assert_eq!(report.undone[0].run, run());
    assert_eq!(report.undone[0].owner, Some(owner("theirs")));
    assert_eq!(report.undone[0].error, None);
    assert_eq!(live_config(&lab), "live");
    assert_eq!(lab.engine.calls(), ["stop 360", "start"]);
    assert_eq!(second.claim(&another("ours")).await.unwrap().undone, []);
    second.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
async fn what_a_dead_run_has_left_is_only_told_to_who_asks_for_no_more() {
    let lab = Lab::new();
    let node = lab.node();
    on_trial(&lab, &node, 50).await;
    lab.kill_agents().await;
    drop(node);
    let (second, calls) = (lab.node(), lab.engine.calls());
    let asks = Claim {
        leaves_dead: true,
        ..another("ours")
    };
    for _ in 0..2 {
        let told = second.claim(&asks).await.unwrap().undone;
        assert_eq!((told.len(), &told[0].run), (1, &run()));
        assert!(told[0].on_trial && told[0].error.is_some(), "{told:?}");
        assert_ne!(live_config(&lab), "live");
        assert_eq!(lab.engine.calls(), calls);
    }
    let undone = second.claim(&another("ours")).await.unwrap().undone;
    assert!(!undone[0].on_trial && undone[0].error.is_none(), "{undone:?}");
    assert_eq!(live_config(&lab), "live");
    second.release().await.unwrap();
    lab.agents_ended().await;
    assert_eq!(lab.engine.state(), ContainerState::Running);
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "waits for real grace periods")]
async fn an_agent_that_has_failed_to_undo_a_dead_run_tells_each_recovery_why() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("theirs", false)).await.unwrap();
    node.stop(&lab.stop(50)).await.unwrap();
    lab.kill_agents().await;
    drop(node);
    lab.engine.fail_starts(u32::MAX);
    let second = lab.node();
    let recovers = Claim {
        run: None,
        ..another("ours")
    };
    let failed = second.claim(&recovers).await.unwrap().undone;
    assert!(matches!(&failed[..], [left] if left.error.is_some()), "{failed:?}");
    let calls = lab.engine.calls();
    assert_eq!(second.claim(&recovers).await.unwrap().undone, failed);
    assert_eq!(lab.engine.calls(), calls);
}

#[tokio::test]
async fn what_a_run_with_a_journal_has_left_is_left_to_its_journal() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("here", false)).await.unwrap();
    node.stop(&lab.stop(50)).await.unwrap();
    lab.kill_agents().await;
    drop(node);
    let second = lab.node();
    let known = Claim {
        known: vec![run()],
        ..another("here")
    };
    assert_eq!(second.claim(&known).await.unwrap().undone, []);
    assert_eq!(lab.engine.state(), ContainerState::Stopped);
    // If this client disappears, its agent has to undo the run.
    drop(second);
    lab.end_in(ContainerState::Running).await;
}

#[tokio::test]
async fn of_two_centres_that_lay_claim_at_the_same_moment_one_has_the_node() {
    let lab = Lab::new();
    for _ in 0..20 {
        let (ours, theirs) = (lab.node(), lab.node());
        let (our_claim, their_claim) = (claim("ours", false), another("theirs"));
        let claimed = tokio::join!(ours.claim(&our_claim), theirs.claim(&their_claim));
        let (winner, loser) = match claimed {
            (Ok(_), Err(error)) => (&ours, error),
            (Err(error), Ok(_)) => (&theirs, error),
            both => panic!("{both:?}"),
        };
        assert_eq!(loser.kind, NodeErrorKind::Taken, "{loser}");
        winner.release().await.unwrap();
        drop((ours, theirs));
        lab.agents_ended().await;
        nothing_left(&lab);
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn a_connection_that_breaks_while_nothing_is_asked_costs_no_lease() {
    let mut lab = Lab::new();
    lab.tend = Duration::from_millis(50);
    let node = lab.node();
    on_trial(&lab, &node, 600).await;
    cut_off(&node).await;
    lab.first_ended().await;
    assert_ne!(live_config(&lab), "live", "it has undone its run all the same");
    assert_eq!(node.holds(&run()).await.unwrap().swapped, [Dataset::Config]);
    node.agree(&run()).await.unwrap();
    node.end_lease(&run()).await.unwrap();
    node.clean(&CleanRequest::Run(run())).await.unwrap();
    node.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
async fn a_machine_without_any_directory_yet_loses_no_lease_to_a_broken_connection() {
    let lab = Lab::with_state(ContainerState::Stopped);
    for parent in ["node", "etc"] {
        std::fs::remove_dir_all(lab.dir.path().join(parent)).unwrap();
    }
    let node = lab.node();
    node.claim(&claim("here", false)).await.unwrap();
    cut_off(&node).await;
    assert_eq!(node.state().await.unwrap(), ContainerState::Stopped);
}

#[tokio::test]
async fn what_ends_a_lease_is_asked_again_though_its_answer_was_lost() {
    let lab = Lab::new();
    let node = lab.node();
    node.claim(&claim("here", false)).await.unwrap();
    node.stop(&lab.stop(1500)).await.unwrap();
    snapshot(&node).await;
    node.start().await.unwrap();
    let folder = lab.work().join(run().as_str());
    assert!(exists(&folder));
    let request = CleanRequest::Run(run());
    let carried_out = async {
        while exists(&folder) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = carried_out => {}
        answer = node.clean(&request) => panic!("its answer should have been lost: {answer:?}"),
    }
    node.clean(&request).await.unwrap();
    node.release().await.unwrap();
    lab.agents_ended().await;
    nothing_left(&lab);
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
async fn a_node_that_has_refused_its_run_is_left_alone_until_the_next_claim() {
    let mut lab = Lab::new();
    lab.tend = Duration::from_millis(400);
    let carrier = lab.carrier();
    let (opened, network) = (carrier.opened.clone(), carrier.network.clone());
    let node = lab.remote(carrier);
    on_trial(&lab, &node, 50).await;
    // A new connection within the grace period would keep the lease.
    let down = network.lock().await;
    cut_off(&node).await;
    lab.agents_ended().await;
    drop(down);
    tokio::time::sleep(Duration::from_millis(900)).await;
    let tries = opened.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_millis(900)).await;
    assert_eq!(opened.load(Ordering::SeqCst), tries);
    assert_kind(node.state().await, NodeErrorKind::LeaseLost);
    node.claim(&claim("here", true)).await.unwrap();
    node.release().await.unwrap();
}

#[tokio::test]
async fn a_node_that_was_claimed_alone_is_given_back_over_a_new_connection_too() {
    let lab = Lab::new();
    let node = lab.node();
    let mine = Claim {
        grace: Duration::from_secs(30),
        ..claim("here", false)
    };
    node.claim(&mine).await.unwrap();
    cut_off(&node).await;
    node.release().await.unwrap();
    lab.node().claim(&another("there")).await.unwrap();
}

#[tokio::test]
async fn a_node_is_known_by_its_container_and_log_dir_whatever_kbo_toml_calls_it() {
    let lab = Lab::new();
    let called = |name: &str, dirs: &[&str]| {
        let mut spec = lab.spec();
        let data = spec.dirs.pop().unwrap();
        for dir in dirs {
            let path = lab.dir.path().join(dir);
            std::fs::create_dir_all(&path).unwrap();
            let label = path.display().to_string();
            spec.dirs.push(DirSpec {
                label,
                path,
                ..data.clone()
            });
        }
        spec.node = name.parse().unwrap();
        RemoteNode::new(spec, lab.carrier())
    };
    let node = called("b1", &["node/data", "disk/data"]);
    node.claim(&claim("here", false)).await.unwrap();
    node.stop(&lab.stop(60_000)).await.unwrap();
    let reordered = ["disk/data", "node/data"];
    for same in [called("kafka", &["node/data"]), called("b1", &reordered)] {
        assert_kind(same.claim(&another("there")).await, NodeErrorKind::Taken);
    }
    let neighbour = called("b2", &["node/other"]);
    neighbour.claim(&another("there")).await.unwrap();
    neighbour.release().await.unwrap();

    lab.kill_agents().await;
    let heir = called("kafka", &reordered);
    assert_eq!(heir.claim(&another("there")).await.unwrap().undone.len(), 1);
    heir.release().await.unwrap();
    lab.end_with(&["stop 360", "start"]).await;
}

#[tokio::test]
async fn a_connection_that_breaks_in_a_swap_is_not_blamed_on_the_grace_period() {
    let lab = Lab::new();
    let node = lab.node();
    on_trial(&lab, &node, 60_000).await;
    // An agent's lease has this name while it swaps. The test holds the lock in its place.
    let files = std::fs::read_dir(lab.work()).unwrap();
    let lease = files
        .map(|entry| entry.unwrap().path())
        .find(|path| path.is_file())
        .unwrap();
    let seized = lease.with_extension("undoing");
    std::fs::copy(&lease, &seized).unwrap();
    std::fs::remove_file(&lease).unwrap();
    let holder = std::fs::File::open(&seized).unwrap();
    holder.lock().unwrap();
    cut_off(&node).await;
    let error = assert_kind(node.state().await, NodeErrorKind::LeaseLost);
    assert!(error.message.contains("its connection broke"), "{error}");
}

#[tokio::test]
async fn a_container_that_starts_while_its_configuration_is_swapped_has_to_stop_again() {
    let lab = Lab::with_state(ContainerState::Stopped);
    let node = lab.node();
    stage_config(&lab, &node, "live").await;
    for is_back in [false, true] {
        let swapped = async || match is_back {
            false => node.swap(&swap()).await,
            true => node.swap_back(&swap()).await,
        };
        lab.engine.start_after_the_next_look();
        assert_kind(swapped().await, NodeErrorKind::State);
        assert_eq!(live_config(&lab) == "live", is_back);
        lab.engine.meddle(ContainerState::Stopped);
        swapped().await.unwrap();
        assert_eq!(live_config(&lab) == "live", is_back);
    }
}
