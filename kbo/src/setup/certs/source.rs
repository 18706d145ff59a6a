//! Loads the set in `certs.source`, and checks it against the hosts of the nodes.

use std::cmp::Reverse;
use std::path::Path;

use jiff::Timestamp;
use kbo_certs::certificate::read_all;
use kbo_certs::check::{Code, Finding, Severity};
use kbo_certs::folder::{FolderError, without_number};
use kbo_certs::key::KeyError;
use kbo_certs::{Expectation, Layout, Options, Report, SetError, WildcardSet};
use kbo_core::config::certs::{Certs, StoreFormat};
use kbo_transport::carriers::ssh::read_passphrase;

use super::hosts::{self, NodeHosts};
use super::output;
use crate::{Cluster, Error, Outcome};

/// A set of certificates with the results of its check.
pub(super) struct CheckedSet {
    pub(super) set: WildcardSet,
    pub(super) expected: Expectation,
    pub(super) hosts: Vec<NodeHosts>,
    pub(super) report: Report,
}

pub(super) async fn load_and_check(
    cluster: &Cluster,
    warn_days: Option<u32>,
    offline: bool,
) -> Result<CheckedSet, Error> {
    let (certs, now) = (&cluster.config().certs, Timestamp::now());
    let set = load(certs, now)?;
    let hosts = hosts::of_nodes(cluster, offline).await;
    let mut template = template(certs, &hosts, now);
    template.warn_days = warn_days.or(template.warn_days);
    let (expected, report) = check_set(certs, (&set, set.has_free_name()), &hosts, &template);
    Ok(CheckedSet {
        set,
        expected,
        hosts,
        report,
    })
}

/// What the cluster expects of a set, except for the hosts.
pub(super) fn template(certs: &Certs, nodes: &[NodeHosts], now: Timestamp) -> Expectation {
    Expectation {
        warn_days: certs.warn_days,
        mutual_tls: nodes.iter().any(|node| node.mutual_tls),
        pem: certs.formats.contains(&StoreFormat::Pem),
        ..Expectation::at(now)
    }
}

/// Checks a set against the hosts of the nodes, which are the only missing part of `template`. The flag tells whether
/// the set was found by a name that need not be a domain.
pub(super) fn check_set(
    certs: &Certs,
    (set, is_free): (&WildcardSet, bool),
    hosts: &[NodeHosts],
    template: &Expectation,
) -> (Expectation, Report) {
    let expectation = |is_sure| Expectation {
        hosts: hosts::hosts(hosts, is_sure),
        ..template.clone()
    };
    let expected = expectation(true);
    let mut report = kbo_certs::check(set, &expected);
    of_its_domain(&mut report, &expected, certs.domain.as_deref(), is_free);
    // Hosts that are only assumed cause warnings, not errors.
    let guessed = expectation(false);
    if !guessed.hosts.is_empty() {
        report.findings.retain(|finding| finding.code != Code::NoHosts);
        let guessed = kbo_certs::check(set, &guessed).findings.into_iter();
        report.findings.extend(
            guessed
                .filter(|finding| matches!(finding.code, Code::HostNotCovered | Code::HostInvalid))
                .map(|finding| Finding {
                    severity: Severity::Warning,
                    remedy: Some(format!(
                        "node {0}: set certs_hosts to the hosts that clients connect to, or let kbo query the node",
                        finding.node.as_deref().unwrap_or_default()
                    )),
                    ..finding
                }),
        );
    }
    report.findings.sort_by_key(|finding| Reverse(finding.severity));
    (expected, report)
}

/// If no host is known for certain, the set can only be compared with `certs.domain`. This may be the name of a
/// certificate in certbot, which is usually a domain but need not be.
fn of_its_domain(report: &mut Report, expected: &Expectation, domain: Option<&str>, is_free: bool) {
    let Some(domain) = domain.filter(|_| expected.hosts.is_empty()) else {
        return;
    };
    let domain = domain.trim_matches('.').to_ascii_lowercase();
    let domain = without_number(&domain);
    if !domain.contains('.') {
        return;
    }
    let names = report.certificate.host_names();
    let is_of = |name: &String| {
        let name = name.to_ascii_lowercase();
        name.strip_suffix(domain)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if names.iter().any(is_of) {
        return;
    }
    let names = match names.is_empty() {
        true => "no name".to_owned(),
        false => names.join(", "),
    };
    let finding = Finding {
        severity: if is_free { Severity::Warning } else { Severity::Error },
        code: Code::HostNotCovered,
        node: None,
        text: format!("the certificate is for {names}, not for a name in {domain} (certs.domain)"),
        remedy: Some(format!(
            "put the set of {domain} into certs.source, or correct certs.domain"
        )),
    };
    report.findings.insert(0, finding);
}

/// The hint with all keys that `[certs]` lacks, so that one edit is enough.
pub(super) fn missing_keys(certs: &Certs) -> String {
    let mut keys = vec![];
    if certs.source.is_none() && certs.files.is_empty() {
        keys.push("source = \"/data/certificates\"");
    }
    if certs.password.is_none() && certs.needs_password() {
        keys.push("password_file, password_command or password_env, to make stores");
    }
    if certs.dir.is_none() {
        keys.push("dir = \"/data/cluster/certificates\", to deploy them");
    }
    format!("set under [certs]: {}", keys.join("; "))
}

fn load(certs: &Certs, now: Timestamp) -> Result<WildcardSet, Error> {
    // certs.files may contain only absolute paths. Then certs.source is not needed.
    let anywhere = (!certs.files.is_empty()).then_some(Path::new("/"));
    let Some(source) = certs.source.as_deref().or(anywhere) else {
        let text = "certs.source is not set: the directory where the ACME client puts certificates";
        return Err(Error::usage(text).hint(missing_keys(certs)));
    };
    let passphrase = certs
        .key_passphrase_file
        .as_deref()
        .map(|file| read_passphrase(file, "passphrase"))
        .transpose();
    let passphrase = passphrase.map_err(|error| Error::usage(format!("certs.key_passphrase_file: {error}")))?;
    let mut roots = vec![];
    for path in &certs.roots {
        let wrong = |why: String| Error::usage(format!("certs.roots: {}: {why}", path.display()));
        let bytes = output::read_bounded(path).map_err(|error| wrong(error.to_string()))?;
        roots.extend(read_all(&bytes).map_err(|error| wrong(error.to_string()))?);
    }
    let layout = Layout {
        names: certs.names.clone(),
        domain: certs.domain.clone(),
        files: certs.files.clone(),
    };
    let options = Options { passphrase, roots, now };
    WildcardSet::load(source, &layout, &options).map_err(|error| {
        let outcome = match &error {
            SetError::Folder(_) => Outcome::Usage,
            _ => Outcome::Refused,
        };
        let hint = key_to_set(&error);
        Error::from_cause(outcome, error).maybe_hint(hint)
    })
}

/// The setting in kbo.toml that can resolve an error.
fn key_to_set(error: &SetError) -> Option<&'static str> {
    let hint = match error {
        SetError::Key {
            source: KeyError::PassphraseNeeded,
            ..
        } => "set certs.key_passphrase_file to a file (mode 0600) with the passphrase in its first line",
        SetError::Key {
            source: KeyError::WrongPassphrase,
            ..
        } => "check the first line of the file set in certs.key_passphrase_file",
        SetError::Folder(FolderError::Several { .. }) => "choose one with domain = \"...\" under [certs]",
        SetError::Folder(FolderError::Other { .. }) => "check domain under [certs]",
        SetError::Folder(FolderError::Nothing { .. }) => "check source, names and files under [certs]",
        SetError::Folder(FolderError::Read { .. }) => {
            "certs.source must be the directory where the ACME client puts certificates; certs.files selects files in it"
        }
        SetError::NoCertificate { .. } | SetError::NoLeaf { .. } => {
            "put the certificate into the directory certs.source (the ACME client's crt or fullchain file)"
        }
        _ => return None,
    };
    Some(hint)
}

/// Fails if the set has errors. With `force`, a set that has only expired is accepted.
pub(super) fn unless_refused(report: &Report, force: bool, by_force: &str) -> Result<(), Error> {
    if report.is_good() || force && report.is_only_expired() {
        return Ok(());
    }
    let hint = match report.is_only_expired() {
        true => Some(format!("renew it with the ACME client; {by_force} anyway")),
        false => report.errors().find_map(|finding| finding.remedy.clone()),
    };
    let text = format!("the set is refused: {}", reasons(report));
    Err(Error::new(Outcome::Refused, text).maybe_hint(hint))
}

/// All errors on one line.
pub(super) fn reasons(report: &Report) -> String {
    let reasons: Vec<&str> = report.errors().map(|finding| finding.text.as_str()).collect();
    reasons.join("; ")
}
