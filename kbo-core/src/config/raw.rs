//! kbo.toml as written. Unknown keys are errors. Validation fills in the defaults of optional keys.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::certs::RawCerts;
use super::container::{RawContainer, RawNodeContainer, RawRole};
use super::hooks::{RawHooks, RawMetrics};
use super::kubernetes::RawKubernetes;
use super::map::RawMap;
use super::retention::RawRetention;
use super::second::RawSecond;
use crate::inventory::Role;
use crate::plan::Mode;

/// The complete file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Raw {
    /// `[cluster]`: identity of the cluster
    #[serde(default)]
    pub cluster: RawCluster,
    /// `[storage]`: where backups are stored
    #[serde(default)]
    pub storage: RawStorage,
    /// `[s3]`: how to reach a repository in a bucket
    #[serde(default)]
    pub s3: RawS3,
    /// `[ssh]`: defaults for all nodes reached over SSH
    #[serde(default)]
    pub ssh: RawSsh,
    /// `[docker]`: settings for nodes that are containers of one engine
    #[serde(default)]
    pub docker: RawDocker,
    /// `[kubernetes]`: settings for nodes that are pods
    #[serde(default, skip_serializing_if = "RawKubernetes::is_unset")]
    pub kubernetes: RawKubernetes,
    /// `[engine]`: the container engine on each node
    #[serde(default)]
    pub engine: RawEngine,
    /// `[kafka]`: how kbo connects to Kafka
    #[serde(default)]
    pub kafka: RawKafka,
    /// `[backup]`: how backups are made
    #[serde(default)]
    pub backup: RawBackup,
    /// `[restore]`: what a restore replaces
    #[serde(default, skip_serializing_if = "RawRestore::is_unset")]
    pub restore: RawRestore,
    /// `[archive]`: how archives are made
    #[serde(default)]
    pub archive: RawArchive,
    /// `[limits]`: concurrency, timeouts and free space
    #[serde(default)]
    pub limits: RawLimits,
    /// `[retention]`: how long backups are kept
    #[serde(default)]
    pub retention: RawRetention,
    /// `[second]`: a second repository in another place
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second: Option<RawSecond>,
    /// `[hooks]`: commands before and after a backup or a restore
    #[serde(default)]
    pub hooks: RawHooks,
    /// `[metrics]`: metrics for Prometheus
    #[serde(default)]
    pub metrics: RawMetrics,
    /// `[drill]`: where and how backups are rehearsed
    #[serde(default)]
    pub drill: RawDrill,
    /// `[certs]`: keystores and truststores
    #[serde(default)]
    pub certs: RawCerts,
    /// `[log]`: the log file
    #[serde(default)]
    pub log: RawLog,
    /// `[defaults]`: defaults for all nodes
    #[serde(default)]
    pub defaults: RawDefaults,
    /// `[order]`: order in which nodes start and stop
    #[serde(default)]
    pub order: RawOrder,
    /// `[map]`: how this cluster differs from the one that it is a clone of
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map: Option<RawMap>,
    /// `[[node]]`: one table for each node
    #[serde(default)]
    pub node: Vec<RawNode>,
    /// `[[companion]]`: one table for each container that stops and starts with Kafka, in start order
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub companion: Vec<RawCompanion>,
}

/// `[cluster]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawCluster {
    /// Name of the cluster. Required.
    pub name: Option<String>,
    /// Kafka's cluster id. It is compared with every meta.properties.
    pub id: Option<String>,
    /// node.id of each broker or controller that is gone for good but still known to the cluster. Default: none.
    pub retired: Option<Vec<i32>>,
}

/// `[storage]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawStorage {
    /// Root directory of the store on this machine. Required.
    pub cold: Option<PathBuf>,
    /// Folder of a deduplicating repository in restic's format, or `s3://BUCKET/PREFIX`. New backups go there where it is set.
    /// Default: none.
    pub repository: Option<PathBuf>,
    /// File whose first line is the repository's password; only its owner may read it. `kbo repository init` creates it.
    pub password_file: Option<PathBuf>,
    /// Command whose first line of output is the repository's password, instead of a file.
    pub password_command: Option<String>,
    /// `none` if anybody with access to the files may read the backups: the password is then `kbo`. Default: encrypted.
    pub encryption: Option<String>,
    /// Time to wait until others who keep kbo out of the repository, such as a `restic prune`, are done. Default 1900.
    pub lock_wait_seconds: Option<u64>,
    /// Delete nothing in the repository but kbo's own locks: another machine rotates and prunes it. Default false.
    pub append_only: Option<bool>,
    /// Former name of `retention.days`.
    pub retention_days: Option<u32>,
    /// Warn if less than this percentage of a disk is free. Default 20.
    pub warn_free_percent: Option<u8>,
}

/// `[s3]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawS3 {
    /// Address of the S3 server, such as `https://s3.example.org:9000`. Default: `AWS_ENDPOINT_URL`, or Amazon.
    pub endpoint: Option<String>,
    /// Region of the bucket. Default: `AWS_REGION`, or us-east-1.
    pub region: Option<String>,
    /// Whether the bucket's name is in the path of a request instead of the host name. Default: yes with `endpoint`.
    pub path_style: Option<bool>,
    /// File with the access key, as the AWS command line writes it. Without it, the variables `AWS_ACCESS_KEY_ID` and
    /// `AWS_SECRET_ACCESS_KEY` are used, or the role of the machine. Default: ~/.aws/credentials if it exists.
    pub credentials_file: Option<PathBuf>,
    /// Section of that file. Default: `AWS_PROFILE`, or `default`.
    pub profile: Option<String>,
    /// Command that prints the access key as JSON, as for `credential_process` of the AWS command line. `sh -c` runs it.
    pub credentials_command: Option<String>,
    /// PEM file with the authorities that may have signed the server's certificate, in addition to the system's.
    pub ca: Option<PathBuf>,
    /// Address of an HTTP proxy. Default: `HTTPS_PROXY`, with the exceptions in `NO_PROXY`.
    pub proxy: Option<String>,
    /// Most bytes per second that are uploaded, such as `50MiB`. Default: no limit.
    pub upload_limit: Option<String>,
}

/// `[ssh]`. Nodes can override some of these keys.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawSsh {
    /// The SSH client. `openssh` is faster, and reaches and logs in to hosts as `ssh` does. Default builtin.
    pub client: Option<super::SshClient>,
    /// Login name. Default root.
    pub user: Option<String>,
    /// Port of the SSH server. Default 22.
    pub port: Option<u16>,
    /// Private key file. Only this key is tried, with the certificate stored beside it. Without this setting, the keys
    /// of ssh-agent are tried.
    pub key: Option<PathBuf>,
    /// File whose first line is the passphrase of the key. Without it kbo asks on the terminal.
    pub passphrase_file: Option<PathBuf>,
    /// File with trusted host keys. No other host keys are accepted. Default ~/.ssh/known_hosts.
    pub known_hosts: Option<PathBuf>,
    /// Jump hosts to the nodes in the syntax of `ssh -J`: `[USER@]HOST[:PORT]`, separated by commas. Default: none.
    pub jump: Option<String>,
    /// Whether to take missing settings from `~/.ssh/config`. Default: yes.
    pub ssh_config: Option<bool>,
    /// Run the agent with `sudo -n`. Default false.
    pub r#become: Option<bool>,
    /// Directory on the node for the agent's program. It is tried before the standard ones. Default: a cache directory.
    pub agent_dir: Option<String>,
    /// Timeout for connecting, and again for logging in. Default 10.
    pub connect_timeout_seconds: Option<u64>,
    /// Time without data after which kbo and the agent close a connection; at least 10. Default 60.
    pub idle_timeout_seconds: Option<u64>,
    /// Number of further connection attempts. Only used before anything is stopped. Default 2.
    pub retries: Option<u32>,
}

/// `[docker]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawDocker {
    /// Address of the container engine for the Docker transport. Default unix:///var/run/docker.sock.
    pub host: Option<String>,
    /// Allow a remote engine over TCP without TLS, although the connection carries Kafka's keys. Default false.
    pub insecure_tcp: Option<bool>,
    /// Image of the helper container in which the agent runs. Default: the image of the node's own container.
    pub helper_image: Option<String>,
}

/// `[engine]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawEngine {
    /// Socket of the container engine on the nodes. Default: found by kbo with the Docker transport, otherwise
    /// /var/run/docker.sock.
    pub socket: Option<String>,
    /// Time for Kafka to stop before it is killed. Default 360.
    pub stop_timeout_seconds: Option<u64>,
}

/// `[kafka]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawKafka {
    /// PEM file with the CA that signed the certificates of the listeners.
    pub ca: Option<PathBuf>,
    /// PEM file with a client certificate, for listeners that require one.
    pub cert: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    pub key: Option<PathBuf>,
    /// File whose first line is the password of the private key.
    pub key_password_file: Option<PathBuf>,
    /// Whether the certificate of a listener must match its host name. Default true.
    pub verify_hostname: Option<bool>,
    /// SASL mechanism: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER. Default: the strongest with which the login succeeds.
    pub sasl_mechanism: Option<String>,
    /// User for listeners with SASL.
    pub sasl_username: Option<String>,
    /// File whose first line is the user's password.
    pub sasl_password_file: Option<PathBuf>,
    /// Token endpoint of an OIDC server, which the nodes ask with the user and the password as client credentials.
    pub sasl_token_url: Option<String>,
    /// Scope to ask that endpoint for.
    pub sasl_scope: Option<String>,
    /// Command on this machine that prints a token, in place of a user and a password.
    pub sasl_token_command: Option<String>,
    /// Extensions to send with a token, as `NAME=VALUE` with commas between them.
    pub sasl_extensions: Option<String>,
    /// Client properties on each node for settings that are missing here. An absolute path in the container, or a name
    /// in the node's configuration directory. Default: the first of client.properties, admin.properties,
    /// command.properties, client-sasl.properties, client-ssl.properties there that has security.protocol.
    pub client_properties: Option<String>,
    /// Time for the quorum or a broker to become ready; for a broker that is loading its partitions, time without progress. Default 300.
    pub ready_timeout_seconds: Option<u64>,
    /// Time for all ISRs to become complete after the start. Default 120.
    pub isr_timeout_seconds: Option<u64>,
}

/// `[backup]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawBackup {
    /// `cold` stops the cluster in order and starts it again. `instant` freezes all nodes at once for some
    /// milliseconds, which clients notice as one slow response. By default kbo chooses: usually instant, and cold only where a
    /// stop is harmless.
    pub mode: Option<Mode>,
    /// Back up a cluster even if a broker is dead, a log dir is offline or partitions have no leader. The backup is
    /// marked as degraded. Default false.
    pub allow_degraded: Option<bool>,
    /// Accept that a backup lacks the segments in tiered storage. Otherwise such a backup ends with exit code 7. Default false.
    pub allow_remote_segments: Option<bool>,
}

/// `[restore]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawRestore {
    /// Restore a configuration directory only if it is empty, or with `--replace-config` or `--only config`. It may hold
    /// renewed keys, or files of a checkout. Default true.
    pub keep_config: Option<bool>,
}

impl RawRestore {
    fn is_unset(&self) -> bool {
        self.keep_config.is_none()
    }
}

/// `[archive]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawArchive {
    /// zstd level from 1 to 19. To save memory, fewer threads compress above level 6, and only one from level 12, using
    /// up to 120 MiB. Default 1.
    pub level: Option<i32>,
    /// Compression threads on a node; 0 for one per CPU. Default 0.
    pub threads: Option<u32>,
}

/// `[limits]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawLimits {
    /// Maximum number of nodes that archive or stage at the same time. Default 16.
    pub parallel_nodes: Option<usize>,
    /// Time that a node waits for a vanished kbo before it undoes its part of the run. Default 120.
    pub lease_grace_seconds: Option<u64>,
    /// Time for the store's disk to answer. After that the run is undone without using the store, so that a hanging
    /// disk does not keep the cluster down. Syncing an archive, and removing or searching directory trees, may take
    /// twenty times as long. Default 30.
    pub store_timeout_seconds: Option<u64>,
    /// Free space that every filesystem with a log dir must retain while archives are made, as a percentage (`"5%"`) or
    /// a size (`"2GiB"`). A snapshot keeps files on the disk that Kafka deletes meanwhile. Below this limit the backup
    /// is aborted and its snapshots are removed. `"0"` disables the check. Default: 5 %, but no more than 1 GiB.
    pub node_free_floor: Option<String>,
    /// Time for a node's engine or disk to answer requests that move no data, such as a rename. Stopping Kafka may take
    /// this much longer than its own timeout. After that the step fails and the run is undone on the other nodes.
    /// Default 150.
    pub node_timeout_seconds: Option<u64>,
    /// Time in milliseconds after which a node that was frozen for an instant backup thaws by itself; at most 1000. The
    /// backup is then tried again. Default 500.
    pub freeze_ms: Option<u64>,
}

/// `[drill]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawDrill {
    /// Engine that runs the containers of a rehearsal, as for `kbo drill --on`. Default: `local`.
    pub on: Option<String>,
    /// Read only the ends of each partition, as with `kbo drill --sample`. Default: false.
    pub sample: Option<bool>,
}

/// `[log]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawLog {
    /// File to which the log is written in addition.
    pub file: Option<PathBuf>,
}

/// `[order]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawOrder {
    /// Names of all nodes in start order. They stop in reverse order. Default: controllers, combined nodes, brokers,
    /// each in the order of the file.
    pub startup: Option<Vec<String>>,
    /// Maximum number of neighbouring nodes in that order that stop or start at the same time. Nodes in the same rack
    /// never do. Default 1.
    pub parallel: Option<usize>,
}

/// How a node is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum TransportKind {
    /// Over SSH.
    #[default]
    Ssh,
    /// Through the container engine.
    Docker,
    /// The node is this machine.
    Local,
}

/// One path or several.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "expected a string, or a list of strings")]
pub enum OneOrMany {
    /// One.
    One(String),
    /// Several.
    Many(Vec<String>),
}

/// One configuration directory, or several by name.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(
    untagged,
    expecting = "expected a path, or names with paths: { main = \"/srv/kafka/config\", secrets = \"/srv/kafka/secrets\" }"
)]
pub enum ConfigDirs {
    /// The directory with Kafka's properties.
    One(String),
    /// Directories by name. `main` is the one with Kafka's properties.
    Named(BTreeMap<String, String>),
}

/// `[defaults]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawDefaults {
    /// How kbo reaches the nodes. Default ssh.
    pub transport: Option<TransportKind>,
    /// Configuration directory: a path on the node, or in the container with the Docker transport. Several directories
    /// have names: `{ main = "...", secrets = "...", plugins = "..." }`. `main` is the one with Kafka's properties.
    pub config: Option<ConfigDirs>,
    /// Kafka's log.dirs, as one path or a list. With the Docker transport these are paths in the container. Required
    /// here or for each node.
    pub data: Option<OneOrMany>,
    /// Definition of the containers for `kbo run`.
    #[serde(default)]
    pub container: RawContainer,
    /// Overrides for containers of controllers.
    #[serde(default)]
    pub controller: RawRole,
    /// Overrides for containers of brokers.
    #[serde(default)]
    pub broker: RawRole,
    /// Overrides for containers of combined nodes.
    #[serde(default)]
    pub combined: RawRole,
}

/// `[[node]]`
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawNode {
    /// Name of the node, and of its container unless `container` sets another. Required.
    pub name: String,
    /// Role of the node in the cluster. Required.
    pub role: Role,
    /// Host name, address, or a `Host` in `~/.ssh/config`. Required for SSH.
    pub host: Option<String>,
    /// Name of the container, or its definition for `kbo run`. Default: the node's name.
    pub container: Option<RawNodeContainer>,
    /// systemd service that runs Kafka without a container, such as kafka.service: a system unit, or a user unit of the
    /// log dir's owner. Default: the node is a container.
    pub service: Option<String>,
    /// Pod of Kubernetes that runs Kafka, such as kafka-0. kbo reaches it with kubectl, its paths are those in the pod, and
    /// `container` names Kafka's container in it. Default: the node is no pod.
    pub pod: Option<String>,
    /// How kbo reaches the node. Default: that of `[defaults]`.
    pub transport: Option<TransportKind>,
    /// Configuration directory, or several by name. Default: those of `[defaults]`.
    pub config: Option<ConfigDirs>,
    /// Kafka's log.dirs, as one path or a list. Default: those of `[defaults]`.
    pub data: Option<OneOrMany>,
    /// Kafka's node.id. It is compared with meta.properties.
    pub node_id: Option<i32>,
    /// Rack of the node, for `order.parallel`. Default: broker.rack of its Kafka.
    pub rack: Option<String>,
    /// systemd service that stops and starts the container, such as kafka.service. Default: kbo asks the container
    /// engine.
    pub unit: Option<String>,
    /// Login name. Default: that of `[ssh]`.
    pub user: Option<String>,
    /// Port of the SSH server. Default: that of `[ssh]`.
    pub port: Option<u16>,
    /// Private key file. Default: that of `[ssh]`.
    pub key: Option<PathBuf>,
    /// Jump hosts to the node; `none` for a direct connection. Default: those of `[ssh]`.
    pub jump: Option<String>,
    /// Run the agent with `sudo -n`. Default: that of `[ssh]`.
    pub r#become: Option<bool>,
    /// Directory on the node for the agent's program. Default: that of `[ssh]`.
    pub agent_dir: Option<String>,
    /// Host names that the node's certificate must cover. Default: those that its listeners advertise.
    pub certs_hosts: Option<Vec<String>>,
}

/// `[[companion]]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawCompanion {
    /// Name of the companion, which no node may have. Required.
    pub name: String,
    /// Name of the container. Default: the companion's name.
    pub container: Option<String>,
    /// Host name, address, or a `Host` in `~/.ssh/config`. Required for SSH.
    pub host: Option<String>,
    /// How kbo reaches the companion. Default: `ssh` for a `host` that no node has, else that of `[defaults]`.
    pub transport: Option<TransportKind>,
    /// Directories that are backed up and restored with Kafka's data, as one path or a list. With the Docker transport
    /// these are paths in the container. Default: none, whatever `[defaults]` says.
    pub data: Option<OneOrMany>,
    /// It is ready once it listens on this TCP port in its container. Default: its health check, else that it stays running.
    pub ready_port: Option<u16>,
    /// It is ready once this command succeeds in its container: a list of arguments, or a line for `sh -c`. Default: as
    /// for `ready_port`.
    pub ready_command: Option<OneOrMany>,
    /// Time to become ready. Default: that of `[kafka]`.
    pub ready_timeout_seconds: Option<u64>,
    /// Time to stop before the engine kills it. Default: 10, or 30 with `data`.
    pub stop_timeout_seconds: Option<u64>,
    /// systemd service that stops and starts the container. Default: kbo asks the container engine.
    pub unit: Option<String>,
    /// Login name. Default: that of `[ssh]`.
    pub user: Option<String>,
    /// Port of the SSH server. Default: that of `[ssh]`.
    pub port: Option<u16>,
    /// Private key file. Default: that of `[ssh]`.
    pub key: Option<PathBuf>,
    /// Jump hosts to its host; `none` for a direct connection. Default: those of `[ssh]`.
    pub jump: Option<String>,
    /// Run the agent with `sudo -n`. Default: that of `[ssh]`.
    pub r#become: Option<bool>,
    /// Directory on its host for the agent's program. Default: that of `[ssh]`.
    pub agent_dir: Option<String>,
}
