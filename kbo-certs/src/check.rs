//! Checks whether a set is fit for use. The result is data, for tables and `--json`, and for [`crate::make()`], which
//! refuses a set with errors.

mod chain;
mod fault;
mod hosts;
mod keys;
mod times;
mod uses;

pub use hosts::covers;
use jiff::Timestamp;
use serde::Serialize;
use times::Part;
pub use times::warned_ahead;

use crate::certificate::{Facts, Parsed};
use crate::public_key::Algorithm;
use crate::set::WildcardSet;

/// What a set must be suitable for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expectation {
    /// Hosts for which it must be valid.
    pub hosts: Vec<Host>,
    /// The time at which the certificates must be valid.
    pub now: Timestamp,
    /// Warn this many days before a certificate expires. `None` depends on its lifetime: see [`warned_ahead`].
    pub warn_days: Option<u32>,
    /// Whether nodes use the certificate as clients too (`ssl.client.auth`). If so, a certificate for servers only is an
    /// error, otherwise a warning.
    pub mutual_tls: bool,
    /// Whether Kafka will read the key from PEM, which supports fewer key types than Java does. [`crate::make()`]
    /// determines this itself.
    pub pem: bool,
}

impl Expectation {
    /// No hosts, no mutual TLS, no PEM.
    pub fn at(now: Timestamp) -> Self {
        Self {
            hosts: vec![],
            now,
            warn_days: None,
            mutual_tls: false,
            pem: false,
        }
    }
}

/// A host name under which a node is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Host {
    /// The name of the node.
    pub node: String,
    /// Host name or address, without a port.
    pub host: String,
}

/// The result of a check. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Properties of the certificate.
    pub certificate: Facts,
    /// Whole days until it expires; negative if it has expired.
    pub days_left: i64,
    /// Algorithm of the private key; `None` if there is no key.
    pub key: Option<Algorithm>,
    /// The intermediate authorities of the chain, in order, without the root.
    pub intermediates: Vec<Facts>,
    /// Certificates that the truststore will trust.
    pub anchors: Vec<Facts>,
    /// Findings, most severe first.
    pub findings: Vec<Finding>,
    /// When the first certificate in the set's own chain expires.
    #[serde(skip)]
    ends: Timestamp,
    /// The time of the check.
    #[serde(skip)]
    now: Timestamp,
}

/// One thing that [`check()`] has to say about a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Whether the set can still be used.
    pub severity: Severity,
    /// The kind of problem, for programs; in snake case in JSON.
    pub code: Code,
    /// The node concerned, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Description of the problem.
    pub text: String,
    /// What to do about it; `None` if there is no advice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

/// Whether a finding makes the certificates unusable, or only needs a look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Information only.
    Note,
    /// Something needs attention soon.
    Warning,
    /// The set cannot be used.
    Error,
}

/// Type of a finding. The names in JSON are stable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// There is no private key.
    KeyMissing,
    /// The private key does not belong to the certificate.
    KeyMismatch,
    /// A key in the chain is too short.
    KeyTooSmall,
    /// Java does not support the key's algorithm in TLS.
    KeyUnsupported,
    /// Kafka cannot read the key from PEM.
    KeyNotForPem,
    /// The key is Ed25519, which not every Java supports.
    Ed25519,
    /// The certificate's issuer is missing.
    ChainMissing,
    /// The chain does not verify.
    ChainInvalid,
    /// The certificate is self-signed.
    SelfSigned,
    /// The chain ends at an intermediate authority.
    NoRoot,
    /// A certificate has expired.
    Expired,
    /// A certificate is not valid yet.
    NotYetValid,
    /// A certificate expires soon.
    ExpiresSoon,
    /// The certificate is not valid for a host.
    HostNotCovered,
    /// TLS clients reject the host name itself, whatever the certificate.
    HostInvalid,
    /// There were no hosts to check.
    NoHosts,
    /// A certificate is signed with SHA-1 or MD5.
    WeakSignature,
    /// Java does not accept the signature algorithm of a certificate in TLS.
    SignatureUnsupported,
    /// The certificate was issued for testing.
    Staging,
    /// The certificate is not valid for servers.
    NotForServers,
    /// The certificate is not valid for clients.
    NotForClients,
    /// The key usage does not allow what the key is needed for.
    KeyUsage,
    /// Something in the files was ignored.
    SetAside,
    /// A listener presents no certificate.
    NotShown,
    /// A listener presents another certificate.
    NotDeployed,
}

impl Code {
    /// Its name in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::KeyMissing => "key_missing",
            Self::KeyMismatch => "key_mismatch",
            Self::KeyTooSmall => "key_too_small",
            Self::KeyUnsupported => "key_unsupported",
            Self::KeyNotForPem => "key_not_for_pem",
            Self::Ed25519 => "ed25519",
            Self::ChainMissing => "chain_missing",
            Self::ChainInvalid => "chain_invalid",
            Self::SelfSigned => "self_signed",
            Self::NoRoot => "no_root",
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::ExpiresSoon => "expires_soon",
            Self::HostNotCovered => "host_not_covered",
            Self::HostInvalid => "host_invalid",
            Self::NoHosts => "no_hosts",
            Self::WeakSignature => "weak_signature",
            Self::SignatureUnsupported => "signature_unsupported",
            Self::Staging => "staging",
            Self::NotForServers => "not_for_servers",
            Self::NotForClients => "not_for_clients",
            Self::KeyUsage => "key_usage",
            Self::SetAside => "set_aside",
            Self::NotShown => "not_shown",
            Self::NotDeployed => "not_deployed",
        }
    }
}

impl Report {
    /// The highest severity among the findings; `None` if there are none.
    pub fn worst(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }

    /// Whether stores may be created from the set.
    pub fn is_good(&self) -> bool {
        self.errors().next().is_none()
    }

    /// Whether expired certificates are the set's only errors.
    pub fn is_only_expired(&self) -> bool {
        !self.is_good() && self.errors().all(|finding| finding.code == Code::Expired)
    }

    /// When the set stops working: the earliest expiry of the certificate and the authorities that it needs. The root and
    /// additional authorities do not count, since Java does not check the dates of trusted certificates.
    pub fn ends(&self) -> Timestamp {
        self.ends
    }

    /// Whole days until [`Report::ends`]; negative after that. [`Report::days_left`] covers the certificate alone, which
    /// may be valid longer.
    pub fn days_left_of_chain(&self) -> i64 {
        days(self.ends, self.now)
    }

    /// Findings of severity [`Severity::Error`].
    pub fn errors(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(|finding| finding.severity == Severity::Error)
    }

    /// Findings of severity [`Severity::Warning`].
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(|finding| finding.severity == Severity::Warning)
    }

    fn add(&mut self, severity: Severity, code: Code, text: impl Into<String>, remedy: &str) {
        let remedy = (!remedy.is_empty()).then(|| remedy.to_owned());
        self.findings.push(Finding {
            severity,
            code,
            node: None,
            text: text.into(),
            remedy,
        });
    }
}

/// Checks a set against what is expected of it. Every problem becomes a finding of the report.
pub fn check(set: &WildcardSet, expected: &Expectation) -> Report {
    let leaf = set.leaf();
    let facts = |parsed: &Parsed| parsed.facts().clone();
    let needed = set.served().iter().filter(|one| set.spare() != Some(*one));
    let ends = needed.map(|one| one.facts().not_after).min();
    let mut report = Report {
        certificate: facts(leaf),
        days_left: days(leaf.facts().not_after, expected.now),
        key: set.key().map(crate::key::Key::algorithm),
        intermediates: set.served()[1..].iter().map(facts).collect(),
        anchors: set.anchors().into_iter().map(facts).collect(),
        findings: vec![],
        ends: ends.unwrap_or(leaf.facts().not_after),
        now: expected.now,
    };
    keys::pair(&mut report, set, expected);
    for one in all(set) {
        let is_served = set.served().contains(one);
        let part = if one == leaf {
            Part::Leaf
        } else if is_served && set.spare() != Some(one) {
            Part::Issuer
        } else {
            Part::Trusted
        };
        times::check(&mut report, one.facts(), part, expected);
        // A certificate that is only trusted does not matter, unless it is the leaf's only issuer.
        let counts = is_served || set.served().len() == 1 && set.root() == Some(one);
        let gravity = if counts { Severity::Error } else { Severity::Warning };
        keys::strength(&mut report, one.facts(), gravity);
        // Nobody checks the signature of a root.
        if is_served && !one.is_self_signed() {
            keys::signature(&mut report, one, set.anchors().contains(&one));
        }
    }
    chain::check(&mut report, set);
    uses::check(&mut report, set, expected);
    hosts::check(&mut report, leaf.facts(), &expected.hosts);
    for note in set.notes() {
        report.add(
            Severity::Note,
            Code::SetAside,
            format!("{} {}", note.file, note.text),
            "",
        );
    }
    // The sort is stable: findings of equal severity keep their order.
    report
        .findings
        .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    report
}

fn days(until: Timestamp, now: Timestamp) -> i64 {
    until.duration_since(now).as_secs().div_euclid(24 * 60 * 60)
}

/// The served chain and the anchors, without duplicates.
fn all(set: &WildcardSet) -> Vec<&Parsed> {
    let mut all: Vec<&Parsed> = set.served().iter().collect();
    for anchor in set.anchors() {
        if !all.contains(&anchor) {
            all.push(anchor);
        }
    }
    all
}
