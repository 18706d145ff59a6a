//! `kbo certs deploy` in the simulation: deploys one key store to all nodes or none.

use std::collections::BTreeMap;
use std::time::Duration;

use kbo_core::deploy::{Deployment, Target};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::orchestrator::Orchestrator;
use kbo_core::ports::files::NewFile;
use kbo_core::run::report::Outcome;

use super::centre::Ended;
use super::stage::Stage;
use crate::sha256;

const DIR: &str = "/certs";
const NAME: &str = "keystore.p12";

/// The key store of every node.
pub(super) type Stores = BTreeMap<NodeName, Option<Vec<u8>>>;

/// The current key store of every node.
pub(super) fn stores(stage: &Stage) -> Stores {
    let world = stage.cluster.world();
    let of = |node: &crate::NodeState| Some(node.certs.get(DIR)?.live.get(NAME)?.bytes.clone());
    world
        .nodes
        .iter()
        .map(|(name, node)| (name.clone(), of(node)))
        .collect()
}

/// Deploys a new key store.
pub(super) async fn deploy(orchestrator: &Orchestrator) -> Ended {
    // Run ids have a resolution of one second.
    orchestrator.clock.sleep(Duration::from_secs(1)).await;
    let run = RunId::at(orchestrator.clock.now());
    let bytes = format!("the keys of {run}").into_bytes();
    let target = |node: &std::sync::Arc<dyn kbo_core::ports::node::NodeTransport>| {
        let file = NewFile {
            name: NAME.to_owned(),
            bytes: bytes.clone().into(),
            mode: 0o600,
            owner: None,
        };
        Target {
            node: node.clone(),
            files: vec![(file, sha256(&bytes))],
        }
    };
    let mut deployment = Deployment {
        targets: orchestrator.nodes.values().map(target).collect(),
        run,
        dir: DIR.to_owned(),
        parallel: 3,
        cancel: orchestrator.cancel.clone(),
    };
    let deployed = match deployment.look().await {
        Ok(compared) => {
            deployment.leave_out_the_same(&compared);
            deployment.run().await
        }
        Err(undone) => Err(undone),
    };
    match deployed {
        Ok(()) => Ended::with(Outcome::Done),
        Err(undone) => Ended {
            attention: undone.stuck.iter().map(ToString::to_string).collect(),
            ..Ended::with(undone.outcome)
        },
    }
}

/// Checks that all nodes have the new store, or all have their previous one, or that the differing nodes were reported.
/// If the centre has died, anything is possible.
///
/// # Errors
/// Describes the discrepancy.
pub(super) fn judge(is_deployment: bool, before: &Stores, now: &Stores, ended: Option<&Ended>) -> Result<(), String> {
    let changed: Vec<&NodeName> = now.keys().filter(|name| now[*name] != before[*name]).collect();
    let outcome = ended.map(|ended| ended.outcome);
    if !is_deployment {
        return match changed.first() {
            Some(name) => Err(format!("the key store of {name} has changed without a deployment")),
            None => Ok(()),
        };
    }
    match outcome {
        None => Ok(()),
        Some(outcome) if outcome.is_done() => {
            let is_one = now.values().all(|store| store.is_some() && *store == now[changed[0]]);
            match changed.len() == now.len() && is_one {
                true => Ok(()),
                false => Err(format!(
                    "a deployment ended {outcome:?}, but only {changed:?} have the new key store"
                )),
            }
        }
        Some(outcome) => {
            let is_named = |name: &NodeName| {
                outcome == Outcome::NeedsPerson
                    && ended.is_some_and(|ended| ended.attention.iter().any(|text| text == name.as_str()))
            };
            match changed.iter().find(|name| !is_named(name)) {
                Some(name) => Err(format!(
                    "a deployment ended {outcome:?}, but {name} has the new key store and was not reported"
                )),
                None => Ok(()),
            }
        }
    }
}
