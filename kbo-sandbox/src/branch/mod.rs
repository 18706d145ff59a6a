//! Branches: private Kafkas of one node each, which serve a backup.
//!
//! One container, the host, has all branches of a cluster in a store that use the same image, network and build of kbo. Its name follows from
//! those, so the engine decides which of several processes creates it. It runs kbo ([`serve`]), which keeps templates and branches in the
//! host's volume and their list in memory, and ends when all have expired. Only the order of the ports is noted elsewhere.
//!
//! A process reaches the host through the engine's `exec` or the `shortcut`, so only who may use the engine gives orders. A branch belongs
//! to the line on which it was started, and ends with it unless it is detached.
//!
//! | module | runs | purpose |
//! |---|---|---|
//! | `hosts`, `network` | on the central machine | finds or creates the host, and chooses how clients reach it |
//! | `owner`, `listing` | on the central machine | whose a host is; lists and removes branches |
//! | `rota` | on the central machine | supplies a host with ports |
//! | `proxy`, `alias` | on both sides | a container that publishes further ports, or gives one branch a fixed address |
//! | `image` | on the central machine | makes an image of a log dir |
//! | `daemon`, `session`, `registry` | in the host | its program; the orders of one line; what all lines share, and when it expires |
//! | `server`, `settings`, `jvm`, `unsynced`, `spares` | in the host | starts a Kafka, also ahead of its request, and proves that it serves the backup |
//! | `log` | in the host | what each Kafka has logged |
//! | `allowed`, `adaptations`, `connect` | on both sides | which settings a branch takes; what it has changed to suit one node; which records are Connect's |
//! | `ports`, `gate`, `peer` | in the host | which port a branch may get; the port of a branch, for its Kafka and its Schema Registry; the user of a client |
//! | `applications`, `deleted` | in the host | empties Connect's configurations, and warns of what is not isolated; frees the space of deleted topics |

mod adaptations;
mod alias;
mod allowed;
mod connect;
#[cfg(target_os = "linux")]
mod host;
mod hosts;
mod image;
mod listing;
mod network;
mod owner;
mod ports;
mod proxy;
mod rota;
mod shortcut;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

pub use adaptations::Adaptations;
#[cfg(target_os = "linux")]
use adaptations::Overruled;
pub use alias::Alias;
pub use allowed::objection;
pub use connect::is_record_of_connect;
#[cfg(target_os = "linux")]
pub use host::daemon::serve;
pub use hosts::{Host, Hosts};
pub use image::ImageRequest;
use jiff::Timestamp;
use kbo_archive::topics::Blueprint;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::Manifest;
use kbo_core::restore::served::{Served, TopicEnds};
use kbo_schemas::Schemas;
pub use network::Network;
pub use owner::{Owner, Owners};
use serde::{Deserialize, Serialize};

/// Where the host's volume is mounted.
const ROOT: &str = "/branches";
const SOCKET: &str = "/branches/private/socket";
/// Is set for a host in the network of the container that runs kbo. Once that has ended, nobody can reach the host's branches.
const GUEST: &str = "KBO_GUEST";
/// The log dir in an image. It lies outside the volumes that images declare.
const IMAGE_DATA: &str = "/kbo-data";
/// The port for clients in an image.
const IMAGE_PORT: u16 = 9092;

/// What is known of a branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchInfo {
    /// The name by which it is removed.
    pub name: String,
    /// `HOST:PORT`, for `bootstrap.servers`.
    pub address: String,
    /// The engine's network that has this address; `None` for the loopback interface.
    pub network: Option<String>,
    /// Its second address, for clients in containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<Alias>,
    /// All that it offers, and where. For each service, the first is the one for the caller.
    #[serde(default)]
    pub endpoints: Vec<Endpoint>,
    /// The cluster of its backup.
    pub cluster: ClusterName,
    /// Its backup.
    pub backup: BackupId,
    /// Its seed as it was named, unless it is of a backup in a store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<String>,
    /// The working folder in which it was started from that seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The failed test for which it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<String>,
    /// Whether its Kafka runs.
    pub state: BranchState,
    /// When it was started.
    pub created: Timestamp,
    /// When it is removed unless a client connects; `None` if it is kept, or ends with the process that holds it.
    pub expires: Option<Timestamp>,
    /// Whether it stays until somebody removes it.
    pub kept: bool,
    /// What it was seen to serve before its address was given out.
    pub served: Served,
    /// How it differs from the backup, beyond what every branch does.
    pub warnings: Vec<String>,
    /// The ids of the users of this machine whose clients it has not let in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub turned_away: Vec<u32>,
}

/// An address at which a branch offers something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// What answers there.
    pub service: Service,
    /// As clients of that service take it.
    pub address: String,
    /// The engine's network that has this address; `None` for the loopback interface.
    pub network: Option<String>,
}

/// What a branch offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Service {
    /// Its broker.
    Kafka,
    /// Its Schema Registry, which answers HTTP on the port of the broker.
    SchemaRegistry,
}

impl Service {
    /// The variable in which the command of a branch gets the address.
    pub fn variable(self) -> &'static str {
        match self {
            Self::Kafka => "KAFKA_BOOTSTRAP_SERVERS",
            Self::SchemaRegistry => "SCHEMA_REGISTRY_URL",
        }
    }
}

impl BranchInfo {
    /// Says whom it has turned away, if anybody.
    pub fn rejection(&self) -> Option<String> {
        let users = Vec::from_iter(self.turned_away.iter().map(u32::to_string));
        (!users.is_empty()).then(|| {
            format!(
                "the branch {} has turned away clients with the user id {}, because only its owner may read its source; --all-users lets in every user of this machine",
                self.name,
                users.join(", ")
            )
        })
    }
}

/// Whether the Kafka of a branch runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BranchState {
    /// It does.
    Running,
    /// Its JVM has ended, and what clients wrote is gone.
    Lost,
}

/// A backup that is unpacked for branches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateInfo {
    /// The cluster of the backup.
    pub cluster: ClusterName,
    /// The backup.
    pub backup: BackupId,
    /// The size of its files.
    pub bytes: u64,
}

/// Branches and their templates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchList {
    /// Oldest first.
    pub branches: Vec<BranchInfo>,
    /// Also those that no branch uses now.
    pub templates: Vec<TemplateInfo>,
    /// The containers of branches that did not answer. What they have is missing from the two lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
}

/// The request for a branch.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BranchRequest {
    /// What its name begins with.
    pub prefix: String,
    /// How long it stays without a client once it is detached, and its template without a branch.
    pub idle: Duration,
    /// Whether both stay until they are removed.
    pub keep: bool,
    /// Whether nobody can ask for the template again, so that it goes with the branch.
    pub is_last: bool,
    pub lets_expire: bool,
    /// Time for Kafka to start, and again to serve the backup.
    pub patience: Duration,
    /// What clients are told in place of an IP address.
    pub hostname: Option<String>,
    /// A port for them that is not of kbo's choice.
    pub port: Option<u16>,
    pub alias: Option<Alias>,
    /// Settings of the broker.
    pub settings: BTreeMap<String, String>,
    /// The ids of the only users whose clients get in, if the host can see those.
    pub users: Option<Vec<u32>>,
    /// Whether its registry is among its endpoints even if the template has no schemas.
    pub with_registry: bool,
    /// Both are for its [`BranchInfo`].
    pub seed: Option<String>,
    pub folder: Option<String>,
}

/// What no client can read of a branch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Settled {
    pub adaptations: Adaptations,
    pub schemas: Schemas,
    pub seed_ends: TopicEnds,
    /// Whether its seed has no records of a real cluster.
    pub is_made_up: bool,
}

/// What a template is made for.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Purpose {
    /// An image has no byte of a deleted record.
    pub is_image: bool,
    /// Whether the configuration topic of Kafka Connect keeps its records.
    pub has_connect_configs: bool,
}

/// Where clients reach the branches of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAddress {
    /// The address that clients are told.
    address: Ipv4Addr,
    network: Option<String>,
    /// If the engine forwards ports to the host: each port in the container, with the one that clients use.
    forwarded: Vec<(u16, u16)>,
}

/// The ports for which a host asks.
#[derive(Serialize, Deserialize)]
enum Demand {
    Ports(usize),
    Forwarder(proxy::Route),
}

/// What the host is told, besides unpacking. A later kbo gives `Hello`, `List`, `Remove` and `Reset` to the hosts of this one.
#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Answer. From then on the host does not end before the line does.
    Hello,
    List,
    /// Remove a branch by its name or address, and tell whether there was one.
    Remove(String),
    /// Give the branch with this name a new Kafka behind its ports.
    Reset(String),
    /// Take the template with this key for this line, and tell whether it exists. If not, this line has to make it, and others wait.
    Claim(String),
    /// Refuse unless there is room for so many bytes, and unless branches could start if `true`.
    Check(u64, bool),
    /// Finish the template, whose archives are unpacked.
    Seal(Box<(Manifest, Blueprint, Schemas, Purpose)>),
    /// Tell the `Demand` that this line is to meet, if there is one.
    Demand(HostAddress),
    Supply(Vec<ports::Offer>),
    /// Start a branch, or tell that there was no port for it.
    Start(Box<BranchRequest>, HostAddress),
    /// Tell the fixed addresses that the line's branch needs.
    FixedAddresses,
    /// Wait until their proxies listen.
    AwaitProxies,
    /// Let the line's branch outlive the line, perhaps for a test that has failed.
    Detach(Option<String>),
    /// Wait until the broker of the branch with this name shows all that its controller has acknowledged, and tell what is [`Settled`].
    Settle(String),
    /// Tell the last lines that its broker has logged.
    Log(String),
    /// Remove the line's branch.
    Release,
    /// Make the log dir of an image, and tell the image's variables, the name of the one for its address, and the warnings.
    Export {
        lets_expire: bool,
        settings: BTreeMap<String, String>,
    },
    /// Tell what a container of that image serves in the host's network, or why that is not the backup yet.
    Prove,
}
