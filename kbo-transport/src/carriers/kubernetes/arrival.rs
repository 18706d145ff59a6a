//! Waits for the pod of a Job, and finds out why it does not come.

use std::time::Duration;

use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::job::CONTAINER;
use crate::kubernetes::{Kubectl, PodObject, cause_of, items, text};

/// The machine has the image and the volumes already, unless Kafka's pod has just moved.
const PATIENCE: Duration = Duration::from_secs(120);
/// A pod that takes longer may have a reason.
const USUAL: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(500);

/// Creates the Job unless it exists, and returns the name of its pod once that runs.
pub(super) async fn of(kubectl: &Kubectl, job: &Value, claims: &[&str]) -> Result<String, NodeError> {
    let (name, began) = (text(&job["metadata"]["name"]), Instant::now());
    loop {
        // One that exists may be about to delete itself, so each round tries again.
        match kubectl.create(job, "name").await {
            Err(error) if error.cause != Some(Cause::AlreadyExists) => return Err(error),
            _ => {}
        }
        let (round, mut pod) = (Instant::now(), None);
        while round.elapsed() < USUAL {
            sleep(LOOK).await;
            let listed = kubectl.get(&["pods", &format!("--selector=job-name={name}")]).await?;
            let pods = items(&listed["items"]).cloned().map(PodObject);
            pod = pods.filter(|pod| !pod.is_deleted()).min_by_key(PodObject::is_over);
            if let Some(pod) = pod.as_ref().filter(|pod| pod.runs(CONTAINER)) {
                return Ok(pod.name().to_owned());
            }
        }
        refuse_claims(kubectl, claims).await?;
        let (is_final, why) = obstacle(kubectl, name, pod.as_ref()).await?;
        if is_final || began.elapsed() > PATIENCE {
            let options = kubectl.options();
            let hint = if why.contains("service account") {
                format!("let an administrator run `{}`", kubectl.grant())
            } else {
                for_resources(&why).map_or_else(|| format!("see `kubectl {options} get events`"), str::to_owned)
            };
            return Err(
                NodeError::new(NodeErrorKind::State, format!("the agent's pod does not start: {why}"))
                    .caused_by(cause_of(&why))
                    .hint(hint),
            );
        }
    }
}

/// The hint if a machine or a namespace has no room for the pod.
fn for_resources(why: &str) -> Option<&'static str> {
    // The words of the kubelet, and those of the scheduler.
    let is_full = ["didn't have enough resource", "Insufficient ", "Too many pods"];
    if is_full.iter().any(|words| why.contains(words)) {
        Some(
            "the agent has to run on the machine of Kafka's pod, which is full: move another pod away from there, or lower that pod's requests",
        )
    } else if why.contains("exceeded quota") {
        Some(
            "raise that ResourceQuota, or choose amounts that fit into it with KBO_KUBERNETES_AGENT_MILLICPU and KBO_KUBERNETES_AGENT_MEMORY_MIB",
        )
    } else if why.contains("cpu") || why.contains("memory") {
        Some(
            "choose amounts that the namespace allows, such as KBO_KUBERNETES_AGENT_MILLICPU=200 and KBO_KUBERNETES_AGENT_MEMORY_MIB=512",
        )
    } else {
        None
    }
}

async fn refuse_claims(kubectl: &Kubectl, claims: &[&str]) -> Result<(), NodeError> {
    for name in claims {
        let claim = kubectl.get(&["persistentvolumeclaim", name]).await?;
        let (why, hint) = if claim.is_null() {
            (
                "does not exist",
                "wait until the StatefulSet has created this pod, or take the node out of kbo.toml",
            )
        } else if items(&claim["spec"]["accessModes"]).any(|mode| mode == "ReadWriteOncePod") {
            (
                "is ReadWriteOncePod, and admits no agent beside Kafka",
                "give Kafka claims that are ReadWriteOnce",
            )
        } else {
            continue;
        };
        return Err(NodeError::new(NodeErrorKind::State, format!("the claim {name} {why}")).hint(hint));
    }
    Ok(())
}

/// Whether waiting is pointless, and what is in the way.
async fn obstacle(kubectl: &Kubectl, job: &str, pod: Option<&PodObject>) -> Result<(bool, String), NodeError> {
    if let Some(status) = pod
        .map(|pod| pod.status(CONTAINER))
        .filter(|status| status["restartCount"].as_u64() > Some(1))
    {
        return Ok((
            true,
            format!(
                "its container ends: {}",
                text(&PodObject::last_end(status)["message"]).trim()
            ),
        ));
    }
    let about = format!(
        "--field-selector=type=Warning,involvedObject.name={}",
        pod.map_or(job, PodObject::name)
    );
    Ok(
        match items(&kubectl.get(&["events", &about]).await?["items"]).next_back() {
            Some(event) => (event["reason"] == "FailedCreate", text(&event["message"]).to_owned()),
            None => (false, "Kubernetes gives no reason".to_owned()),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limit_range_is_answered_with_a_higher_request() {
        for (why, hint) in [
            (
                "Node didn't have enough resource: cpu, requested: 10, used: 2000, capacity: 2000",
                "is full",
            ),
            ("0/3 nodes are available: 1 Insufficient memory.", "is full"),
            (
                "exceeded quota: all, requested: requests.cpu=10m, used: requests.cpu=2",
                "ResourceQuota",
            ),
            (
                "minimum cpu usage per Container is 100m, but request is 10m",
                "MILLICPU=200",
            ),
        ] {
            assert!(for_resources(why).unwrap().contains(hint), "{why}");
        }
    }
}
