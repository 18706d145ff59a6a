//! What the processes in a Job's pod know of their Job, and of each other.

use std::path::PathBuf;

use kbo_core::inventory::Node;
use serde::{Deserialize, Serialize};

/// The folder of the program and the signs. It goes with the pod.
pub const HOME: &str = "/kbo-agent";

/// The variable with the command line that starts the program's copy on the claim. It also works in Kafka's container.
pub const CACHED_PROGRAM: &str = "KBO_CACHED_PROGRAM";

/// With the place of a source in the list, the prefix of the variables that the Job takes from that source.
pub const ID_PREFIX: &str = "KBO_SOURCE_";

/// What a Job is for. It is a variable of its pod, and so has no secrets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JobSpec {
    pub job: String,
    pub namespace: String,
    pub service_account: String,
    /// For hints: the context of the user's kubectl, and the command that grants the Role.
    pub context: Option<String>,
    pub grant: String,
    /// Its `container` is the name of Kafka's pod.
    pub node: Node,
    /// Kafka's container in that pod.
    pub container: String,
    /// The level of SELinux that the runtime has drawn for that container. With any other, the Job would relabel Kafka's files.
    pub drawn_level: Option<String>,
}

impl JobSpec {
    pub(crate) const VARIABLE: &str = "KBO_CHARTER";

    /// `None` outside a Job.
    pub fn of_this_pod() -> Option<Self> {
        serde_json::from_str(&std::env::var(Self::VARIABLE).ok()?).ok()
    }
}

/// A file in [`HOME`].
#[derive(Debug, Clone, Copy)]
pub enum Sign {
    /// The claim does not have the program, so the centre has to send it.
    Lacking,
    /// A file of the program on its way.
    Upload,
    /// The program is there, and has its checksum.
    Ready,
    /// The claim has not taken a copy of it. The file says why.
    Uncached,
    /// Each agent holds a shared lock on it.
    Agents,
    /// Each agent holds a shared lock on it while it has its client.
    Clients,
    /// The centre needs the Job no more.
    Dismissed,
    /// A run has stopped the node while it had no pod.
    Stopped,
}

impl Sign {
    pub fn path(self) -> PathBuf {
        self.to_string().into()
    }

    pub fn is_set(self) -> bool {
        self.path().exists()
    }
}

impl std::fmt::Display for Sign {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{HOME}/.{self:?}")
    }
}
