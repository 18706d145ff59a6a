//! `kbo certs check`, `kbo certs make`, `kbo certs deploy`

mod check;
mod deploy;
mod hosts;
mod make;
mod password;
mod shown;
mod stores;
mod written;

use std::path::Path;

use jiff::Timestamp;
use kbo_certs::certificate::read_all;
use kbo_certs::check::{Code, Finding, Severity};
use kbo_certs::folder::{FolderError, without_number};
use kbo_certs::key::KeyError;
use kbo_certs::{Expectation, Layout, Options, Report, SetError, WildcardSet};
use kbo_core::config::certs::{Certs, StoreFormat};
use kbo_core::report::chain;
use kbo_transport::ssh::read_passphrase;

use super::{Context, Ended, Error, Outcome};
use crate::args::CertsAction;
use crate::output;

pub(super) async fn run(context: &Context, action: &CertsAction) -> Ended {
    match action {
        CertsAction::Check(args) => check::run(context, args).await,
        CertsAction::Make(args) => make::run(context, args).await,
        CertsAction::Deploy(args) => deploy::run(context, args).await,
    }
}

/// Fails if `kbo certs make` would, whatever hosts the nodes have. Prints nothing.
pub(super) async fn try_out(context: &Context) -> Result<(), Error> {
    let report = seen(context, None, true).await?.report;
    unless_refused(&report, false, "`kbo certs make --force` creates stores from it")?;
    stores::Passwords::read(&context.config().certs).await.map(drop)
}

/// A set of certificates with the results of its check.
struct CheckedSet {
    set: WildcardSet,
    expected: Expectation,
    hosts: Vec<hosts::NodeHosts>,
    report: Report,
}

/// Loads the set and checks it against the hosts of the nodes.
async fn seen(context: &Context, warn_days: Option<u32>, offline: bool) -> Result<CheckedSet, Error> {
    let now = Timestamp::now();
    let set = load(context, now)?;
    let hosts = hosts::of_nodes(context, offline).await;
    let template = Expectation {
        hosts: vec![],
        now,
        warn_days: warn_days.or(context.config().certs.warn_days),
        mutual_tls: hosts::any_mutual(&hosts),
        pem: context.config().certs.formats.contains(&StoreFormat::Pem),
    };
    let (expected, report) = checked(context, (&set, set.has_free_name()), &hosts, template);
    Ok(CheckedSet {
        set,
        expected,
        hosts,
        report,
    })
}

/// Checks a set against the hosts of the nodes, which are the only missing part of `template`. The flag tells whether
/// the set was found by a name that need not be a domain.
fn checked(
    context: &Context,
    (set, is_free): (&WildcardSet, bool),
    hosts: &[hosts::NodeHosts],
    template: Expectation,
) -> (Expectation, Report) {
    let expectation = |is_sure| Expectation {
        hosts: hosts::hosts(hosts, is_sure),
        ..template.clone()
    };
    let expected = expectation(true);
    let mut report = kbo_certs::check(set, &expected);
    of_its_domain(
        &mut report,
        &expected,
        context.config().certs.domain.as_deref(),
        is_free,
    );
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
    report
        .findings
        .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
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
        severity: match is_free {
            true => Severity::Warning,
            false => Severity::Error,
        },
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
fn lacking(certs: &Certs) -> String {
    let keys = [
        (
            certs.source.is_none() && certs.files.is_empty(),
            "source = \"/data/certificates\"",
        ),
        (
            certs.password.is_none() && certs.needs_password(),
            "password_file, password_command or password_env, to make stores",
        ),
        (
            certs.dir.is_none(),
            "dir = \"/data/cluster/certificates\", to deploy them",
        ),
    ];
    let keys: Vec<&str> = keys
        .into_iter()
        .filter_map(|(lacks, key)| lacks.then_some(key))
        .collect();
    format!("set under [certs]: {}", keys.join("; "))
}

fn load(context: &Context, now: Timestamp) -> Result<WildcardSet, Error> {
    let certs = &context.config().certs;
    // certs.files may contain only absolute paths. Then certs.source is not needed.
    let anywhere = (!certs.files.is_empty()).then_some(Path::new("/"));
    let Some(source) = certs.source.as_deref().or(anywhere) else {
        let text = "certs.source is not set: the directory where the ACME client puts certificates";
        return Err(Error::new(Outcome::Usage, text).hint(lacking(certs)));
    };
    let passphrase = match &certs.key_passphrase_file {
        Some(file) => {
            let secret = read_passphrase(file);
            Some(secret.map_err(|error| Error::new(Outcome::Usage, format!("certs.key_passphrase_file: {error}")))?)
        }
        None => None,
    };
    let mut roots = vec![];
    for path in &certs.roots {
        roots.extend(authorities(path)?);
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
        Error::new(outcome, chain(&error)).maybe_hint(key_to_set(&error))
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

fn authorities(path: &Path) -> Result<Vec<kbo_certs::store::Certificate>, Error> {
    let wrong = |why: String| Error::new(Outcome::Usage, format!("certs.roots: {}: {why}", path.display()));
    let bytes = written::bounded(path).map_err(|error| wrong(error.to_string()))?;
    read_all(&bytes).map_err(|error| wrong(error.to_string()))
}

/// Prints findings with their remedies.
fn show_findings(findings: &[Finding], line: fn(&str)) {
    for finding in findings {
        let weight = match finding.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        match &finding.remedy {
            Some(remedy) => line(&format!("{weight}: {} ({remedy})", finding.text)),
            None => line(&format!("{weight}: {}", finding.text)),
        }
    }
}

/// Fails if the set has errors. With `force`, a set that has only expired is accepted.
fn unless_refused(report: &Report, force: bool, by_force: &str) -> Result<(), Error> {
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
fn reasons(report: &Report) -> String {
    let reasons: Vec<&str> = report.errors().map(|finding| finding.text.as_str()).collect();
    reasons.join("; ")
}

/// Prints the set as a table.
fn show_set(report: &Report) {
    let facts = &report.certificate;
    let names = facts
        .dns_names
        .iter()
        .cloned()
        .chain(facts.addresses.iter().map(ToString::to_string));
    let key = match &report.key {
        Some(key) => key.to_string(),
        None => "none".to_owned(),
    };
    let names: Vec<String> = names.collect();
    let listed = |facts: &[kbo_certs::certificate::Facts]| match facts {
        [] => "none".to_owned(),
        facts => facts
            .iter()
            .map(|one| one.subject.as_str())
            .collect::<Vec<_>>()
            .join(", then "),
    };
    let rows = [
        ("certificate", facts.subject.clone()),
        ("names", names.join(", ")),
        ("serial", facts.serial.clone()),
        ("valid from", facts.not_before.to_string()),
        (
            "valid until",
            format!("{} ({} days left)", facts.not_after, report.days_left),
        ),
        ("private key", key),
        ("issued by", listed(&report.intermediates)),
        ("trusted", listed(&report.anchors)),
    ];
    let rows: Vec<Vec<String>> = rows
        .into_iter()
        .map(|(name, value)| vec![name.to_owned(), value])
        .collect();
    output::table(&rows, &[]);
}
