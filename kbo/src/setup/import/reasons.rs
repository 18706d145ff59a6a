//! Reasons why variables without a counterpart in kbo.toml are not carried over.

use super::Ledger;
use super::yaml::Value;

pub(super) const VAULT: &str = "encrypted by ansible-vault: kbo does not read secrets";

/// Reasons by parts of the variable's name. The first match is used.
const WHY: &[(&str, &str)] = &[
    (
        "pass",
        "a secret: kbo logs in with a key (`kbo ssh-setup` asks for the password once and does not store it)",
    ),
    ("secret", "a secret, or a location of secrets: not read"),
    ("token", "a secret: not read"),
    (
        "credential",
        "kbo does not manage credentials; put those that a backup should contain into the configuration directory",
    ),
    (
        "certificate",
        "certificates are not imported; for listeners with TLS see `[kafka]` in kbo.toml",
    ),
    ("python", "kbo needs no Python on the nodes"),
    (
        "_args",
        "kbo has its own SSH client and only trusts host keys in known_hosts",
    ),
    ("host_key_checking", "host keys are always checked: `kbo ssh-setup`"),
    ("become", "kbo only uses `sudo -n` to become root"),
    (
        "ansible_connection",
        "kbo reaches nodes over SSH; see `transport` in kbo.toml",
    ),
    ("key_pub", "it is stored beside the private key or derived from it"),
    ("temp", "backups need no temporary copy"),
    ("shutdown", "it is always the reverse of the start order"),
    ("central_", "kbo determines the layout of its store"),
    ("backup_date", "kbo names backups by their time"),
    ("chmod", "owners and modes are kept as they are"),
    ("owner", "owners and modes are kept as they are"),
    (
        "port_",
        "kbo finds the listeners itself; for ports of containers use `ports` under `[defaults.container]`",
    ),
    ("restore_archive", "the backup is an argument of `kbo restore`"),
    (
        "docker_command",
        "a command line; use `[defaults.container]` instead (docs/containers.md)",
    ),
];

/// Gives a reason to every remaining key.
pub(super) fn give(ledger: &mut Ledger) {
    for id in 0..ledger.settings.len() {
        let setting = &ledger.settings[id];
        if setting.fate.is_some() {
            continue;
        }
        let key = setting.key.to_ascii_lowercase();
        let why = match &setting.value {
            Value::Vault => VAULT.to_owned(),
            // The value is part of kbo.toml through other keys.
            _ if !setting.used_in.is_empty() => format!("used in {}", setting.used_in.join(", ")),
            _ => WHY
                .iter()
                .find(|(part, _)| key.contains(part))
                .map_or("kbo has no such setting", |(_, why)| why)
                .to_owned(),
        };
        ledger.leave(id, why);
    }
}
