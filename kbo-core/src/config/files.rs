//! The files on this machine that kbo reads besides kbo.toml.

use std::path::PathBuf;

use super::repository::Password;
use super::{Access, Config};

impl Config {
    /// Files that runs read: keys, passwords and certificates. Some may not exist, such as a file of known hosts.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files = self.ssh_config_files.clone();
        for repository in self.storage.repositories.iter().map(|one| &one.settings) {
            if let Password::File(file) = &repository.password {
                files.push(file.clone());
            }
            files.extend(repository.bucket.iter().flat_map(|bucket| bucket.files()).cloned());
        }
        for access in self.access.values() {
            let Access::Ssh(ssh) = access else { continue };
            for host in ssh.way() {
                let of_host = host.keys.iter().chain(&host.certificates).chain(&host.passphrase_file);
                files.extend(of_host.chain([&host.known_hosts]).cloned());
            }
        }
        let kafka = &self.kafka;
        let of_kafka = [&kafka.ca, &kafka.cert, &kafka.key, &kafka.key_password_file];
        files.extend(of_kafka.into_iter().flatten().cloned());
        files.extend(kafka.login.iter().map(|login| login.password_file.clone()));
        files
    }
}
