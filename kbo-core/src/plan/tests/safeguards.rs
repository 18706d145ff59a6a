//! What a plan does for the records before a start that may harm them.

use serde_json::json;

use super::*;
use crate::container::Body;
use crate::ports::container::Precaution::{self, Backup, Snapshot, SpareSnapshot};
use crate::ports::node::{Storage, UnitFacts};

/// A running node with records, whose start is known to be harmless.
fn harmless() -> NodeFacts {
    let facts = json!({
        "clock": Timestamp::UNIX_EPOCH, "cpus": 1, "kept": {"Ok": []},
        "engine": {"Ok": {"version": "28", "api": "1.50"}},
        "container": {"Ok": {
            "id": "a", "image": "kafka", "state": "running", "restart_policy": "no", "definition": {}, "mounts": [],
        }},
        "dirs": [{
            "dataset": "data", "path": "/data", "presence": "filled", "is_mount_point": true, "has_records": true,
            "files": 1, "bytes": 1, "copied_bytes": 0, "device": 1, "free": 1, "size": 2,
            "link": "works", "unknown_dirs": [], "unsupported": [], "orphans": [],
        }],
        "log_dirs": [{"path": "/data", "lock": "held", "meta": {}}],
    });
    serde_json::from_value(facts).unwrap()
}

fn doubted() -> NodeFacts {
    let doubt = json!({"suspicion": "program", "place": "/init"});
    let risk = json!({"doubt": doubt, "has_survivors": false, "is_exposed": false});
    NodeFacts {
        start_risk: serde_json::from_value(risk).unwrap(),
        ..harmless()
    }
}

/// Its start can reach a snapshot too.
fn exposed() -> NodeFacts {
    let mut facts = doubted();
    facts.start_risk.as_mut().unwrap().is_exposed = true;
    facts
}

fn survived(mut facts: NodeFacts) -> NodeFacts {
    facts.start_risk.as_mut().unwrap().has_survivors = true;
    facts
}

fn down(mut facts: NodeFacts) -> NodeFacts {
    facts.container.as_mut().unwrap().as_mut().unwrap().state = ContainerState::Stopped;
    facts
}

fn restart(prior: &Prior) -> Plan {
    Plan::power(run(), Operation::Restart, &[], &pair(), prior)
}

fn start_all(prior: &Prior) -> Plan {
    Plan::power(run(), Operation::Start, &[], &pair(), prior)
}

fn backup(prior: &Prior) -> Plan {
    let id = BackupId::at(Timestamp::UNIX_EPOCH);
    Plan::backup(run(), id, BackupKind::Cluster, &pair(), prior)
}

fn recreation(prior: &Prior) -> Plan {
    Plan {
        containers: BTreeMap::from([(name("x1"), Body(json!({})).into())]),
        ..Plan::create(run(), |_| Some(Creation::Replacement), |_| true, &pair(), prior)
    }
}

/// The plan for these facts of `x1` and `b2`.
fn guarded_if(is_trusted: bool, planner: impl Fn(&Prior) -> Plan, [x1, b2]: [NodeFacts; 2]) -> Plan {
    let facts = BTreeMap::from([(name("x1"), x1), (name("b2"), b2)]);
    let mut plan = planner(&prior_of(&facts));
    let nodes = Vec::from_iter(facts.iter().map(|(name, facts)| (name, Some(facts))));
    plan.guard(&nodes, is_trusted);
    plan
}

fn guarded(planner: impl Fn(&Prior) -> Plan, facts: [NodeFacts; 2]) -> Plan {
    guarded_if(false, planner, facts)
}

/// What `x1` and `b2` get before they start, and when the records go to the store.
type Care = ([Option<Precaution>; 2], Option<Saving>);

const NO_CARE: Care = ([None, None], None);
const SNAPSHOTS: Care = ([Some(Snapshot), Some(SpareSnapshot)], None);
const SPARE_SNAPSHOTS: Care = ([Some(SpareSnapshot), Some(SpareSnapshot)], None);
const BACKUP_IN_WINDOW: Care = ([Some(Backup), None], Some(Saving::InWindow));

fn care(plan: &Plan) -> Care {
    let precautions = ["x1", "b2"].map(|node| plan.safeguard.precaution(&name(node)));
    (precautions, plan.safeguard.saving)
}

#[test]
fn one_doubted_start_gets_snapshots_of_all_nodes_that_start() {
    assert_eq!(care(&guarded(restart, [harmless(), harmless()])), NO_CARE);
    assert_eq!(care(&guarded(restart, [doubted(), harmless()])), SNAPSHOTS);
    assert_eq!(care(&guarded(start_all, [doubted(), harmless()].map(down))), SNAPSHOTS);
    assert_eq!(
        care(&guarded(restart, [doubted(), down(harmless())])),
        ([Some(Snapshot), None], None)
    );
}

#[test]
fn a_doubt_that_has_ended_is_worth_snapshots_only_if_the_run_stops_the_node() {
    let proven = [survived(doubted()), harmless()];
    assert_eq!(care(&guarded(restart, proven.clone())), SPARE_SNAPSHOTS);
    assert_eq!(care(&guarded(start_all, proven.map(down))), NO_CARE);
    assert_eq!(care(&guarded(restart, [survived(exposed()), harmless()])), NO_CARE);
    assert_eq!(
        care(&guarded_if(true, restart, [doubted(), harmless()])),
        SPARE_SNAPSHOTS
    );
}

#[test]
fn records_that_no_snapshot_would_keep_go_to_the_store_before_the_start() {
    let plan = guarded(restart, [exposed(), harmless()]);
    assert_eq!(care(&plan), BACKUP_IN_WINDOW);
    assert!(plan.to_string().contains("save the records in a backup"), "{plan}");
    assert!(!plan.saves_ahead());

    let mut without_volume = [doubted(), harmless()];
    without_volume[0].log_dirs[0].storage = Storage::Layer;
    assert_eq!(
        care(&guarded(restart, without_volume.clone())),
        ([Some(Backup), Some(SpareSnapshot)], Some(Saving::InWindow))
    );
    assert_eq!(care(&guarded(backup, without_volume)), SNAPSHOTS);
}

#[test]
fn a_run_that_never_has_all_nodes_down_makes_its_backup_beforehand() {
    let of_one = |prior: &Prior| Plan::power(run(), Operation::Restart, &[name("x1")], &pair(), prior);
    let mut plan = guarded(of_one, [doubted(), harmless()]);
    assert_eq!(care(&plan), ([Some(Snapshot), None], Some(Saving::Ahead)));
    plan.safeguard.backup = Some(BackupId::at(Timestamp::UNIX_EPOCH));
    assert_eq!(care(&plan).0, [Some(SpareSnapshot), None]);

    let rolling = |prior: &Prior| Plan::rolling(run(), &[], &pair(), prior);
    assert!(guarded(rolling, [exposed(), harmless()]).saves_ahead());
    assert!(!guarded(rolling, [harmless(), harmless()]).saves_ahead());
}

#[test]
fn the_backup_beforehand_may_stop_only_a_node_that_is_alone() {
    let rolling = |prior: &Prior| Plan::rolling(run(), &[], &pair(), prior);
    assert!(!guarded(rolling, [exposed(), harmless()]).safeguard.may_stop_all);

    let mut alone = Plan::rolling(run(), &[], &kafka(), &all(ContainerState::Running));
    alone.guard(&[(&name("x1"), Some(&exposed()))], false);
    assert!(alone.safeguard.may_stop_all);
}

#[test]
fn a_restore_saves_what_it_replaces_unless_it_has_seen_that_there_are_no_records() {
    let restoring = |prior: &Prior| restore(&pair(), prior);
    let mut facts = [exposed(), harmless()];
    assert_eq!(care(&guarded(restoring, facts.clone())), BACKUP_IN_WINDOW);
    for node in &mut facts {
        node.dirs[0].has_records = false;
    }
    assert_eq!(care(&guarded(restoring, facts.clone())), NO_CARE);
    facts[1].dirs[0].error = Some("permission denied".to_owned());
    assert_eq!(care(&guarded(restoring, facts)), BACKUP_IN_WINDOW);
}

#[test]
fn a_cold_backup_is_complete_before_an_exposed_node_starts() {
    let plan = guarded(backup, [exposed(), harmless()]);
    let phases = Vec::from_iter(plan.phases.iter().map(|planned| planned.phase));
    assert_eq!(phases[3..6], [Phase::Archiving, Phase::Committing, Phase::Starting]);
    assert_eq!(phases, plan.course()[1..]);
    let is_clean = |step: &&Step| matches!(step, Step::Clean { .. });
    let cleans = Vec::from_iter(plan.steps().filter(is_clean).cloned());
    assert_eq!(cleans, steps(&plan, Phase::Cleaning));
    // Starts are still to come, so no other run may begin beside the archives.
    assert!(!Check::ShareLock.is_due(&plan));

    let usual = guarded(backup, [doubted(), harmless()]);
    assert_eq!(usual.course(), Operation::ColdBackup.phases());
    assert!(Check::ShareLock.is_due(&usual));
}

#[test]
fn a_container_that_does_not_exist_yet_gets_snapshots() {
    let care_of = |is_trusted| care(&guarded_if(is_trusted, recreation, [harmless(), harmless()]));
    assert_eq!(care_of(false), SPARE_SNAPSHOTS);
    assert_eq!(care_of(true), NO_CARE);

    let mut by_unit = [harmless(), harmless()].map(down);
    by_unit[0].unit = Some(UnitFacts::default());
    assert_eq!(care(&guarded(start_all, by_unit.clone())), NO_CARE);
    by_unit[0].container = Ok(None);
    assert_eq!(care(&guarded(start_all, by_unit)), SPARE_SNAPSHOTS);
}

#[test]
fn the_plan_says_which_snapshots_depend_on_a_new_container() {
    let is_conditional = |plan: Plan| {
        plan.to_string()
            .contains("if a start turns out to be in doubt, keep a copy")
    };
    assert!(is_conditional(guarded(recreation, [harmless(), harmless()])));
    assert!(!is_conditional(guarded(recreation, [doubted(), harmless()])));
    assert!(!is_conditional(guarded(restart, [survived(doubted()), harmless()])));
}

#[test]
fn a_replacement_is_in_doubt_again_and_asked_for_its_records() {
    let plan = guarded(recreation, [survived(doubted()), harmless()]);
    assert_eq!(care(&plan), SNAPSHOTS);
    assert!(Check::RecordsKept.is_due(&plan));
    let trusted = guarded_if(true, recreation, [harmless(), harmless()]);
    assert!(!Check::RecordsKept.is_due(&trusted));
}

#[test]
fn the_journal_has_the_safeguard_unless_it_is_waived() {
    let journalled = |plan: &Plan| serde_json::from_value(serde_json::to_value(plan).unwrap()).unwrap();
    let mut plan = guarded(restart, [exposed(), harmless()]);
    assert_eq!(care(&journalled(&plan)), BACKUP_IN_WINDOW);
    plan.waive_safeguard();
    assert_eq!(care(&journalled(&plan)), NO_CARE);
}
