//! Connects to a cluster as an ordinary client: with a client's file, or with what one of the cluster's nodes tells.

use std::path::Path;

use kbo_core::ids::NodeName;
use kbo_core::ports::endpoints::{ClientEndpoint, ClientEndpoints};
use kbo_core::ports::login::AwsKey;
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind};
use kbo_core::run::report::chain;
use kbo_kafka::client::credentials::{ClientFile, brokers_in};
use kbo_schemas::RegistryClient;

use crate::records::replay::of_kafka;
use crate::{Cancel, Cluster, Error, Outcome};

/// Reads a client's file. `bootstrap` wins over its brokers. This blocks.
pub(crate) fn client_file(
    bootstrap: &[String],
    path: Option<&Path>,
    token_command: Option<&str>,
) -> Result<ClientFile, Error> {
    let list = bootstrap.join(",");
    let wrong = || {
        Error::usage(format!("{list:?} is no list of brokers")).hint("write a host and a port, such as kafka-1:9092")
    };
    let brokers = brokers_in(&list, None).ok_or_else(wrong)?;
    ClientFile::read(brokers, path, token_command, aws_key)
        .map_err(|error| Error::usage(error.message).maybe_hint(error.hint))
}

/// Connects to the Schema Registry at `url`, or else to that of a client's file if it names one. This blocks.
pub(crate) fn schema_registry(
    file: &ClientFile,
    url: Option<&str>,
    cancel: &Cancel,
) -> Result<Option<RegistryClient>, Error> {
    let login = file
        .registry(url)
        .map_err(|error| Error::usage(error.message).maybe_hint(error.hint))?;
    let client = login.map(|login| RegistryClient::connect(login, cancel.clone()));
    client.transpose().map_err(of_kafka)
}

fn aws_key(profile: Option<&str>) -> Result<AwsKey, NodeError> {
    let error = |error| {
        NodeError::new(
            NodeErrorKind::Refused,
            format!(
                "there is no access key of AWS: {error}; for SSO or a role, set the variables that `aws configure export-credentials --format env` prints"
            ),
        )
    };
    kbo_repository::access_key(profile).map_err(error)
}

/// Enters at the first of a file's brokers that lets it in. This blocks.
pub(crate) fn enter_by_file<T>(
    file: &ClientFile,
    cancel: &Cancel,
    enter: impl Fn(ClientEndpoint) -> Result<T, NodeError>,
) -> Result<T, Error> {
    if file.brokers.is_empty() {
        return Err(Error::usage("no broker is named")
            .hint("add --bootstrap HOST:PORT, or bootstrap.servers to the file of --command-config"));
    }
    let listeners = file.brokers.iter().map(|address| Ok(file.at(address.clone())));
    first(listeners, cancel, enter).map_err(|errors| {
        // The hints for a rejected login are about kbo.toml.
        let hint = errors
            .iter()
            .find(|error| error.kind != NodeErrorKind::Refused)
            .and_then(|error| error.hint.clone());
        let hint = hint.unwrap_or_else(|| {
            "check the address, and the settings for TLS and SASL in the file of --command-config".to_owned()
        });
        joined(&errors, cancel).of("cannot connect to Kafka").hint(hint)
    })
}

/// Enters at the first listener of a node that leads to its cluster. `enter` tells the id of the cluster that it has found. This blocks.
pub(crate) fn enter_by_node<T>(
    ClientEndpoints {
        cluster_id, listeners, ..
    }: ClientEndpoints,
    cancel: &Cancel,
    enter: impl Fn(ClientEndpoint) -> Result<(String, T), NodeError>,
) -> Result<T, Error> {
    let proven = |endpoint: ClientEndpoint| {
        let address = endpoint.address.clone();
        match enter(endpoint)? {
            (found, entered) if Some(&found) == cluster_id.as_ref() => Ok(entered),
            (found, _) => Err(NodeError::new(
                NodeErrorKind::State,
                format!("from here, {address} leads to another cluster, {found}"),
            )),
        }
    };
    first(listeners, cancel, proven).map_err(|errors| joined(&errors, cancel))
}

fn first<T>(
    listeners: impl IntoIterator<Item = Result<ClientEndpoint, NodeError>>,
    cancel: &Cancel,
    enter: impl Fn(ClientEndpoint) -> Result<T, NodeError>,
) -> Result<T, Vec<NodeError>> {
    let mut errors = vec![];
    for listener in listeners.into_iter().take_while(|_| !cancel.is_asked()) {
        match listener.and_then(&enter) {
            Ok(entered) => return Ok(entered),
            Err(error) => errors.push(error),
        }
    }
    Err(errors)
}

fn joined(errors: &[NodeError], cancel: &Cancel) -> Error {
    if cancel.is_asked() {
        return Error::new(Outcome::Interrupted, "interrupted before anything was touched");
    }
    Error::new(
        Outcome::Failed,
        Vec::from_iter(errors.iter().map(|error| &*error.message)).join("; "),
    )
}

impl Cluster {
    /// Asks one broker after the other for its listeners, until `enter` succeeds with them.
    pub(crate) async fn enter<T: Send + 'static>(
        &self,
        enter: impl Fn(ClientEndpoints) -> Result<T, Error> + Clone + Send + 'static,
    ) -> Result<T, Error> {
        self.reaches_nodes()?;
        let (mut reasons, nodes) = (vec![], self.config().cluster.start_order());
        for name in nodes.iter().filter(|node| node.role.is_broker()).map(|node| &node.name) {
            let (endpoints, enter) = (self.client_endpoints(name).await, enter.clone());
            match super::transports::blocking(move || enter(endpoints?)).await? {
                Err(error) if error.outcome != Outcome::Interrupted => {
                    reasons.push(format!("{name}: {}", error.message))
                }
                ended => return ended,
            }
        }
        let text = format!(
            "cannot connect to cluster {} as a client: {}",
            self.name(),
            reasons.join("; ")
        );
        Err(Error::new(Outcome::Failed, text)
            .hint("the cluster has to run, and this machine has to reach one of its advertised.listeners; --bootstrap names other addresses"))
    }

    async fn client_endpoints(&self, name: &NodeName) -> Result<ClientEndpoints, Error> {
        let node = self
            .nodes()
            .get(name)
            .ok_or_else(|| Error::usage("it has no transport"))?;
        match self
            .unless_interrupted(node.kafka(KafkaQuestion::ClientEndpoints))
            .await?
        {
            Ok(KafkaAnswer::ClientEndpoints(endpoints)) if endpoints.cluster_id.is_some() => Ok(endpoints),
            Ok(_) => Err(Error::new(Outcome::Failed, "its log dirs have no cluster id")),
            Err(error) => Err(Error::new(Outcome::Failed, chain(&error))),
        }
    }
}
