//! The calls that only Linux has. Elsewhere each fails, as on a kernel that is too old for it. Nodes need them, and the central machine
//! is only slower without them.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::OFlags;
#[cfg(target_os = "linux")]
use rustix::fs::{self, Mode};
use rustix::io::Result;
use rustix::process::{Gid, Uid};

macro_rules! calls {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty $body:block)*) => {$(
        $(#[$doc])*
        #[cfg(target_os = "linux")]
        pub fn $name($($argument: $kind),*) -> $result $body

        #[cfg(not(target_os = "linux"))]
        pub fn $name($(_: $kind),*) -> $result {
            Err(rustix::io::Errno::NOSYS)
        }
    )*};
}

calls! {
    /// Begins to write the file's dirty pages, and drops the clean ones.
    fn uncache(file: impl AsFd) -> Result<()> {
        fs::fadvise(file, 0, None, fs::Advice::DontNeed)
    }

    fn bypass_cache(file: impl AsFd) -> Result<()> {
        fs::fcntl_setfl(file, OFlags::DIRECT)
    }

    fn resize_pipe(pipe: impl AsFd, bytes: usize) -> Result<usize> {
        rustix::pipe::fcntl_setpipe_size(pipe, bytes)
    }

    fn memory_file() -> Result<OwnedFd> {
        fs::memfd_create("kbo", fs::MemfdFlags::CLOEXEC)
    }

    fn is_in_proc(path: &Path) -> Result<bool> {
        Ok(fs::statfs(path)?.f_type == fs::PROC_SUPER_MAGIC)
    }

    fn sync_filesystem(file: impl AsFd) -> Result<()> {
        fs::syncfs(file)
    }

    fn clone_file(clone: impl AsFd, original: impl AsFd) -> Result<()> {
        fs::ioctl_ficlone(clone, original)
    }

    fn unnamed_file(folder: &Path) -> Result<OwnedFd> {
        fs::open(folder, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR)
    }

    /// Holds on to a file without opening it.
    fn hold(folder: impl AsFd, path: impl AsRef<Path>, flags: OFlags) -> Result<OwnedFd> {
        fs::openat(folder, path.as_ref(), flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
    }

    /// Opens a path as a process with that root would.
    fn open_in_root(root: impl AsFd, path: &str, flags: OFlags) -> Result<OwnedFd> {
        fs::openat2(root, path, flags, Mode::empty(), fs::ResolveFlags::IN_ROOT)
    }

    /// For this thread only.
    fn enter_network(namespace: impl AsFd) -> Result<()> {
        rustix::thread::move_into_link_name_space(namespace.as_fd(), Some(rustix::thread::LinkNameSpaceType::Network))
    }

    /// For this thread only, which must be root's.
    fn become_user(user: Uid, group: Gid) -> Result<()> {
        let own = rustix::process::getgid();
        rustix::thread::set_thread_res_gid(own, group, own)?;
        rustix::thread::set_thread_res_uid(Uid::ROOT, user, Uid::ROOT)
    }

    fn routing_socket() -> Result<OwnedFd> {
        rustix::net::socket(rustix::net::AddressFamily::NETLINK, rustix::net::SocketType::RAW, None)
    }
}
