//! Plays a scenario, and minimises one that fails.

use std::sync::Arc;
use std::time::Duration;

use kbo_core::backups::retention::{Policies, Policy};
use kbo_core::manifest::BackupKind;
use kbo_core::ports::clock::Clock;
use kbo_core::ports::node::ContainerState;
use kbo_core::run::cancel::Cancel;
use kbo_core::run::machine::Operation;
use kbo_core::run::report::Outcome;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::centre::{self, Ended};
use super::executor::{Executor, Tasks};
use super::invariants::Expected;
use super::scenario::{Act, Job, Scenario};
use super::served::Proofs;
use super::stage::{CENTRES, Centre, Side, Stage};
use super::topic::Ledger;
use super::window::Running;
use crate::{FakeCluster, MemoryStore};

/// The result of a play.
#[derive(Debug)]
pub struct Played {
    /// The violated invariant, if any.
    pub broken: Option<String>,
    /// Log of the events.
    pub trace: Vec<String>,
}

/// Upper limit for a command. Some wait for several minutes, several times.
const LONGEST: Duration = Duration::from_secs(4 * 3600);

/// Time after which no agent has anything left to do.
const CALM: Duration = Duration::from_secs(3600);

/// Plays it, and tells what went on.
pub fn play(scenario: &Scenario) -> Played {
    played(scenario, true)
}

/// Plays a scenario. Only whether something breaks is of interest, which is found in less time.
pub fn breaks(scenario: &Scenario) -> Option<String> {
    played(scenario, false).broken
}

fn retention(scenario: &Scenario) -> Policies {
    let mut policy = Policy::default();
    if scenario.expires {
        policy.days = 0;
    }
    Policies {
        cluster: policy,
        config: policy,
        data: policy,
        by_mode: None,
    }
}

fn played(scenario: &Scenario, is_told: bool) -> Played {
    let cluster = FakeCluster::driven(scenario.shape);
    cluster.backs_up(scenario.mode);
    cluster.with_all(|node| {
        (node.restart_policy, node.boots_in) = (scenario.policy, scenario.boots_in);
        node.mount_point = scenario.on_mounts;
        node.wipes = scenario.wipes && node.is_kafka();
        node.start_risk = scenario.is_doubted.then(|| crate::doubtful_start(scenario.on_mounts));
        node.streams = (scenario.has_streams && !node.is_kafka()).then(Default::default);
        node.defined = Some(serde_json::json!({ "Image": "the first" }));
    });
    let tasks = Tasks::default();
    cluster.serving(|kafka| (kafka.is_proven, kafka.lacks) = (scenario.lacks.is_some(), scenario.lacks.unwrap_or(0)));
    cluster.serving(|kafka| kafka.next_producer_id = 1000);
    if let Some(topic) = scenario.topic {
        topic.befall(&cluster, scenario.order);
    }
    let stage = Stage::new(cluster, retention(scenario), tasks.clone(), is_told);
    if let Some(cuts) = scenario.cuts {
        stage.store.selects();
        let mut world = stage.cluster.world();
        world.serving.links = true;
        world
            .nodes
            .values_mut()
            .take(cuts)
            .for_each(|node| node.cuts_shared = true);
    }
    let mut executor = Executor::new(tasks.clone(), stage.clock(), scenario.order);
    let ended: Arc<Mutex<Option<Result<(), String>>>> = Arc::default();
    let (told, of, acts) = (Arc::clone(&ended), Arc::clone(&stage), scenario.acts.clone());
    let wipes = scenario.wipes;
    tasks.spawn(stage.nature(), async move {
        let end = if wipes {
            drive_wiping(&of, &acts).await
        } else {
            drive(&of, &acts).await
        };
        *told.lock() = Some(end);
    });
    let is_over = || ended.lock().is_some();
    let ran = executor.run(is_over);
    let end = ended.lock().take();
    let broken = ran.and(end.unwrap_or(Ok(()))).err();
    Played {
        broken,
        trace: stage.trace(),
    }
}

/// Minimises a failing scenario by removing acts and faults. The result still fails in the same way.
pub fn shrink(scenario: &Scenario) -> Scenario {
    let mut smallest = scenario.clone();
    let kind = |scenario: &Scenario| breaks(scenario).map(|broken| kind_of(&broken));
    let sought = kind(scenario);
    while let Some(smaller) = smaller(&smallest).into_iter().find(|less| kind(less) == sought) {
        smallest = smaller;
    }
    smallest
}

/// The kind of a violation, without the names of nodes and runs.
fn kind_of(broken: &str) -> String {
    let words = broken
        .split(' ')
        .filter(|word| !word.chars().any(|c| c.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

fn smaller(scenario: &Scenario) -> Vec<Scenario> {
    let without = |change: &dyn Fn(&mut Scenario)| {
        let mut less = scenario.clone();
        change(&mut less);
        less
    };
    let mut all = vec![];
    if scenario.shape.parallel > 1 {
        all.push(without(&|less| less.shape.parallel = 1));
    }
    if scenario.on_mounts {
        all.push(without(&|less| less.on_mounts = false));
    }
    if scenario.expires {
        all.push(without(&|less| less.expires = false));
    }
    for act in 0..scenario.acts.len() {
        all.push(without(&|less| drop(less.acts.remove(act))));
        for trouble in 0..scenario.acts[act].troubles.len() {
            all.push(without(&|less| _ = less.acts[act].troubles.remove(trouble)));
        }
        for trouble in 0..scenario.acts[act].store_fails.len() {
            all.push(without(&|less| _ = less.acts[act].store_fails.remove(trouble)));
        }
        if scenario.acts[act].beside.is_some() {
            all.push(without(&|less| less.acts[act].beside = None));
        }
    }
    all
}

async fn drive(stage: &Arc<Stage>, acts: &[Act]) -> Result<(), String> {
    let (mut expected, mut proofs, mut ledger) = (Expected::of(stage), Proofs::new(stage), Ledger::of(stage));
    for (number, act) in acts.iter().enumerate() {
        stage.clock().sleep(Duration::from_secs(act.after)).await;
        stage.say(format_args!("== {:?}", act.job));
        if act.job == Job::Produce {
            expected.produce(stage, number);
            continue;
        }
        let before = expected.before(stage);
        let running = acts[..=number].iter().all(Act::is_calm).then(|| Running::now(stage));
        stage.cluster.is_calm(running.is_some());
        // A run may have to recover others first.
        let is_alone = !before.is_dirty && act.beside.is_none() && stage.store.open_runs().is_empty();
        stage.cluster.is_making(act.job.makes_backup().filter(|_| is_alone));
        let (ended, beside) = commanded(stage, number, act).await?;
        expected.beside(stage, act, &before, beside.as_ref())?;
        expected.after(stage, act.job, &before, ended.as_ref())?;
        proofs.after(
            stage,
            act,
            ended.as_ref().and_then(|ended| ended.report.as_ref()),
            running.is_some(),
        )?;
        if let Some(ledger) = &mut ledger {
            ledger.note(stage, act.job, ended.as_ref());
        }
        running.map_or(Ok(()), |running| running.were_back_in_time(stage))?;
        // A second centre may have stopped nodes since.
        if let (Some(ended), None) = (&ended, act.beside) {
            expected.down_are_named(stage, act.job, ended)?;
        }
        if acts[..=number].iter().all(Act::is_faultless) && ended.iter().chain(&beside).any(Ended::has_lost_a_lease) {
            return Err(format!("without any faults, a run lost its lease during {:?}", act.job));
        }
        let has_failed = ended.is_some_and(|ended| ended.report.is_some() && ended.outcome == Outcome::Failed);
        let is_calm = acts[..number].iter().all(Act::leaves_nodes_alone);
        let is_disproven = matches!(act.job, Job::Restore { .. }) && stage.cluster.serving(|kafka| kafka.lacks > 0);
        if is_calm && act.must_succeed() && !before.is_dirty && has_failed && !is_disproven {
            return Err(format!(
                "{:?} failed because of a connection that broke between two requests",
                act.job
            ));
        }
        stage.timers().await;
    }
    finish(stage, &mut expected, ledger, acts).await
}

/// Most rules presume that a start is harmless, so this has its own.
async fn drive_wiping(stage: &Arc<Stage>, acts: &[Act]) -> Result<(), String> {
    let (mut outcomes, mut records) = (vec![], stage.cluster.content());
    for (number, act) in acts.iter().enumerate() {
        if act.job == Job::Produce {
            stage.cluster.write_records("later");
            records = stage.cluster.content();
        }
        stage.clock().sleep(Duration::from_secs(act.after)).await;
        outcomes.extend(commanded(stage, number, act).await?.0.map(|ended| ended.outcome));
    }
    stage.clock().sleep(CALM).await;
    super::wipe::judge(stage, &outcomes, &records)
}

/// Runs the commands of the act and of the second centre to their ends. The results are `None` if the centre died.
async fn commanded(stage: &Arc<Stage>, number: usize, act: &Act) -> Result<(Option<Ended>, Option<Ended>), String> {
    let centre = centre_of(number, Side::First);
    stage.begins(centre.clone(), &act.troubles);
    // The restore of a topic stops only the nodes that hold it, if a quorum remains.
    let has_topics = stage.cluster.world().topics.is_some();
    stage
        .cluster
        .is_piecemeal(act.job == Job::Rolling || has_topics && act.job.makes_backup().is_none());
    stage.cluster.is_to_start(act.job.starts_what_is_down());
    let ended = sent(stage, &centre, centre::store(stage, &act.store_fails), 0, act.job);
    let beside = act.beside.map(|beside| {
        let centre = centre_of(number, Side::Beside);
        (
            beside.job,
            sent(stage, &centre, stage.beside.clone(), beside.after, beside.job),
        )
    });
    let ended = awaited(stage, act.job, ended).await?;
    let beside = match beside {
        Some((job, ended)) => awaited(stage, job, ended).await?,
        None => None,
    };
    Ok((ended, beside))
}

/// Runs only the command of the second centre.
async fn commanded_beside(stage: &Arc<Stage>, number: usize, job: Job) -> Result<Option<Ended>, String> {
    let centre = centre_of(number, Side::Beside);
    stage.begins(centre.clone(), &[]);
    stage.cluster.is_to_start(false);
    awaited(stage, job, sent(stage, &centre, stage.beside.clone(), 0, job)).await
}

fn centre_of(number: usize, side: Side) -> Centre {
    let number = CENTRES + 2 * u32::try_from(number).unwrap_or(0);
    Centre {
        group: match side {
            Side::First => number,
            Side::Beside => number + 1,
        },
        cancel: Cancel::default(),
        side,
    }
}

/// Starts a command on a centre after this number of seconds.
fn sent(stage: &Arc<Stage>, centre: &Centre, store: MemoryStore, after: u64, job: Job) -> oneshot::Receiver<Ended> {
    let (end, ended) = oneshot::channel();
    let mut orchestrator = centre::orchestrator(stage, centre, store);
    if matches!(job, Job::RecoverWithoutFirst | Job::RecoverWithFirstReplaced) {
        centre::forget_first(&mut orchestrator, job);
    }
    let (clock, of) = (stage.clock(), Arc::clone(stage));
    let is_beside = centre.side == Side::Beside;
    stage.tasks.spawn(centre.group, async move {
        if is_beside {
            clock.sleep(Duration::from_secs(after)).await;
            of.say(format_args!("== beside: {job:?}"));
        }
        let proven = of.cluster.serving(|kafka| kafka.is_proven).then_some(&of.cluster);
        let _ = end.send(centre::command(&orchestrator, job, proven).await);
    });
    ended
}

async fn awaited(stage: &Arc<Stage>, job: Job, ended: oneshot::Receiver<Ended>) -> Result<Option<Ended>, String> {
    let clock = stage.clock();
    let ended = tokio::select! {
        biased;
        ended = ended => ended.ok(),
        () = clock.sleep(LONGEST) => return Err(format!("{job:?} does not end")),
    };
    match &ended {
        Some(ended) => {
            stage.say(format_args!("== {job:?}: {:?}", ended.outcome));
            for failure in ended.report.iter().flat_map(|report| &report.failures) {
                stage.say(format_args!("   {failure}"));
            }
            if !ended.not_back.is_empty() {
                stage.say(format_args!("   {}", ended.not_back));
            }
            for text in &ended.settled {
                stage.say(format_args!("   {text}"));
            }
            for text in &ended.attention {
                stage.say(format_args!("   attention: {text}"));
            }
        }
        None => stage.say(format_args!("== {job:?}: the centre is dead")),
    }
    Ok(ended)
}

/// All faults end. kbo recovers, an operator starts nodes that are down, and the next backup must succeed.
async fn finish(
    stage: &Arc<Stage>,
    expected: &mut Expected,
    mut ledger: Option<Ledger>,
    acts: &[Act],
) -> Result<(), String> {
    stage.cluster.is_making(None);
    stage.mend();
    stage.clock().sleep(CALM).await;
    let needs_repair = stage
        .cluster
        .world()
        .nodes
        .values()
        .any(|node| node.work.keys().any(|run| node.damage_of(run).is_some()));
    if acts.iter().all(Act::leaves_nodes_alone) && !needs_repair {
        expected.up_as_wanted(stage, "the nodes have had an hour to undo dead runs")?;
    }
    stage.say(format_args!("== the end: all faults are over"));
    if expected.knows_another_centre() {
        let recovered = commanded_beside(stage, 99, Job::Recover).await?;
        expected.recovered_beside(stage, recovered.as_ref(), needs_repair)?;
    }
    // Until now, nodes may have undone dead runs without a journal, which they do all at once.
    stage.cluster.is_calm(true);
    let (recovered, _) = commanded(stage, 100, &Act::quiet(Job::Recover, 0)).await?;
    if recovered.as_ref().is_some_and(|ended| ended.outcome == Outcome::Done) {
        // The runs that follow would clean up, too.
        expected.swept(stage)?;
    }
    if let Some(ledger) = &mut ledger {
        ledger.note(stage, Job::Recover, recovered.as_ref());
    }
    let has_clients = (stage.cluster.world().topics.as_ref()).is_some_and(|topics| !topics.acknowledged.is_empty());
    // A node that a recovery has left out comes back before the others, and may copy their restored records.
    let has_clients = has_clients || acts.iter().any(|act| act.job == Job::RecoverWithoutFirst);
    let told = match recovered {
        // A person has to choose between the records of a deleted topic and those that clients have written since.
        Some(ended)
            if has_clients
                && ended
                    .attention
                    .iter()
                    .any(|text| text.contains("has records of clients now")) =>
        {
            ended.attention
        }
        Some(ended) if ended.outcome.is_done() => ended.attention,
        // Others may have stopped controllers, and brokers need them. `kbo start` resolves this.
        Some(ended) if ended.outcome == Outcome::NeedsPerson && stage.was_ever_meddled() => ended.attention,
        // The same if the journal lacks the undo: its failed starts cannot be told from those of others.
        Some(ended) if ended.outcome == Outcome::NeedsPerson && Act::fail_unrecorded(acts) => ended.attention,
        other => return Err(format!("without any faults, kbo recover ends with {other:?}")),
    };
    expected.recovered(stage, &told)?;
    let start = match stage
        .cluster
        .states()
        .values()
        .any(|state| *state == ContainerState::Missing)
    {
        true => Job::Create { recreate: false },
        false => Job::Power(Operation::Start),
    };
    let (started, _) = commanded(stage, 101, &Act::quiet(start, 0)).await?;
    match started.map(|ended| ended.outcome) {
        Some(Outcome::Done) => {}
        // The start proves a restore onto stopped nodes, and must say so if records are missing.
        Some(Outcome::Attention) if stage.cluster.serving(|kafka| kafka.lacks > 0) => {}
        other => return Err(format!("without any faults, {start:?} ends with {other:?}")),
    }
    if start != Job::Power(Operation::Start) && !stage.cluster.cluster().companions().is_empty() {
        commanded(stage, 104, &Act::quiet(Job::Power(Operation::Start), 0)).await?;
    }
    expected.started();
    stage.clock().sleep(CALM).await;
    if let Some(ledger) = ledger {
        ledger.judge(stage)?;
        if ledger.missing(stage).is_some() {
            // As kbo's hint says.
            commanded(stage, 103, &Act::quiet(Job::GoBack, 0)).await?;
            stage.clock().sleep(CALM).await;
        }
        if let Some(record) = ledger.missing(stage) {
            return Err(format!("the acknowledged record {record} is lost"));
        }
    }
    let backup = Act::quiet(Job::Backup(BackupKind::Cluster), 0);
    let before = expected.before(stage);
    let running = Running::now(stage);
    let (ended, _) = commanded(stage, 102, &backup).await?;
    match ended.as_ref().map(|ended| ended.outcome) {
        Some(Outcome::Done | Outcome::Attention) => {}
        other => return Err(format!("without any faults, a backup ends with {other:?}")),
    }
    expected.after(stage, backup.job, &before, ended.as_ref())?;
    running.were_back_in_time(stage)?;
    expected.at_the_end(stage)
}
