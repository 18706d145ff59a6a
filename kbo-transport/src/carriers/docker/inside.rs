//! What an agent finds inside a helper container.

/// Path of the engine's socket in a helper container. Docker cannot copy into one that has a mount behind a link such as /var/run.
pub const SOCKET_IN_HELPER: &str = "/kbo/engine.sock";

/// Mount point of the machine's cgroups in a helper container.
pub const CGROUPS_IN_HELPER: &str = "/kbo/cgroup";

/// Has the folders for the leases of companions without directories. Every user can write to it, and it outlasts a reboot.
pub const LEASES: &str = "/var/tmp";

/// The helper's variable that holds its own name.
pub const NAME_VARIABLE: &str = "KBO_AGENT_HELPER";
