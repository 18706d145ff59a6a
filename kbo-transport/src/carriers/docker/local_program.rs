//! An engine of this machine mounts the agent's program. A copy would be a large part of a short run.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use bollard::Docker;
use bollard::models::{ContainerInspectResponse, Mount, MountType};
use bollard::query_parameters::ContainerArchiveInfoOptions;
use jiff::Timestamp;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use rustix::fs::{Access, access, listxattr};

use super::helper::PROGRAM;
use crate::carriers::binary::AgentBinary;

/// A program that the engine should find under the same path as kbo.
#[derive(Clone)]
pub(super) struct LocalProgram {
    path: String,
    meta: Metadata,
}

impl LocalProgram {
    /// `None` unless the node's container runs on this machine, and the file can run there as it is.
    pub(super) fn of(binary: &AgentBinary, node: &ContainerInspectResponse) -> Option<Self> {
        // The engine's address proves nothing: a socket may be forwarded, or lead into a virtual machine.
        let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", node.state.as_ref()?.pid?)).ok()?;
        let is_here = cgroups.contains(node.id.as_ref()?);
        // After an upgrade, the running program has no path any more.
        let path = binary.path.canonicalize().ok()?;
        let meta = fs::metadata(&binary.path).ok()?;
        let runs = binary.libraries.is_empty() && runs_like_a_copy(&path, &meta);
        let path = path
            .to_str()
            .filter(|_| is_here && runs && is_trusted(&path))?
            .to_owned();
        Some(Self { path, meta })
    }

    pub(super) fn mount(&self) -> Mount {
        Mount {
            typ: Some(MountType::BIND),
            source: Some(self.path.clone()),
            target: Some(format!("/{PROGRAM}")),
            read_only: Some(true),
            ..Default::default()
        }
    }

    /// Fails unless a helper that has not been started has this file. An engine in a container may have another one under its path.
    pub(super) async fn confirm(&self, docker: &Docker, id: &str) -> Result<(), NodeError> {
        let options = ContainerArchiveInfoOptions {
            path: format!("/{PROGRAM}"),
        };
        let found = docker.get_container_archive_info(id, Some(options)).await.ok();
        let is_same = found.and_then(|found| {
            let modified: Timestamp = found.modification_time?.parse().ok()?;
            Some(
                u64::try_from(found.size) == Ok(self.meta.len())
                    && self.meta.modified().ok()? == SystemTime::try_from(modified).ok()?,
            )
        });
        if is_same == Some(true) {
            return Ok(());
        }
        Err(NodeError::new(
            NodeErrorKind::Engine,
            "the engine sees another file in place of the agent's program",
        ))
    }
}

/// A mount keeps what a copy sheds: `noexec`, set-id bits, capabilities, and labels such as those of `SELinux`. With these the engine may
/// report a start although the agent fails, or is not root.
fn runs_like_a_copy(path: &Path, meta: &Metadata) -> bool {
    let mut names = [0_u8; 1024];
    let is_unlabelled = match listxattr(path, &mut names[..]) {
        Ok(length) => !names[..length]
            .split(|byte| *byte == 0)
            .any(|name| name.starts_with(b"security.")),
        Err(error) => error == rustix::io::Errno::NOTSUP,
    };
    // On NFS, root is anybody.
    is_unlabelled && meta.mode() & 0o6005 == 0o005 && access(path, Access::EXEC_OK).is_ok()
}

/// If kbo has mounts of its own, as with `PrivateTmp=`, another user must not be able to prepare a file under the same path outside them.
fn is_trusted(path: &Path) -> bool {
    let is_roots = |step: &Path| {
        step.metadata()
            .is_ok_and(|meta| meta.uid() == 0 && meta.mode() & 0o022 == 0)
    };
    let mounts = |process: &str| fs::read(format!("/proc/{process}/mountinfo")).ok();
    // A container that starts between the two reads makes the same list differ.
    path.ancestors().all(is_roots) || (0..10).any(|_| mounts("self").is_some_and(|own| Some(own) == mounts("1")))
}
