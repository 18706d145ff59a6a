//! Inspects a node's listeners and the certificates that they present in a TLS handshake.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use kbo_core::ports::listener::{ListenerFacts, Shown};
use openssl::error::ErrorStack;
use openssl::ssl::{HandshakeError, Ssl, SslContext, SslMethod, SslOptions, SslRef, SslVerifyMode};

use super::connection::{DeadlineStream, plain};
use super::listener::{self, Addresses, Side};
use super::network::{CLOSED, Network};
use super::prober::{Timeouts, resolve};
use crate::settings::config::{Endpoint, NodeKafkaConfig, shown};

/// The node's listeners according to its configuration. Does not connect to any of them.
pub(super) fn listeners(config: &NodeKafkaConfig) -> Vec<ListenerFacts> {
    let facts = config.listeners.iter().map(|endpoint| {
        let side = side_of(config, endpoint);
        let advertised = listener::advertised(config, endpoint, side).map(|(host, _)| host);
        let bound = (!endpoint.is_wildcard()).then(|| endpoint.host.clone());
        ListenerFacts {
            name: endpoint.name.clone(),
            protocol: listener::protocol_name(config, &endpoint.name).to_owned(),
            host: advertised.or(bound),
            port: endpoint.port,
            controller: side == Side::Controller,
            mutual_tls: listener::asks_nodes(config, &endpoint.name),
            shown: None,
        }
    });
    facts.collect()
}

fn side_of(config: &NodeKafkaConfig, endpoint: &Endpoint) -> Side {
    if config.controller_listener_names.contains(&endpoint.name) {
        Side::Controller
    } else {
        Side::Broker
    }
}

/// The same, with the certificates of all TLS listeners. They are inspected concurrently.
pub(super) async fn look(
    config: &NodeKafkaConfig,
    addresses: &Addresses,
    network: &Network,
    timeouts: Timeouts,
) -> Vec<ListenerFacts> {
    let looking = listeners(config).into_iter().zip(&config.listeners);
    let looking = looking.map(|(mut facts, endpoint)| async move {
        if facts.has_tls() {
            let advertised = listener::advertised(config, endpoint, side_of(config, endpoint));
            let candidates = listener::candidates(endpoint, advertised.as_ref(), addresses);
            facts.shown = Some(look_at(candidates, facts.host.clone(), network, timeouts).await);
        }
        facts
    });
    futures_util::future::join_all(looking).await
}

/// Tries the candidates in order. The first one that presents a certificate decides.
async fn look_at(candidates: Vec<(String, u16)>, name: Option<String>, network: &Network, timeouts: Timeouts) -> Shown {
    let deadline = Instant::now() + timeouts.total;
    let mut failures = Vec::new();
    for (index, (host, port)) in candidates.iter().enumerate() {
        let waiting = u32::try_from(candidates.len() - index).unwrap_or(u32::MAX);
        let left = deadline.saturating_duration_since(Instant::now());
        let connect = timeouts.connect.min(left / waiting);
        let place = shown(host, *port);
        let addresses = match resolve(host, *port, connect).await {
            Ok(addresses) => addresses,
            Err(error) => {
                failures.push(format!("{place}: {error}"));
                continue;
            }
        };
        for address in addresses {
            let name = name.clone().unwrap_or_else(|| host.clone());
            let network = network.clone();
            let shaking = move || {
                let shaken = network.run(|| shake_hands(address, &name, connect, deadline));
                shaken.unwrap_or_else(|| Err(CLOSED.to_owned()))
            };
            match tokio::task::spawn_blocking(shaking).await {
                Ok(Ok(chain)) => return Shown::Chain(chain),
                Ok(Err(why)) => failures.push(format!("{place}: {why}")),
                Err(_) => failures.push(format!("{place}: the inspection itself failed")),
            }
        }
    }
    if failures.is_empty() {
        failures.push("it has no known address".to_owned());
    }
    Shown::Nothing(failures.join("; "))
}

/// Returns the peer's certificate chain. It is not verified, and the connection ends after the handshake.
fn shake_hands(address: SocketAddr, name: &str, connect: Duration, deadline: Instant) -> Result<Vec<Vec<u8>>, String> {
    let left = deadline.saturating_duration_since(Instant::now()).min(connect);
    if left.is_zero() {
        return Err("no time left to try it".to_owned());
    }
    let stream = TcpStream::connect_timeout(&address, left).map_err(|error| plain(&error))?;
    let stream = DeadlineStream { stream, deadline };
    let ssl = session(name).map_err(|_| "the TLS library failed".to_owned())?;
    match ssl.connect(stream) {
        Ok(stream) => chain(stream.ssl()).ok_or_else(|| "it presented no certificate".to_owned()),
        Err(HandshakeError::SetupFailure(_)) => Err("the TLS library failed".to_owned()),
        // A peer that requires a client certificate has already presented its own before it rejects the connection.
        Err(HandshakeError::Failure(half) | HandshakeError::WouldBlock(half)) => chain(half.ssl()).ok_or_else(|| {
            let error = half.error();
            match (error.io_error(), error.ssl_error()) {
                (Some(io), _) => format!("{} during the TLS handshake", plain(io)),
                (None, Some(stack)) => {
                    let first = stack.errors().first();
                    let reason = first.and_then(|error| error.reason());
                    format!(
                        "the TLS handshake failed ({})",
                        reason.unwrap_or("the connection broke")
                    )
                }
                (None, None) => "closed the connection during the TLS handshake".to_owned(),
            }
        }),
    }
}

fn session(name: &str) -> Result<Ssl, ErrorStack> {
    let mut builder = SslContext::builder(SslMethod::tls_client())?;
    builder.set_verify(SslVerifyMode::NONE);
    builder.set_options(SslOptions::IGNORE_UNEXPECTED_EOF);
    // Accept weak certificates as well, so that they can be reported.
    builder.set_security_level(0);
    let mut ssl = Ssl::new(&builder.build())?;
    if name.parse::<IpAddr>().is_err() {
        ssl.set_hostname(name)?;
    }
    Ok(ssl)
}

fn chain(ssl: &SslRef) -> Option<Vec<Vec<u8>>> {
    let chain: Vec<Vec<u8>> = ssl
        .peer_cert_chain()?
        .iter()
        .map(|certificate| certificate.to_der().ok())
        .collect::<Option<_>>()?;
    (!chain.is_empty()).then_some(chain)
}
