//! Finds a cluster among the pods of a namespace.

use kbo_core::config::Namespace;
use kbo_transport::kubernetes::Kubectl;
use kbo_transport::survey::{Survey, Surveyed, of_namespace};

use super::origin::{self, Origin};
use super::{Drafting, Found, Located, Site, clusters, noted, of_note, several};
use crate::{Error, Outcome};

/// A cluster in a namespace of Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pods {
    /// The name of the namespace.
    pub namespace: String,
    /// One of its pods, if the namespace has several clusters.
    pub pod: Option<String>,
    /// The context of kubectl; `None` for the current one.
    pub context: Option<String>,
}

impl Pods {
    /// Reads `NAMESPACE` or `NAMESPACE/POD`.
    pub fn named(text: &str) -> Self {
        let (namespace, pod) = text.split_once('/').unzip();
        Self {
            namespace: namespace.unwrap_or(text).to_owned(),
            pod: pod.map(str::to_owned),
            context: None,
        }
    }

    /// Its namespace, with the settings of `KBO_KUBERNETES_*` where it leaves them open.
    ///
    /// # Errors
    /// Fails if the name is not valid.
    #[doc(hidden)]
    pub fn place(&self) -> Result<Namespace, Error> {
        let context = self.context.clone().or(std::env::var("KBO_KUBERNETES_CONTEXT").ok());
        let mut place =
            Namespace::new(&self.namespace, context.as_deref()).map_err(|error| Error::usage(error.to_string()))?;
        place.service_account = std::env::var("KBO_KUBERNETES_SERVICE_ACCOUNT").unwrap_or(place.service_account);
        // Loading the configuration rejects what is no number.
        let number = |name| std::env::var(name).ok()?.parse().ok();
        place.agent_millicpu = number("KBO_KUBERNETES_AGENT_MILLICPU");
        place.agent_memory_mib = number("KBO_KUBERNETES_AGENT_MEMORY_MIB");
        Ok(place)
    }

    /// The same with the name of the current context, which tells the stores of two Kubernetes clusters apart.
    async fn pinned(&self) -> Result<Namespace, Error> {
        let mut place = self.place()?;
        place.context = Kubectl::new(place.clone()).context().await.map(str::to_owned);
        Ok(place)
    }

    pub(super) async fn find(&self) -> Result<Found, Error> {
        self.find_in(&self.pinned().await?).await
    }

    async fn find_in(&self, place: &Namespace) -> Result<Found, Error> {
        let kubectl = Kubectl::new(place.clone());
        let (surveyed, server) = tokio::join!(of_namespace(&kubectl), kubectl.server());
        let (mut survey, started) =
            surveyed.map_err(|error| Error::new(Outcome::Refused, &error.message).maybe_hint(error.hint))?;
        let (mut all, namespace) = (clusters::apart(&survey), &place.name);
        let is_alone = all.len() == 1;
        all.retain(|nodes| {
            nodes
                .iter()
                .any(|node| self.pod.as_ref().is_none_or(|pod| *pod == node.container))
        });
        // A cluster that is down may be the one that is meant.
        let runs = |pod: &String| all.iter().flatten().any(|node| node.container == *pod);
        let down = notes(place, |_| self.pod.is_none())
            .into_iter()
            .filter(|known| !known.containers.values().any(runs));
        let mut choices = Vec::from_iter(all.iter().map(|nodes| nodes[0].container.clone()));
        let exists = |pod: &String| survey.ignored.iter().any(|left| left.container == *pod);
        choices.extend(down.filter_map(|known| known.containers.into_values().find(exists)));
        if choices.len() > 1 {
            return Err(several(
                choices.iter().map(|pod| format!("--namespace {namespace}/{pod}")),
            ));
        }
        let Some(nodes) = all.pop() else {
            let reasons = Vec::from_iter(
                survey
                    .ignored
                    .iter()
                    .map(|left| format!("{}: {}", left.container, left.why)),
            );
            let pod = String::from_iter(self.pod.iter().map(|pod| format!(" {pod}")));
            let error = Error::new(
                Outcome::Refused,
                format!("no pod{pod} of the namespace {namespace} runs a Kafka that kbo can reach"),
            );
            return Err(error.hint(match reasons.is_empty() {
                true => "check the name and kubectl's context; if the namespace was lost, install Kafka as before"
                    .to_owned(),
                false => reasons.join("; "),
            }));
        };
        let origin = Origin {
            server,
            ..origin_of(place, &nodes, is_alone)?
        };
        survey.nodes = nodes;
        Ok(Found {
            surveys: vec![(Site::Namespace(place.clone()), survey)],
            drafting: Drafting {
                name: Some(origin.name.clone()),
                cold: Some(origin.store.display().to_string()),
                leaves_id_open: true,
                ..Drafting::default()
            },
            origin,
            started,
        })
    }

    /// `given` is the note that has named these pods.
    pub(super) async fn locate(&self, given: Option<Origin>, with_data: &[String]) -> Result<Located, Error> {
        if !with_data.is_empty() {
            return Err(Error::usage(
                "--with-data is for Compose projects: in Kubernetes, kbo backs up Kafka alone",
            ));
        }
        let place = self.pinned().await?;
        let mut located = match self.find_in(&place).await {
            Ok(mut found) => {
                if let Some(given) = given {
                    found.drafting.cold = Some(given.store.display().to_string());
                    found.drafting.name = Some(given.name.clone());
                    (found.origin.store, found.origin.name) = (given.store, given.name);
                }
                match Origin::read(&found.origin.file()).filter(|known| known.exceeds(&found.origin)) {
                    Some(known) => Located {
                        warning: Some(format!(
                            "Kafka runs in fewer pods than before; if the cluster is meant to have fewer nodes, delete {}",
                            known.file().display()
                        )),
                        ..of_note(&known, None, &[])?
                    },
                    None => {
                        let siblings = Vec::from_iter(found.surveys.iter().flat_map(|(_, survey)| left_out(survey)));
                        let located = noted(found, &[]).await?;
                        let warnings = Vec::from_iter(located.warning.into_iter().chain(siblings));
                        Located {
                            warning: (!warnings.is_empty()).then(|| warnings.join("; ")),
                            ..located
                        }
                    }
                }
            }
            // Pods that are down or gone cannot be recognised. Each node says for itself what is wrong with it.
            Err(error) => {
                let mut known = given.map_or_else(
                    || notes(&place, |name| self.pod.as_ref().is_none_or(|pod| pod == name)),
                    |given| vec![given],
                );
                let known = known
                    .pop()
                    .filter(|_| known.is_empty() && error.outcome != Outcome::Usage);
                of_note(&known.ok_or(error)?, None, &[])?
            }
        };
        // Variables take precedence over a file, but not over options.
        for access in located.config.access.values_mut() {
            if let kbo_core::config::Access::Pod(pod) = access {
                pod.namespace = place.clone();
            }
        }
        Ok(located)
    }
}

/// A warning for each pod that has the StatefulSet of a node, and is none itself. Preflight only knows that a member is missing.
fn left_out(survey: &Survey) -> impl Iterator<Item = String> {
    let set_of = |pod: &str| pod.rsplit_once('-').map(|(set, _)| set.to_owned());
    let sets = Vec::from_iter(survey.nodes.iter().filter_map(|node| set_of(&node.container)));
    let siblings =
        (survey.ignored.iter()).filter(move |left| set_of(&left.container).is_some_and(|set| sets.contains(&set)));
    siblings.map(|left| format!("the pod {} is left out: {}", left.container, left.why))
}

/// The notes of the clusters in a namespace that have such a pod.
fn notes(place: &Namespace, is_meant: impl Fn(&str) -> bool) -> Vec<Origin> {
    let mut all = Origin::all();
    all.retain(|known| {
        known.namespace.as_ref() == Some(&place.name)
            && known.engine == place.context.clone().unwrap_or_default()
            && known.containers.values().any(|name| is_meant(name))
    });
    all
}

fn origin_of(place: &Namespace, nodes: &[Surveyed], is_alone: bool) -> Result<Origin, Error> {
    let (name, store) = match notes(place, |name| nodes.iter().any(|node| node.container == name)).pop() {
        Some(known) => (known.name, known.store),
        None => {
            let owner = nodes
                .iter()
                .filter_map(|node| node.project.as_ref())
                .min()
                .filter(|_| !is_alone);
            let name = owner.map_or(place.name.clone(), |owner| format!("{}-{owner}", place.name));
            let name = String::from_iter(name.chars().take(63));
            (name.clone(), origin::store(&name, |_| true)?)
        }
    };
    Ok(Origin {
        store,
        name,
        engine: place.context.clone().unwrap_or_default(),
        namespace: Some(place.name.clone()),
        server: None,
        project: None,
        is_whole_project: is_alone,
        folder: None,
        up: None,
        containers: nodes
            .iter()
            .map(|node| (node.container.clone(), node.container.clone()))
            .collect(),
        companions: vec![],
    })
}
