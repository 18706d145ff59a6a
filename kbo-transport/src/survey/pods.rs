//! Finds the pods of a namespace that run Kafka.

use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;
use kbo_core::ports::node::NodeError;
use kbo_kafka::settings::surroundings::EngineFiles;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::judge::{self, InspectedContainer, InspectedMount};
use super::{LOOKS, NoNode, STARTING, Survey, Surveyed};
use crate::engine_api::containers::environment;
use crate::kubernetes::{Kubectl, PodObject, items, release_command, text};

/// Surveys a namespace, and tells when the youngest node was created. It waits for Kafka in pods that are new.
///
/// # Errors
/// Fails if kubectl does, or lacks a right.
pub async fn of_namespace(kubectl: &Kubectl) -> Result<(Survey, Option<Timestamp>), NodeError> {
    let until = Instant::now() + STARTING;
    loop {
        let (rights, listed) = tokio::join!(kubectl.check_rights(), kubectl.get(&["pods"]));
        let mut pods = Vec::from_iter(items(&rights.and(listed)?["items"]).cloned().map(PodObject));
        pods.retain(|pod| !matches!(pod.owner(), Some(("Job", _))) && suspects(pod).next().is_some());
        let judged = join_all(Vec::from_iter(pods.iter().map(|pod| node(kubectl, pod)))).await;
        let (mut survey, mut youngest, mut is_early) = (Survey::default(), None, false);
        for (pod, judged) in pods.iter().zip(judged) {
            match judged {
                Ok(node) => {
                    survey.nodes.push(node);
                    youngest = youngest.max(pod.created());
                }
                Err(why) => {
                    is_early |= is_starting(pod);
                    survey.ignored.push(why.of(
                        pod.name().to_owned(),
                        String::from_iter(suspects(pod).next().map(|one| text(&one["image"]))),
                    ));
                }
            }
        }
        if !is_early || Instant::now() > until {
            return Ok((survey, youngest));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// The containers whose definition mentions Kafka. No other is entered.
fn suspects(pod: &PodObject) -> impl Iterator<Item = &Value> {
    pod.containers()
        .filter(|one| one.to_string().to_lowercase().contains("kafka") || text(&one["image"]).contains("cp-server"))
}

fn has_claim(pod: &PodObject, container: &Value) -> bool {
    items(&container["volumeMounts"]).any(|mount| pod.claim(mount).is_some())
}

fn is_starting(pod: &PodObject) -> bool {
    let is_new = pod
        .created()
        .is_some_and(|at| Timestamp::now().duration_since(at).unsigned_abs() < STARTING);
    let is_hopeful =
        |one: &Value| has_claim(pod, one) && PodObject::last_end(pod.decisive_status(text(&one["name"]))).is_null();
    is_new && !pod.is_deleted() && !matches!(pod.owner(), Some(("ReplicaSet", _))) && suspects(pod).any(is_hopeful)
}

/// The node in a pod, or why it has none.
async fn node(kubectl: &Kubectl, pod: &PodObject) -> Result<Surveyed, NoNode> {
    if pod.is_held() {
        let release = release_command(&kubectl.options(), pod.name());
        return Err(
            format!("kbo's finalizer holds it down; if its namespace is being deleted, release it: {release}").into(),
        );
    }
    if let Some(("ReplicaSet", _)) = pod.owner() {
        return Err("it belongs to a Deployment, and kbo needs the lasting names of a StatefulSet; `kbo capture` saves its records for tests".to_owned().into());
    }
    let mut why = NoNode::from("it mounts no PersistentVolumeClaim, so no other pod can reach its files".to_owned());
    for container in Vec::from_iter(suspects(pod).filter(|one| has_claim(pod, one))) {
        why = match pod.runs(text(&container["name"])) {
            false => "it does not run".to_owned().into(),
            true => match examine(kubectl, pod, container).await {
                Ok(Ok(node)) => return Ok(node),
                Ok(Err(why)) => why,
                Err(error) => error.message.into(),
            },
        };
    }
    Err(why)
}

async fn examine(kubectl: &Kubectl, pod: &PodObject, container: &Value) -> Result<Result<Surveyed, NoNode>, NodeError> {
    let mut shell = kubectl.shell(pod.name(), text(&container["name"])).await?;
    let Some(server) = shell.server().await? else {
        return Ok(Err("Kafka's server is not among its processes".to_owned().into()));
    };
    let claimed = items(&container["volumeMounts"]).filter(|mount| pod.claim(mount).is_some());
    let paths = claimed.map(|mount| text(&mount["mountPath"]).to_owned());
    let seen = InspectedContainer {
        name: pod.name().to_owned(),
        image: text(&container["image"]).to_owned(),
        project: pod.owner().map(|(_, name)| name.to_owned()),
        is_running: true,
        process: server.process,
        environment: environment(server.variables, None),
        mounts: paths
            .map(|path| InspectedMount {
                source: path.clone(),
                target: path,
            })
            .collect(),
        ..InspectedContainer::default()
    };
    let lent = EngineFiles::by_engine();
    let mut judged = judge::node(&seen, &lent);
    for _ in 0..LOOKS {
        for path in lent.wanted() {
            lent.lend(&path, shell.file(&path).await?);
        }
        judged = judge::node(&seen, &lent);
    }
    let Ok(mut node) = judged else { return Ok(judged) };
    let mut metas = vec![];
    for dir in &node.data {
        if let Some(bytes) = shell.file(&format!("{}/meta.properties", dir.in_container)).await? {
            metas.push((
                dir.in_container.clone(),
                kbo_kafka::files::meta_properties::parse(&String::from_utf8_lossy(&bytes)),
            ));
        }
    }
    judge::identify(&mut node, &metas);
    // The configuration belongs to the chart.
    (node.config, node.properties) = (None, None);
    node.container_in_pod = (pod.containers().count() > 1).then(|| text(&container["name"]).to_owned());
    Ok(Ok(node))
}
