//! The first login to a host: show the host key for confirmation, install our public key with a password, and test it.
//!
//! All functions here block, so callers run them on separate threads.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use openssl::base64;
use ssh2::{ErrorCode, KeyboardInteractivePrompt, Prompt, Session};

use super::command;
use super::connect::{check_host_key, connect, handshake, read_known_hosts, shown_key};
use super::known_hosts::{self, KnownHosts, ShownKey, Verdict};
use super::link::Link;
use super::login::log_in;
use super::quote::sh;
use super::{SshSettings, millis};

pub use super::login::NoLogin;
pub use super::new_key::{PublicKey, make, public_half};

/// Appends the key on standard input to authorized_keys unless it is already there. The key is never part of the
/// command line.
const INSTALL: &str = "umask 077; d=\"$HOME/.ssh\"; f=\"$d/authorized_keys\"; \
    mkdir -p \"$d\" && touch \"$f\" && read -r t b c && \
    if grep -v \"^[[:space:]]*#\" \"$f\" | grep -qF -e \"$b\"; then echo kbo-present; else \
    if [ -s \"$f\" ] && [ -n \"$(tail -c 1 \"$f\")\" ]; then echo >> \"$f\"; fi; \
    printf \"%s %s %s\\n\" \"$t\" \"$b\" \"$c\" >> \"$f\" && echo kbo-added; fi; \
    if command -v restorecon > /dev/null 2>&1; then restorecon -R \"$d\" > /dev/null 2>&1; fi; true";

/// The key that a host has presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostKey {
    /// Key type, such as `ssh-ed25519`.
    pub key_type: String,
    /// SHA-256 fingerprint.
    pub fingerprint: String,
    /// Whether known_hosts contains the key, or trusts the authority of its certificate.
    pub known: bool,
    shown: ShownKey,
}

/// Requests the key of a host. `vouchers` is another file of host keys; the key types in it are requested, too.
///
/// # Errors
/// Fails if the host cannot be reached, if known_hosts has a different key for it, or if the key is revoked.
pub fn look(settings: &SshSettings, vouchers: Option<&Path>) -> Result<HostKey, NodeError> {
    let (host, port) = settings.known_as();
    let known = read_known_hosts(&settings.known_hosts)?;
    let vouchers = vouchers.map(read_known_hosts).transpose()?;
    let files: Vec<&KnownHosts> = [&known].into_iter().chain(&vouchers).collect();
    let (link, _sleeper) = Link::new().map_err(|error| failed(settings, &error))?;
    let connection = handshake(settings, &link, &files)?;
    let shown = shown_key(&connection.session, settings)?;
    let verdict = known.judge(host, port, &shown);
    if matches!(verdict, Verdict::Changed(_) | Verdict::Revoked(_)) {
        check_host_key(&connection.session, settings, &known)?;
    }
    Ok(HostKey {
        key_type: known_hosts::key_type(&shown.key),
        fingerprint: known_hosts::fingerprint(&shown.key),
        known: verdict == Verdict::Known,
        shown,
    })
}

/// Whether a file of host keys contains this key for the host.
///
/// # Errors
/// Fails if the file cannot be read, has a different key for the host, or marks this one as revoked.
pub fn is_vouched_for(settings: &SshSettings, key: &HostKey, file: &Path) -> Result<bool, NodeError> {
    let shown = format!("{} {}", key.key_type, key.fingerprint);
    let refused = |what: &str| {
        let text = format!("the host shows {shown}, {} {what}", file.display());
        Err(settings
            .error(NodeErrorKind::Refused, text)
            .hint("somebody may be intercepting the connection: compare the keys on the node itself"))
    };
    let (host, port) = settings.known_as();
    match read_known_hosts(file)?.judge(host, port, &key.shown) {
        Verdict::Known => Ok(true),
        Verdict::Unknown(_) => Ok(false),
        Verdict::Changed(_) => refused("has A DIFFERENT KEY for it"),
        Verdict::Revoked(_) => refused("marks it as revoked"),
        Verdict::BadCertificate(_, why) => refused(&format!("trusts the authority of its certificate, but {why}")),
    }
}

/// Adds a host's key to known_hosts, and creates the file if necessary.
///
/// The key is appended, as ssh does it, because other programs may add keys at the same time.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn trust(settings: &SshSettings, key: &HostKey) -> Result<(), NodeError> {
    let file = &settings.known_hosts;
    let failed = |error: std::io::Error| {
        let text = format!("the known_hosts file {} cannot be written: {error}", file.display());
        NodeError::new(NodeErrorKind::Io, text)
    };
    if let Some(folder) = file.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
        made.map_err(failed)?;
    }
    let mut options = OpenOptions::new();
    let open = options.create(true).append(true).read(true).mode(0o600).open(file);
    let mut opened = open.map_err(failed)?;
    let mut line = String::new();
    if opened.seek(SeekFrom::End(-1)).is_ok() {
        let mut last = [0];
        opened.read_exact(&mut last).map_err(failed)?;
        if last != *b"\n" {
            line.push('\n');
        }
    }
    let (host, port) = settings.known_as();
    let name = known_hosts::name(host, port);
    line.push_str(&format!(
        "{name} {} {}\n",
        key.key_type,
        base64::encode_block(&key.shown.key)
    ));
    opened.write_all(line.as_bytes()).map_err(failed)?;
    opened.sync_all().map_err(failed)
}

/// Tests the login that kbo will use, on a separate connection.
///
/// # Errors
/// The same as for the carrier.
pub fn prove(settings: &SshSettings) -> Result<(), NoLogin> {
    let (link, _sleeper) = Link::new().map_err(|error| failed(settings, &error))?;
    let connection = connect(settings, &link)?;
    log_in(&connection, settings)
}

/// Logs in with a password and adds the public key to the user's authorized_keys. Returns false if it was already
/// there.
///
/// # Errors
/// Fails if the host rejects the password or does not accept passwords, or if the file cannot be written.
pub fn install(settings: &SshSettings, password: &Secret, key: &PublicKey) -> Result<bool, NoLogin> {
    let (link, _sleeper) = Link::new().map_err(|error| failed(settings, &error))?;
    let connection = connect(settings, &link)?;
    let session = &connection.session;
    with_password(session, settings, password)?;
    session.set_timeout(millis(settings.connect_timeout.max(command::PATIENCE)));
    let line = format!("{}\n", key.line);
    let ended = command::run(
        session,
        settings,
        &sh(INSTALL, false),
        (&mut line.as_bytes(), line.len() as u64),
    )?;
    let text = ended.text();
    let says = |word: &str| text.lines().any(|line| line.trim() == word);
    match (says("kbo-added"), says("kbo-present")) {
        (true, _) => Ok(true),
        (false, true) => Ok(false),
        (false, false) => {
            let said = text.trim();
            let said = if said.is_empty() { "no output" } else { said };
            let text = format!("cannot add the key to ~/.ssh/authorized_keys: {said}");
            Err(settings
                .error(NodeErrorKind::Io, text)
                .hint("does the user have a home directory and a shell on the node?")
                .into())
        }
    }
}

fn with_password(session: &Session, settings: &SshSettings, password: &Secret) -> Result<(), NoLogin> {
    let offered = match session.auth_methods(&settings.user) {
        Ok(methods) => methods.to_owned(),
        Err(_) if session.authenticated() => return Ok(()),
        Err(error) => return Err(failed(settings, &error).into()),
    };
    let takes = |method: &str| offered.split(',').any(|known| known == method);
    let tried = if takes("password") {
        session.userauth_password(&settings.user, password.expose())
    } else if takes("keyboard-interactive") {
        session.userauth_keyboard_interactive(&settings.user, &mut PasswordPrompter(password))
    } else {
        let text = format!("the host does not accept passwords; it accepts: {offered}");
        let hint = "add the public key to the user's authorized_keys in another way, \
                    or set PasswordAuthentication yes in its sshd_config temporarily";
        return Err(settings.error(NodeErrorKind::Refused, text).hint(hint).into());
    };
    match tried {
        Ok(()) if session.authenticated() => Ok(()),
        Err(error) if !matches!(error.code(), ErrorCode::Session(-18 | -19)) => Err(failed(settings, &error).into()),
        _ => {
            let text = "the password is not accepted";
            let hint = match settings.user.as_str() {
                "root" => {
                    "is it root's password, and does the host allow root to log in with one (PermitRootLogin yes)?"
                }
                _ => "is it the password of this user on this host?",
            };
            Err(NoLogin::NotAccepted(
                settings.error(NodeErrorKind::Refused, text).hint(hint),
            ))
        }
    }
}

/// Answers prompts without echo with the password, and all others with an empty string.
struct PasswordPrompter<'a>(&'a Secret);

impl KeyboardInteractivePrompt for PasswordPrompter<'_> {
    fn prompt<'a>(&mut self, _user: &str, _instructions: &str, prompts: &[Prompt<'a>]) -> Vec<String> {
        let answer = |prompt: &Prompt<'_>| match prompt.echo {
            true => String::new(),
            false => self.0.expose().to_owned(),
        };
        prompts.iter().map(answer).collect()
    }
}

/// Whether anything exists at `path`, even a broken link.
pub fn is_there(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

fn failed(settings: &SshSettings, error: &dyn std::fmt::Display) -> NodeError {
    settings.error(NodeErrorKind::Unreachable, error)
}
