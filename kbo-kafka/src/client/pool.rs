//! The connections to the brokers of one cluster.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use kbo_core::ids::ClusterId;
use kbo_core::ports::endpoints::ClientEndpoint;
use kbo_core::ports::login::Proof;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use parking_lot::Mutex;

use super::admin::{Broker, serve};
use super::connection::{Attempt, ClientError};
use super::sasl::token;
use super::tls::Tls;

/// Time limits for connecting, and for all requests on a connection.
const CONNECT: Duration = Duration::from_secs(5);
const CONNECTION: Duration = Duration::from_secs(40);

/// Every method blocks, and makes one attempt.
pub struct Client {
    endpoint: ClientEndpoint,
    tls: Option<Tls>,
    /// What the first connection has shown. All others have to show the same.
    cluster_id: Option<String>,
    /// `host:port` of every broker.
    brokers: Vec<String>,
    /// The hint for a request that is not authorised.
    acls: &'static str,
    limit: Duration,
    /// Connections that are not in use, with the time at which they were made.
    idle: Mutex<BTreeMap<String, Vec<(Instant, Broker)>>>,
}

impl Client {
    /// For one broker that listens without TLS and passwords, as those of rehearsals and branches do.
    pub fn at(address: SocketAddr) -> Self {
        Self::new(ClientEndpoint::open(address.to_string()), None, "")
    }

    /// Gives each connection this time in place of the usual.
    #[must_use]
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    fn new(endpoint: ClientEndpoint, tls: Option<Tls>, acls: &'static str) -> Self {
        Self {
            brokers: vec![endpoint.address.clone()],
            endpoint,
            tls,
            cluster_id: None,
            acls,
            limit: CONNECTION,
            idle: Mutex::default(),
        }
    }

    /// Logs in, and asks which cluster this is. From then on, only the addresses count that its brokers advertise.
    pub(crate) fn enter(endpoint: ClientEndpoint, acls: &'static str) -> Result<Self, ClientError> {
        let tls = endpoint.tls.as_ref().map(Tls::trusting).transpose()?;
        let mut client = Self::new(endpoint, tls, acls);
        let metadata = client.ask_any(|broker| broker.metadata(&[]))?;
        (client.cluster_id, client.brokers) = (Some(metadata.id), metadata.brokers.into_values().collect());
        let mechanism = client.ask_any(|broker| Ok(broker.mechanism())).map_err(|error| {
            error.about(&format!(
                "{} advertises brokers that cannot be used from here",
                client.endpoint.address
            ))
        })?;
        if let Some(sasl) = &mut client.endpoint.sasl {
            sasl.mechanisms = mechanism.into_iter().collect();
        }
        Ok(client)
    }

    pub(crate) fn cluster_id(&self) -> &str {
        self.cluster_id.as_deref().unwrap_or_default()
    }

    pub(crate) fn brokers(&self) -> &[String] {
        &self.brokers
    }

    /// Asks the broker for which it was made.
    pub fn ask<T>(&self, question: impl FnOnce(&mut Broker) -> Result<T, ClientError>) -> Result<T, ClientError> {
        self.converse(
            &self.endpoint.address,
            self.connection(&self.endpoint.address)?,
            question,
        )
    }

    /// Has that broker answer as a node's does after a restore.
    pub fn serve(&self, cluster: &ClusterId, request: &ServingRequest) -> Result<ServingAnswer, ClientError> {
        self.reach(&self.endpoint.address, |attempt| serve(attempt, cluster, request, None))
    }

    /// Asks any broker.
    pub(crate) fn ask_any<T>(
        &self,
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.ask_at(&self.brokers, question)
    }

    /// Asks the first of these brokers that can be reached. An error names it.
    pub(crate) fn ask_at<T>(
        &self,
        brokers: &[impl AsRef<str>],
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut last = ClientError::NotYet("no broker is registered".to_owned());
        for address in brokers.iter().map(AsRef::as_ref) {
            match self.connection(address) {
                Ok(connection) => {
                    return self
                        .converse(address, connection, question)
                        .map_err(|error| error.about(address));
                }
                Err(error) if error.may_pass() => last = error.about(address),
                Err(error) => return Err(error.about(address)),
            }
        }
        Err(last)
    }

    /// Fails if any broker refuses the login, or if another cluster answers at any of its addresses.
    pub(crate) fn prove_brokers(&self) -> Result<(), ClientError> {
        for broker in &self.brokers {
            for address in broker.to_socket_addrs().into_iter().flatten() {
                if let Err(error @ ClientError::Failed(_)) = self.connect(&self.attempt(broker, address)) {
                    return Err(error.about(broker));
                }
            }
        }
        Ok(())
    }

    /// A connection has one deadline for all its requests, so it is used again only while most of its time is left.
    fn connection(&self, address: &str) -> Result<(Instant, Broker), ClientError> {
        let idle = self.idle.lock().get_mut(address).and_then(|idle| {
            idle.retain(|(since, broker)| since.elapsed() < self.limit / 4 && broker.is_open());
            idle.pop()
        });
        match idle {
            Some(idle) => Ok(idle),
            None => Ok((Instant::now(), self.reach(address, |attempt| self.connect(attempt))?)),
        }
    }

    /// A connection is dropped after any error, because it may have an unread answer.
    fn converse<T>(
        &self,
        address: &str,
        (since, mut broker): (Instant, Broker),
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let answer = question(&mut broker)?;
        self.idle
            .lock()
            .entry(address.to_owned())
            .or_default()
            .push((since, broker));
        Ok(answer)
    }

    /// Tries the addresses of a name in their order.
    fn reach<T>(&self, broker: &str, talk: impl Fn(&Attempt<'_>) -> Result<T, ClientError>) -> Result<T, ClientError> {
        // A command may ask a person, and that must not use up the time of the connection.
        if let Some(Proof::Token(source, _)) = self.endpoint.sasl.as_ref().map(|sasl| &sasl.proof) {
            token::current(source)?;
        }
        let mut last = ClientError::Unreached("the name does not resolve".to_owned());
        for address in broker.to_socket_addrs().into_iter().flatten() {
            match talk(&self.attempt(broker, address)) {
                Err(error) if error.may_pass() => last = error,
                ended => return ended,
            }
        }
        Err(last)
    }

    fn attempt<'a>(&'a self, broker: &'a str, address: SocketAddr) -> Attempt<'a> {
        let host = broker.rsplit_once(':').map_or(broker, |(host, _)| host);
        Attempt {
            address,
            tls: self.tls.as_ref().map(|tls| (tls, host.trim_matches(['[', ']']))),
            sasl: self.endpoint.sasl.as_ref(),
            connect: CONNECT,
            deadline: Instant::now() + self.limit,
            node_id: None,
        }
    }

    fn connect(&self, attempt: &Attempt<'_>) -> Result<Broker, ClientError> {
        let mut broker = Broker::connect(attempt, self.acls)?;
        let Some(meant) = &self.cluster_id else {
            return Ok(broker);
        };
        let found = broker.metadata(&[])?.id;
        if found == *meant {
            return Ok(broker);
        }
        let text = format!("another Kafka answers there: its cluster id is {found}, and not {meant}");
        Err(ClientError::Failed(NodeError::new(NodeErrorKind::State, text).hint(
            "the addresses that the brokers advertise must lead to them from this machine; through a tunnel, forward those very addresses",
        )))
    }
}
