//! The first process of a Job's pod. It undoes what dead agents of its Job have left, also those of a pod that it replaces, and
//! deletes the Job when no agent is left.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::agent::{Agent, AgentTimes, LeaseName, LeaseStore, Leases, PendingUndo, Standing, State};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::kubernetes::{Api, JobSpec, PodObject, Sign};
use kbo_transport::system_clock::SystemClock;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::lease_store::{DiskLeaseStore, new_holder};
use crate::local::LocalNode;

/// Time for a centre to hear from a busy kubelet that the pod runs, and to start the first agent.
const FIRST: Duration = Duration::from_secs(60);
/// Time for a centre to start another agent, or to replace a lost one.
const IDLE: Duration = Duration::from_secs(15);
/// Time between two heirs of a node that waits for the controllers. Each keeps the recovery of another centre out for minutes.
const HELD_BACK: Duration = Duration::from_secs(1200);
const LOOK: Duration = Duration::from_millis(50);
/// Time for Kafka's pod to start on another machine, as it can on a network share.
const ELSEWHERE: Duration = Duration::from_secs(10);

fn roll(sign: Sign) -> std::io::Result<File> {
    File::options().create(true).append(true).open(sign.path())
}

/// Holds a shared lock on the sign while the file is open. `None` outside a Job.
pub(crate) fn enrol(sign: Sign) -> Option<File> {
    JobSpec::of_this_pod()?;
    roll(sign).ok().filter(|file| file.lock_shared().is_ok())
}

fn own_pod() -> String {
    format!("pods/{}", rustix::system::uname().nodename().to_string_lossy())
}

/// The node of a Job with its leases.
fn node_of(job_spec: &JobSpec) -> (LocalNode, DiskLeaseStore) {
    let node = LocalNode::new(NodeSpec::of(&job_spec.node), None);
    let lease_store = DiskLeaseStore::new(job_spec.node.name.clone(), node.work_root());
    (node, lease_store)
}

/// The leases of this Job's agents that are not undone.
fn open_leases(job_spec: &JobSpec, lease_store: &DiskLeaseStore) -> Result<Vec<LeaseName>, NodeError> {
    let mut all = lease_store.list()?;
    all.retain(|lease| lease.holder.starts_with(&job_spec.job) && lease.state != State::Undone);
    Ok(all)
}

/// What a lease has to undo, unless the nodes have agreed to keep it.
fn debt(lease_store: &DiskLeaseStore, lease: &LeaseName) -> Option<PendingUndo> {
    lease_store.read(lease).ok()?.filter(|pending| !pending.agreed)
}

/// What `kbo job-agent` does.
///
/// # Errors
/// Fails outside a Job, or if the leases cannot be read. Kubernetes then starts it again.
pub async fn keep_job() -> Result<(), NodeError> {
    let failed = |text: String| NodeError::new(NodeErrorKind::Agent, text);
    let job_spec = JobSpec::of_this_pod().ok_or_else(|| failed("this is no pod of kbo".to_owned()))?;
    let roll = roll(Sign::Agents).map_err(|error| failed(format!("cannot open {}: {error}", Sign::Agents)))?;
    let api = Api::of_this_pod(&job_spec.namespace)?;
    tokio::select! {
        served = serve(&api, &job_spec, &roll) => served?,
        () = displaced(&api, &job_spec) => {}
    }
    // If these fail, the Job completes, and Kubernetes removes it a moment later.
    let _ = api
        .delete(
            &format!("jobs/{}", job_spec.job),
            json!({ "propagationPolicy": "Background" }),
        )
        .await;
    let _ = api.delete(&own_pod(), json!({ "gracePeriodSeconds": 0 })).await;
    Ok(())
}

/// Returns when nothing is left to do, with the roll locked against further agents.
async fn serve(api: &Api, job_spec: &JobSpec, roll: &File) -> Result<(), NodeError> {
    let mut tried = BTreeSet::new();
    // A pod that replaces a lost one may have Kafka's pod to release.
    let is_first = open_leases(job_spec, &node_of(job_spec).1).is_ok_and(|left| left.is_empty());
    let mut patience = if is_first { FIRST } else { IDLE };
    loop {
        idle(roll, std::mem::replace(&mut patience, IDLE)).await;
        let (node, lease_store) = node_of(job_spec);
        let mut left = open_leases(job_spec, &lease_store)?;
        // What an heir could not undo stays for `kbo recover`. But only this Job would release the pod without it.
        let has_pod =
            left.is_empty() || !matches!(api.get(&format!("pods/{}", job_spec.node.container)).await, Ok(None));
        left.retain(|lease| {
            !tried.contains(&lease.holder)
                || has_pod && debt(&lease_store, lease).is_some_and(|pending| pending.is_grave())
        });
        let Some(dead) = left.pop() else { return Ok(()) };
        let _ = roll.unlock();
        if !tried.insert(dead.holder) {
            sleep(IDLE).await;
        }
        let (holder, clock) = (new_holder(), Arc::new(SystemClock::default()));
        tried.insert(holder.clone());
        let standing = Standing {
            claim: None,
            bound: Some(dead.run),
        };
        let leases = Leases::new(Box::new(lease_store), holder, clock.clone());
        let mut heir = Agent::new(node, leases, standing, AgentTimes::default(), clock);
        // An undo that the dead agent had begun is an error for its client, and work for its heir.
        let _ = heir.come_again().await;
        heir.vanished().await;
        pause_while_held_back(job_spec).await?;
    }
}

async fn pause_while_held_back(job_spec: &JobSpec) -> Result<(), NodeError> {
    let ((_, lease_store), until) = (node_of(job_spec), Instant::now() + HELD_BACK);
    let is_held_back = |lease: &LeaseName| {
        debt(&lease_store, lease).is_some_and(|pending| pending.taken_back && pending.swapped.is_empty())
    };
    while Instant::now() < until
        && !Sign::Dismissed.is_set()
        && open_leases(job_spec, &lease_store)?.iter().any(is_held_back)
    {
        sleep(LOOK * 20).await;
    }
    Ok(())
}

/// Locks the roll once no agent runs, and none is expected.
async fn idle(roll: &File, patience: Duration) {
    let mut until = Instant::now() + patience;
    loop {
        match roll.try_lock() {
            Ok(()) if Sign::Dismissed.is_set() || Instant::now() > until => return,
            Ok(()) => drop(roll.unlock()),
            Err(_) => until = Instant::now() + IDLE,
        }
        sleep(LOOK).await;
    }
}

/// Returns if Kafka's pod waits on another machine for the volume that this pod keeps attached here. The centre then starts the Job
/// again over there, where it finds the lease.
async fn displaced(api: &Api, job_spec: &JobSpec) {
    let pod = async |path: String| api.get(&path).await.ok()?.map(PodObject);
    let mut was_waiting = false;
    loop {
        sleep(ELSEWHERE).await;
        let both = pod(format!("pods/{}", job_spec.node.container))
            .await
            .zip(pod(own_pod()).await);
        let is_waiting = both.is_some_and(|(kafka, own)| {
            // A pod gets its address after its volumes.
            !["", own.machine()].contains(&kafka.machine())
                && !kafka.is_deleted()
                && kafka.0["status"]["podIP"].is_null()
        });
        if is_waiting && was_waiting && may_leave(job_spec) {
            return;
        }
        was_waiting = is_waiting;
    }
}

/// Without a centre, nobody else would swap restored data back.
fn may_leave(job_spec: &JobSpec) -> bool {
    let (_, lease_store) = node_of(job_spec);
    let has_swapped = |lease: &LeaseName| debt(&lease_store, lease).is_some_and(|pending| !pending.swapped.is_empty());
    roll(Sign::Clients).is_ok_and(|roll| roll.try_lock().is_err())
        || open_leases(job_spec, &lease_store).is_ok_and(|all| !all.iter().any(has_swapped))
}
