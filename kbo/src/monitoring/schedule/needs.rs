//! What the runs of a schedule need according to kbo.toml: folders to write to, and settings that they cannot take from a shell.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use kbo_core::backups::last_run::RunKind;
use kbo_core::config::bucket::{Bucket, Credentials};
use kbo_core::config::repository::Repository;
use kbo_core::config::{Access, Config};
use kbo_core::inventory::Member;
use kbo_disk::mounts::written_for;

/// The repositories that the runs open. A backup must not depend on the second one's disk.
pub(super) fn repositories(config: &Config, kind: RunKind) -> impl Iterator<Item = &Repository> {
    let count = if kind == RunKind::Copy { 2 } else { 1 };
    config.storage.repositories.iter().take(count).map(|one| &one.settings)
}

/// The nodes and companions on this machine that the runs work on.
pub(super) fn local_nodes(config: &Config, kind: RunKind) -> impl Iterator<Item = Member<'_>> {
    let is_local =
        move |member: &Member<'_>| kind.backup().is_some() && config.access.get(member.name()) == Some(&Access::Local);
    config.cluster.members().filter(is_local)
}

/// The folders that the runs write to, as absolute paths. `/` is left out, with a warning.
pub(super) fn folders(config: &Config, kind: RunKind, warnings: &mut Vec<String>) -> io::Result<Vec<PathBuf>> {
    let mut folders = vec![std::path::absolute(&config.storage.cold)?];
    for repository in repositories(config, kind).filter(|repository| repository.bucket.is_none()) {
        folders.push(std::path::absolute(&repository.path)?);
    }
    for file in config.log_file.iter().chain(&config.metrics_textfile) {
        folders.push(std::path::absolute(file)?.parent().unwrap_or(Path::new("/")).to_owned());
    }
    for node in local_nodes(config, kind) {
        // Without directories its leases are there, and a backup first undoes a restore that has died.
        folders.extend(node.all_dirs().is_empty().then(|| "/var/tmp".into()));
        // kbo's work folder on a node lies beside the directory it belongs to, or inside it if that is a mount point.
        for dir in node.all_dirs().into_iter().map(PathBuf::from) {
            match written_for(&dir).filter(|beside| *beside != Path::new("/")) {
                Some(beside) => folders.push(beside.to_owned()),
                None => warnings.push(format!(
                    "node {}: kbo has to write beside {}, which is / and not writable for a systemd service, so its backups fail: \
                     move the directory further down, or install with --writable /",
                    node.name(),
                    dir.display()
                )),
            }
        }
    }
    folders.sort();
    folders.dedup();
    Ok(folders)
}

/// A setting of a bucket that kbo.toml leaves open, and a variable of this shell fills.
pub(super) struct ShellSetting {
    pub(super) variable: &'static str,
    key: &'static str,
    section: &'static str,
}

impl ShellSetting {
    /// Whether the scheduled run would look for the bucket at Amazon instead of its server.
    pub(super) fn is_server(&self) -> bool {
        self.key == "endpoint"
    }

    pub(super) fn remedy(&self) -> String {
        format!("set {} under [{}]", self.key, self.section)
    }
}

impl fmt::Display for ShellSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is set here but not for the scheduled run", self.variable)?;
        if self.is_server() {
            f.write_str(", which would look for the bucket at Amazon")?;
        }
        Ok(())
    }
}

/// The settings of the runs' buckets that only this shell has.
pub(super) fn shell_settings(config: &Config, kind: RunKind) -> Vec<ShellSetting> {
    let mut found = vec![];
    for (repository, section) in repositories(config, kind).zip(["s3", "second.s3"]) {
        for (variables, key) in repository.bucket.iter().flat_map(|bucket| open_settings(bucket)) {
            let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
            let is_read = |name: &&str| section == "s3" || !name.starts_with("KBO_");
            let variable = variables.split(' ').filter(is_read).find(is_set);
            found.extend(variable.map(|variable| ShellSetting { variable, key, section }));
        }
    }
    found
}

/// The keys that kbo.toml leaves open, each with the variables that can fill it.
fn open_settings(bucket: &Bucket) -> impl Iterator<Item = (&'static str, &'static str)> {
    let is_usual = bucket.credentials == Credentials::Usual;
    let lacks_file = is_usual || matches!(bucket.credentials, Credentials::File { path: None, .. });
    let lacks_profile = is_usual || matches!(bucket.credentials, Credentials::File { profile: None, .. });
    let servers = "KBO_S3_ENDPOINT AWS_ENDPOINT_URL_S3 AWS_ENDPOINT_URL AWS_ENDPOINT";
    let services =
        "AWS_WEB_IDENTITY_TOKEN_FILE AWS_CONTAINER_CREDENTIALS_FULL_URI AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    let all = [
        (bucket.endpoint.is_none(), servers, "endpoint"),
        (bucket.region.is_none(), "AWS_REGION AWS_DEFAULT_REGION", "region"),
        (
            bucket.proxy.is_none(),
            "HTTPS_PROXY https_proxy ALL_PROXY all_proxy",
            "proxy",
        ),
        (is_usual, "AWS_ACCESS_KEY_ID", "credentials_file"),
        (is_usual, services, "credentials_command"),
        (lacks_file, "AWS_SHARED_CREDENTIALS_FILE", "credentials_file"),
        (lacks_profile, "AWS_PROFILE", "profile"),
    ];
    all.into_iter()
        .filter_map(|(is_open, variables, key)| is_open.then_some((variables, key)))
}

/// What kubectl has in this shell, and would lack in a scheduled run.
pub(super) fn of_kubectl(config: &Config) -> Vec<String> {
    let Some((_, pod)) = config.pods().next() else {
        return vec![];
    };
    let is_found = std::env::split_paths(super::render::PATH).any(|dir| dir.join("kubectl").exists());
    let lacks = [
        (
            !is_found,
            "the scheduled run does not find kubectl: link it, and its plugin for logins, into /usr/local/bin",
        ),
        (
            std::env::var_os("KUBECONFIG").is_some(),
            "KUBECONFIG is set here but not for the scheduled run, which reads ~/.kube/config",
        ),
        (
            pod.namespace.context.is_none(),
            "the scheduled run follows kubectl's current context: set `context` under [kubernetes]",
        ),
    ];
    Vec::from_iter(
        lacks
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| text.to_owned()),
    )
}
