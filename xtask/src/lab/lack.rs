//! What a host may not have. A test that needs it is left out by name, and has not passed.

use std::fmt;
use std::path::Path;

use super::shell::Cmd;

/// What is missing, and how to get it.
#[derive(Debug, Clone)]
pub(crate) struct Lack(String);

impl Lack {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub(crate) fn unless(is_there: bool, text: &str) -> Result<(), Self> {
        if is_there { Ok(()) } else { Err(Self::new(text)) }
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Lack {}

pub(crate) fn require_loop_devices() -> Result<(), Lack> {
    super::sandbox::require()?;
    let free = Cmd::new("losetup").arg("--find").output();
    let opens = free.is_ok_and(|device| std::fs::File::open(device.trim()).is_ok());
    Lack::unless(opens, "it needs loop devices, which this host does not give out")
}

/// In cgroup v2, the sandbox has no controllers.
pub(crate) fn require_cgroup_controllers() -> Result<(), Lack> {
    Lack::unless(
        Path::new("/sys/fs/cgroup/memory").is_dir(),
        "it needs a host with the hybrid layout of cgroups, such as Debian 12 booted with systemd.unified_cgroup_hierarchy=0",
    )
}
