//! One bounded try after the other to have Kafka answer, at the addresses where it may listen.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_core::ids::ClusterId;
use kbo_core::ports::listener::{ListenerFacts, Shown};
use kbo_core::ports::login::Sasl;
use kbo_core::ports::node::{Delay, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind};
use kbo_core::ports::serving::{Recipient, ServingAnswer, ServingRequest};
use kbo_core::ports::topics::{Admin, TopicsAnswer};
use parking_lot::Mutex;

use super::connection::{Attempt, ClientError};
use super::credentials::{Credentials, Login};
use super::listener::{self, Addresses, Side, Target};
use super::network::{CLOSED, Network};
use super::tls::Tls;
use super::{admin, look};
use crate::settings::config::{NodeKafkaConfig, shown};

/// Time limits for one [`Prober::ask`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// For connecting to one address.
    pub connect: Duration,
    /// For the whole call: all addresses, handshakes and requests.
    pub total: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(5),
            total: Duration::from_secs(10),
        }
    }
}

/// Sends questions to one node's Kafka.
#[derive(Debug)]
pub struct Prober {
    pub(super) config: Arc<NodeKafkaConfig>,
    addresses: Arc<Addresses>,
    pub(super) credentials: Arc<Credentials>,
    timeouts: Timeouts,
    network: Network,
    tunnel: Option<IpAddr>,
    pub(super) answered: Answered,
}

/// The address of the last successful answer, which is tried first the next time.
#[derive(Debug, Clone, Default)]
pub struct Answered(pub(super) Arc<Mutex<BTreeMap<Side, (String, u16)>>>);

impl Prober {
    /// Creates a prober for the node with this configuration.
    pub fn new(
        config: NodeKafkaConfig,
        addresses: Addresses,
        credentials: impl Into<Credentials>,
        timeouts: Timeouts,
    ) -> Self {
        Self {
            config: Arc::new(config),
            addresses: Arc::new(addresses),
            credentials: Arc::new(credentials.into()),
            timeouts,
            network: Network::default(),
            tunnel: None,
            answered: Answered::default(),
        }
    }

    /// Connects from this network.
    pub fn within(self, network: Network) -> Self {
        Self { network, ..self }
    }

    /// Asks only at this address of the container, if the listener takes connections there.
    pub fn through(self, tunnel: Option<IpAddr>) -> Self {
        Self { tunnel, ..self }
    }

    /// Stores successful addresses in `answered`, and tries them first.
    #[must_use]
    pub fn with_memory(mut self, answered: Answered) -> Self {
        self.answered = answered;
        self
    }

    /// The node's listeners, with the certificates that TLS listeners present in a handshake. Neither needs nor sends
    /// credentials.
    pub async fn look(&self) -> Vec<ListenerFacts> {
        look::look(&self.config, &self.addresses, &self.network, self.timeouts).await
    }

    /// The node's listeners without connecting to them. With `why_not`, this is recorded as the reason why TLS
    /// listeners have no certificates.
    pub fn listeners(&self, why_not: Option<&str>) -> Vec<ListenerFacts> {
        let mut listeners = look::listeners(&self.config);
        if let Some(why_not) = why_not {
            for listener in listeners.iter_mut().filter(|listener| listener.has_tls()) {
                listener.shown = Some(Shown::Nothing(why_not.to_owned()));
            }
        }
        listeners
    }

    /// Asks once, within the time limits.
    ///
    /// Temporary problems (the port is closed, the connection breaks, there is no leader yet) result in
    /// [`KafkaAnswer::NotYet`]. An error means that waiting will not help: the listener cannot be used, one side
    /// rejects the other's certificate, or the peer is not Kafka. After the future is dropped, its thread may continue
    /// until the time limit, but it changes nothing.
    pub async fn ask(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        let side = match question {
            KafkaQuestion::Quorum => Side::Controller,
            KafkaQuestion::Alive
            | KafkaQuestion::Partitions
            | KafkaQuestion::Brokers
            | KafkaQuestion::Topics
            | KafkaQuestion::ClientEndpoints
            | KafkaQuestion::AnonymousWrites => Side::Broker,
        };
        let answer = self
            .converse(side, move |attempt| {
                admin::Broker::connect(attempt, "")?.answer(question)
            })
            .await?;
        Ok(answer.unwrap_or_else(|attempts| KafkaAnswer::NotYet(Delay::of_attempts(attempts))))
    }

    /// Sends an administrative request to the node's broker, once, if that belongs to `cluster`. Problems are reported
    /// as by [`Self::ask`]. The request may still take effect after the future is dropped.
    pub async fn administer(&self, cluster: ClusterId, request: Admin) -> Result<TopicsAnswer, NodeError> {
        let answer = self
            .converse(Side::Broker, move |attempt| admin::perform(attempt, &cluster, &request))
            .await?;
        Ok(answer.unwrap_or_else(TopicsAnswer::NotYet))
    }

    /// Like [`Self::administer`], for the broker or the controller. The latter needs a broker that is `registered` to move producer ids.
    pub async fn serve(
        &self,
        cluster: ClusterId,
        request: ServingRequest,
        registered: Option<admin::Registration>,
    ) -> Result<ServingAnswer, NodeError> {
        let side = match admin::recipient(&request) {
            Recipient::Controller => Side::Controller,
            _ => Side::Broker,
        };
        let talk = move |attempt: &Attempt<'_>| admin::serve(attempt, &cluster, &request, registered);
        Ok(self.converse(side, talk).await?.unwrap_or_else(ServingAnswer::NotYet))
    }

    /// Tries `talk` at one address after the other. The inner error tells why there is no answer yet.
    async fn converse<T: Send + 'static>(
        &self,
        side: Side,
        talk: impl Fn(&Attempt<'_>) -> Result<T, ClientError> + Clone + Send + 'static,
    ) -> Result<Result<T, String>, NodeError> {
        let (mut target, login, tls) = self.prepare(side).await?;
        if self
            .tunnel
            .zip(target.candidates.first())
            .is_some_and(|(tunnel, (host, _))| *host == tunnel.to_string())
        {
            target.candidates.truncate(1);
        }
        self.put_remembered_first(side, &mut target);
        if target.candidates.is_empty() {
            let message = format!("Kafka's listener {} has no known address", target.listener);
            return Err(
                NodeError::new(NodeErrorKind::State, message).hint("set the node's host, or advertised.listeners")
            );
        }

        let deadline = Instant::now() + self.timeouts.total;
        let mut failures = Failures::new(&target.listener);
        let mut tried = Vec::new();
        for (index, (host, port)) in target.candidates.iter().enumerate() {
            // Divide the remaining time between the candidates, so that the last one gets a chance, too.
            let waiting = u32::try_from(target.candidates.len() - index).unwrap_or(u32::MAX);
            let left = deadline.saturating_duration_since(Instant::now());
            let connect = self.timeouts.connect.min(left / waiting);
            let place = shown(host, *port);
            let outcome = match resolve(host, *port, connect).await {
                Ok(mut addresses) => {
                    addresses.retain(|address| !tried.contains(address));
                    if addresses.is_empty() {
                        continue;
                    }
                    tried.extend(&addresses);
                    let is_own = addresses
                        .iter()
                        .all(|address| self.addresses.container_ips.contains(&address.ip()));
                    let server_name = target.advertised_host.clone().unwrap_or_else(|| host.clone());
                    self.ask_at(
                        talk.clone(),
                        addresses,
                        (tls.clone(), login.sasl_for(is_own)),
                        server_name,
                        connect,
                        deadline,
                    )
                    .await
                }
                Err(error) => Err(error),
            };
            match outcome {
                Ok(answer) => {
                    tracing::debug!(?side, listener = target.listener, %place, "answered");
                    self.remember(side, host, *port);
                    return Ok(Ok(answer));
                }
                Err(error) => {
                    tracing::debug!(?side, listener = target.listener, %place, ?error, "no answer");
                    failures.add(&place, error);
                }
            }
        }
        failures.verdict().map(Err).map_err(|mut error| {
            if error.kind == NodeErrorKind::Refused && !login.notes.is_empty() {
                error.message = format!("{} (not used: {})", error.message, login.notes.join("; "));
            }
            error
        })
    }

    /// Selects the listener and reads the credentials for it. Runs on a blocking thread, because opening stores takes
    /// time.
    async fn prepare(&self, side: Side) -> Result<(Target, Login, Option<Arc<Tls>>), NodeError> {
        let (config, addresses, credentials) = (self.config.clone(), self.addresses.clone(), self.credentials.clone());
        let work = move || {
            let target = listener::choose(&config, &addresses, &credentials, side)?;
            let login = credentials.login(&config, &target.listener, target.protocol)?;
            login.sasl.iter().for_each(super::sasl::token::ask_ahead);
            let tls = match &login.tls {
                Some(access) => Some(Arc::new(Tls::new(access)?)),
                None => None,
            };
            Ok((target, login, tls))
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(prepared) => prepared,
            Err(join) => Err(broken(&join)),
        }
    }

    /// Asks one candidate, on a thread that may block.
    async fn ask_at<T: Send + 'static>(
        &self,
        talk: impl Fn(&Attempt<'_>) -> Result<T, ClientError> + Send + 'static,
        addresses: Vec<SocketAddr>,
        (tls, sasl): (Option<Arc<Tls>>, Option<Sasl>),
        server_name: String,
        connect: Duration,
        deadline: Instant,
    ) -> Result<T, ClientError> {
        let node_id = self.config.node_id;
        let work = move || {
            let mut last = ClientError::Unreached("it has no address".to_owned());
            // A name may have an IPv6 and an IPv4 address, while Kafka is bound to only one of them.
            for address in addresses {
                let tls = tls.as_deref().map(|tls| (tls, server_name.as_str()));
                match talk(&Attempt {
                    address,
                    tls,
                    sasl: sasl.as_ref(),
                    connect,
                    deadline,
                    node_id,
                }) {
                    Ok(answer) => return Ok(answer),
                    Err(failed @ ClientError::Failed(_)) => return Err(failed),
                    Err(error) => last = error,
                }
            }
            Err(last)
        };
        let network = self.network.clone();
        match tokio::task::spawn_blocking(move || network.run(work)).await {
            Ok(outcome) => outcome.unwrap_or_else(|| Err(ClientError::Unreached(CLOSED.to_owned()))),
            Err(join) => Err(ClientError::Failed(broken(&join))),
        }
    }

    pub(super) fn put_remembered_first(&self, side: Side, target: &mut Target) {
        let answered = self.answered.0.lock();
        if let Some(remembered) = answered.get(&side)
            && let Some(position) = target.candidates.iter().position(|candidate| candidate == remembered)
        {
            target.candidates[..=position].rotate_right(1);
        }
    }

    fn remember(&self, side: Side, host: &str, port: u16) {
        let mut answered = self.answered.0.lock();
        answered.insert(side, (host.to_owned(), port));
    }
}

/// The reasons why the candidates failed, in the order of the attempts.
struct Failures<'a> {
    listener: &'a str,
    /// The reasons, each with its address.
    texts: Vec<String>,
    /// A permanent error, unless a more reliable address may still become ready.
    failed: Option<NodeError>,
    /// Whether a candidate looked like a Kafka that is still starting.
    starting: bool,
}

impl<'a> Failures<'a> {
    fn new(listener: &'a str) -> Self {
        Self {
            listener,
            texts: Vec::new(),
            failed: None,
            starting: false,
        }
    }

    fn add(&mut self, place: &str, error: ClientError) {
        match error {
            ClientError::Unreached(text) => self.texts.push(format!("{place}: {text}")),
            ClientError::NotYet(text) => {
                self.texts.push(format!("{place}: {text}"));
                self.starting = true;
            }
            ClientError::Failed(mut error) => {
                self.texts.push(format!("{place}: {}", error.message));
                error.message = format!("Kafka's listener {} at {place}: {}", self.listener, error.message);
                // As long as a more reliable address is closed, the peer at a less reliable one may be a different
                // node.
                if !self.starting && self.failed.is_none() {
                    self.failed = Some(error);
                }
            }
        }
    }

    fn verdict(self) -> Result<String, NodeError> {
        match self.failed {
            Some(error) => Err(error),
            None => Ok(format!(
                "Kafka's listener {} at {}",
                self.listener,
                self.texts.join("; ")
            )),
        }
    }
}

fn broken(join: &tokio::task::JoinError) -> NodeError {
    let how = if join.is_panic() { "it panicked" } else { "it was ended" };
    NodeError::new(NodeErrorKind::Agent, format!("the probe itself failed: {how}"))
}

/// Resolves a host. A name may take a while, so there is a time limit.
pub(super) async fn resolve(host: &str, port: u16, limit: Duration) -> Result<Vec<SocketAddr>, ClientError> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    match tokio::time::timeout(limit, tokio::net::lookup_host((host, port))).await {
        Ok(Ok(addresses)) => Ok(addresses.collect()),
        Ok(Err(_)) => Err(ClientError::Unreached("the name does not resolve".to_owned())),
        Err(_) => Err(ClientError::Unreached("the name did not resolve in time".to_owned())),
    }
}
