//! Compares kbo's interpretation of `~/.ssh/config` with that of ssh.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use kbo_core::config::ssh_config::{Local, SshConfig};

use crate::sshd::user;

const CONFIGS: [&str; 6] = [
    "Host broker? !broker3\n HostName %h.example.org\n Port=2222\n User \"ops team\"\n ProxyJump b@jump:2200,other\nHost *\nPort 99\nUser late\n",
    "User first\nHost Broker1 broker2\nUser second\nHostKeyAlias = known\nHost broker2\nHostKeyAlias unused\nIdentitiesOnly yes\n",
    "Match host broker1,broker2 user root\nPort 1\nMatch originalhost *1 !host broker1\nPort 2\nMatch all\nPort 3\nHostName 10.0.0.1\n",
    "Match final host *.example.org\nPort 7\nHost broker1\nHostName broker1.example.org\nMatch !final all\nUser early\n",
    "HostName 10.0.0.9 # a comment\nProxyJump none\nProxyJump late\nIdentityFile /a\nIdentityFile \"/b c\"\nIdentityFile /a\n",
    "Host broker*,x\nPort 4\nHost !broker1\nPort 5\nHost !broker1 *\nPort 6\nHost 'broker1'\nPort 8\nMatch localuser nobody\nPort 9\n",
];

/// Output of `ssh -G` by key, limited to the settings that kbo supports and in kbo's format.
fn as_ssh_says(file: &Path, host: &str) -> BTreeMap<String, Vec<String>> {
    let output = Command::new("ssh")
        .arg("-G")
        .arg("-F")
        .arg(file)
        .arg(host)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut said: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        let (key, value) = line.split_once(' ').unwrap_or((line, ""));
        said.entry(key.to_owned()).or_default().push(value.to_owned());
    }
    said
}

#[test]
fn blocks_and_patterns_mean_what_they_mean_to_ssh() {
    let dir = tempfile::tempdir().unwrap();
    let me = user();
    for text in CONFIGS {
        let file = dir.path().join("config");
        std::fs::write(&file, text).unwrap();
        let local = Local {
            home: dir.path(),
            user: &me,
        };
        let config = SshConfig::read(&file, text, local, &mut |_| vec![]);
        for host in ["broker1", "broker2", "broker3", "Broker1", "x", "other.example.org"] {
            let theirs = as_ssh_says(&file, host);
            let first = |key: &str| theirs.get(key).and_then(|values| values.first()).cloned();
            let ours = config.of(host, None, None);
            let name = ours.host_name.unwrap_or_else(|| host.to_owned()).to_lowercase();
            assert_eq!(Some(name), first("hostname"), "{host}\n{text}");
            assert_eq!(
                Some(ours.port.unwrap_or(22).to_string()),
                first("port"),
                "{host}\n{text}"
            );
            assert_eq!(
                Some(ours.user.unwrap_or_else(|| me.clone())),
                first("user"),
                "{host}\n{text}"
            );
            assert_eq!(ours.host_key_alias, first("hostkeyalias"), "{host}\n{text}");
            assert_eq!(
                ours.jump.filter(|jump| jump != "none"),
                first("proxyjump"),
                "{host}\n{text}"
            );
            let only = if ours.identities_only == Some(true) {
                "yes"
            } else {
                "no"
            };
            assert_eq!(Some(only.to_owned()), first("identitiesonly"), "{host}\n{text}");
            if !ours.identity_files.is_empty() {
                let files: Vec<String> = ours
                    .identity_files
                    .iter()
                    .map(|file| file.display().to_string())
                    .collect();
                assert_eq!(files, theirs["identityfile"], "{host}\n{text}");
            }
        }
    }
}
