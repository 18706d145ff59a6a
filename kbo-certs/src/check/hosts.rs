//! Checks that the certificate is valid for the hosts, by the rules of Java and OpenSSL.

use std::net::IpAddr;

use kbo_core::config::ssh_config::matches;

use super::{Code, Finding, Host, Report, Severity};
use crate::certificate::Facts;

pub(super) fn check(report: &mut Report, facts: &Facts, hosts: &[Host]) {
    if hosts.is_empty() {
        report.add(
            Severity::Warning,
            Code::NoHosts,
            "there were no hosts to compare with the certificate's names",
            "",
        );
    }
    for host in hosts {
        if let Some(why) = refused(&host.host) {
            report.findings.push(Finding {
                severity: Severity::Error,
                code: Code::HostInvalid,
                node: Some(host.node.clone()),
                text: format!(
                    "{}: Java rejects the host name {} in TLS, whatever the certificate: {why}",
                    host.node, host.host
                ),
                remedy: Some(
                    "give the node a DNS name of letters, digits and hyphens, and let it advertise that name (advertised.listeners)"
                        .to_owned(),
                ),
            });
        } else if !is_covered(facts, &host.host) {
            let Host { node, host } = host;
            let (severity, text, remedy) = match in_java(facts, host) {
                Some((why, remedy)) => (
                    Severity::Warning,
                    format!("{node}: Java accepts the certificate for {host}, but some clients do not: {why}"),
                    remedy.to_owned(),
                ),
                None => (
                    Severity::Error,
                    format!(
                        "{node}: the certificate is not valid for {host}, only for {}",
                        names(facts)
                    ),
                    remedy(facts, host),
                ),
            };
            report.findings.push(Finding {
                severity,
                code: Code::HostNotCovered,
                node: Some(node.clone()),
                text,
                remedy: Some(remedy),
            });
        }
    }
}

/// Why TLS clients reject a host name itself. The rules are those of STD 3, which Java checks before it looks at any
/// certificate. OpenSSL's wildcards do not match underscores either. Names in other scripts are handled separately.
fn refused(host: &str) -> Option<&'static str> {
    let name = host.strip_suffix('.').unwrap_or(host);
    if address(host).is_some() || !name.is_ascii() {
        return None;
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let any = |fits: fn(&str) -> bool| name.split('.').any(fits);
    if name.contains('_') {
        Some("it contains an underscore")
    } else if !name.bytes().all(is_allowed) {
        Some("it contains characters other than letters, digits and hyphens")
    } else if any(str::is_empty) {
        Some("it contains an empty label")
    } else if any(|label| label.starts_with('-') || label.ends_with('-')) {
        Some("a label begins or ends with a hyphen")
    } else if any(|label| label.len() > 63) || name.len() > 253 {
        Some("it is too long (at most 63 characters per label, 253 in total)")
    } else {
        None
    }
}

fn is_covered(facts: &Facts, host: &str) -> bool {
    match address(host) {
        Some(address) => facts.addresses.contains(&address),
        None => facts.dns_names.iter().any(|name| covers(name, host)),
    }
}

/// Whether a certificate's name matches a host name for every client. `*` stands for exactly one label, the first, and
/// never matches an address. Case and a trailing dot of the host are ignored. A certificate's name with a trailing dot
/// matches nothing, and hosts in other scripts must be given in their DNS form (`xn--`).
pub fn covers(name: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() || name.is_empty() || address(host).is_some() || host.split('.').any(str::is_empty) {
        return false;
    }
    match name.strip_prefix("*.") {
        // Like browsers and OpenSSL: `*.org` matches nothing.
        Some(parent) => host.split_once('.').is_some_and(|(_, rest)| {
            rest.eq_ignore_ascii_case(parent) && parent.contains('.') && !parent.contains('*')
        }),
        None => !name.contains('*') && name.eq_ignore_ascii_case(host),
    }
}

/// Why a certificate is valid for a host in Java but not for all clients, with the remedy. `None` if even Java rejects
/// it.
fn in_java(facts: &Facts, host: &str) -> Option<(&'static str, &'static str)> {
    let name = facts.host_names().iter().find(|name| java_covers(name, host))?;
    Some(if facts.dns_names.is_empty() {
        (
            "the name is only in its subject (CN)",
            "request a new certificate with the node names as subject alternative names (subjectAltName)",
        )
    } else if name.strip_prefix("*.").is_some_and(|parent| !parent.contains('.')) {
        (
            "OpenSSL (librdkafka, Python) does not accept a wildcard directly below a top-level domain",
            "request a certificate with the full node names, or use a domain with two labels (*.kafka.lan)",
        )
    } else {
        (
            "Python, Go and others accept * only in place of the whole first label",
            "request a certificate with the full node names, or with a wildcard such as *.example.org",
        )
    })
}

/// Compares names like `sun.security.util.HostnameChecker`: each `*` matches any part of one label, provided that a dot
/// follows the last `*`.
fn java_covers(name: &str, host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'*');
    let is_name = name.bytes().all(is_allowed) && !name.ends_with('.');
    let ends_in_labels = name.rsplit_once('*').is_none_or(|(_, rest)| rest.contains('.'));
    if address(host).is_some() || !is_name || !ends_in_labels {
        return false;
    }
    let (name, host) = (name.to_ascii_lowercase(), host.to_ascii_lowercase());
    let host = host.strip_suffix('.').unwrap_or(&host);
    name.split('.').count() == host.split('.').count()
        && name
            .split('.')
            .zip(host.split('.'))
            .all(|(pattern, label)| matches(pattern, label))
}

fn address(host: &str) -> Option<IpAddr> {
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
        .parse()
        .ok()
}

fn names(facts: &Facts) -> String {
    let addresses = facts.addresses.iter().map(IpAddr::to_string);
    let all: Vec<String> = facts.host_names().iter().cloned().chain(addresses).collect();
    if all.is_empty() {
        "no hosts".to_owned()
    } else {
        all.join(", ")
    }
}

fn remedy(facts: &Facts, host: &str) -> String {
    if address(host).is_some() {
        return "a wildcard never matches an address: let the node advertise its name (advertised.listeners), or request a certificate with the address".to_owned();
    }
    if !host.is_ascii() {
        return "let the node advertise the DNS form of its name (xn--…; advertised.listeners)".to_owned();
    }
    let below = facts
        .dns_names
        .iter()
        .filter_map(|name| name.strip_prefix("*."))
        .any(|parent| {
            let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
            host.ends_with(&format!(".{}", parent.to_ascii_lowercase()))
        });
    if below {
        "a wildcard matches one label only: let the node advertise a name directly below the domain, or request a certificate with this name".to_owned()
    } else {
        "request a certificate for this name, or correct the name that the node advertises (advertised.listeners)"
            .to_owned()
    }
}
