//! The first login: the host's key, a password that is used once, authorized_keys, and the test login.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use kbo_core::secret::Secret;
use kbo_transport::carriers::ssh::setup::NoLogin;
use kbo_transport::carriers::ssh::{Identity, SshSettings, setup};

use crate::sshd::{PASSWORDS, Someone, Sshd, keygen};

fn settings(sshd: &Sshd, user: &str) -> SshSettings {
    let mut settings = sshd.settings(&["echo"]);
    settings.user = user.to_owned();
    settings.identities = vec![Identity::new(sshd.path("new/id_ed25519"))];
    settings
}

#[test]
fn a_key_is_installed_with_a_password_once_and_then_logs_in() {
    let Some(sshd) = Sshd::start(PASSWORDS) else { return };
    let Some(someone) = Someone::new("kbo-first-login") else {
        return;
    };
    let settings = settings(&sshd, someone.0);
    let key = setup::make(&settings.identities[0].file, "kbo's \"own\" $(touch x)").unwrap();
    assert!(setup::prove(&settings).is_err());

    let NoLogin::NotAccepted(wrong) = setup::install(&settings, &Secret::new("wrong"), &key).unwrap_err() else {
        panic!("the password must be rejected");
    };
    assert!(wrong.message.contains("the password is not accepted") && !wrong.message.contains("wrong"));
    assert!(!someone.file().exists());

    let password = Secret::new(Someone::PASSWORD);
    assert!(setup::install(&settings, &password, &key).unwrap(), "added");
    setup::prove(&settings).unwrap();
    let file = fs::metadata(someone.file()).unwrap();
    let folder = fs::metadata(someone.file().parent().unwrap()).unwrap();
    assert_eq!(
        (file.permissions().mode() & 0o777, folder.permissions().mode() & 0o777),
        (0o600, 0o700)
    );
    assert_ne!(file.uid(), 0);
    let first = fs::read_to_string(someone.file()).unwrap();
    assert_eq!(first.trim_end(), key.line, "the shell interpreted part of the key");

    assert!(!setup::install(&settings, &password, &key).unwrap(), "there already");
    assert_eq!(fs::read_to_string(someone.file()).unwrap(), first);
}

#[test]
fn other_keys_stay_whole_where_the_last_line_is_not_ended_and_a_commented_key_is_none() {
    let Some(sshd) = Sshd::start(PASSWORDS) else { return };
    let Some(someone) = Someone::new("kbo-other-keys") else {
        return;
    };
    let settings = settings(&sshd, someone.0);
    let key = setup::make(&settings.identities[0].file, "kbo").unwrap();
    let password = Secret::new(Someone::PASSWORD);
    setup::install(&settings, &password, &key).unwrap();
    let other = fs::read_to_string(sshd.path("key.pub")).unwrap();
    let before = format!("# {}\n{}", key.line, other.trim_end());
    fs::write(someone.file(), &before).unwrap();
    assert!(setup::install(&settings, &password, &key).unwrap());
    assert_eq!(
        fs::read_to_string(someone.file()).unwrap(),
        format!("{before}\n{}\n", key.line)
    );
    setup::prove(&settings).unwrap();
}

#[test]
fn an_unknown_host_is_shown_trusted_once_and_then_known() {
    let Some(sshd) = Sshd::start("") else { return };
    let mut settings = sshd.settings(&["echo"]);
    let good = sshd.path("known_hosts");
    settings.known_hosts = sshd.path("made/known_hosts");
    let key = setup::look(&settings, Some(&good)).unwrap();
    assert!(!key.known && key.fingerprint.starts_with("SHA256:"));
    assert!(setup::is_vouched_for(&settings, &key, &good).unwrap());
    assert!(!setup::is_vouched_for(&settings, &key, &sshd.path("nothing")).unwrap());
    assert!(setup::prove(&settings).is_err(), "nothing is sent to an unknown host");
    setup::trust(&settings, &key).unwrap();
    let mode = fs::metadata(&settings.known_hosts).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o600);
    assert!(setup::look(&settings, None).unwrap().known);
    setup::prove(&settings).unwrap();
}

#[test]
fn a_changed_host_key_is_an_error_whoever_vouches() {
    let Some(sshd) = Sshd::start("") else { return };
    let settings = sshd.settings(&["echo"]);
    let good = sshd.path("good");
    fs::copy(sshd.path("known_hosts"), &good).unwrap();
    keygen("ed25519", &sshd.path("other"), "");
    sshd.trust("other.pub");
    let error = setup::look(&settings, Some(&good)).unwrap_err();
    assert!(error.message.contains("THE HOST KEY HAS CHANGED"), "{error:?}");
    // The reverse case: known_hosts is empty, and the other file has a different key.
    let mut settings = settings;
    settings.known_hosts = sshd.path("nothing");
    let other = sshd.path("known_hosts");
    let key = setup::look(&settings, Some(&other)).unwrap();
    let error = setup::is_vouched_for(&settings, &key, &other).unwrap_err();
    assert!(error.message.contains("A DIFFERENT KEY"), "{error:?}");
}
