//! Files, pipes and sockets.

use std::ffi::OsString;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::event::PollFlags;
use rustix::fs::{self, Mode, RawMode, Stat};
use rustix::io::{Errno, Result};

/// What `poll` reports once the other side has closed a socket. macOS may miss it while data is unread, so ask again from time to time.
#[cfg(target_os = "linux")]
pub const PEER_CLOSED: PollFlags = PollFlags::RDHUP;
#[cfg(not(target_os = "linux"))]
pub const PEER_CLOSED: PollFlags = PollFlags::HUP;

/// The errors of a damaged disk or filesystem.
pub const DAMAGE: &[Errno] = &[
    Errno::IO,
    Errno::BADMSG,
    #[cfg(target_os = "linux")]
    Errno::UCLEAN,
];

/// Makes a file or the entries of a folder durable, as `File::sync_all` does. The `fsync` of macOS leaves them in the drive's cache.
pub(crate) fn sync(file: impl AsFd) -> Result<()> {
    #[cfg(target_os = "macos")]
    return fs::fcntl_fullfsync(file);
    #[cfg(not(target_os = "macos"))]
    fs::fsync(file)
}

/// The permission bits of a file.
#[cfg_attr(
    target_os = "linux",
    expect(clippy::useless_conversion, reason = "macOS has 16 bits")
)]
pub fn permissions(stat: &Stat) -> u32 {
    u32::from(stat.st_mode) & 0o7777
}

pub(crate) fn mode(permissions: u32) -> Mode {
    Mode::from_raw_mode(permissions as RawMode)
}

/// The name of the entry to which a path leads, if that is spelt otherwise. A Mac's disk usually takes `Orders` for `orders`.
pub fn other_spelling(path: &Path) -> Option<OsString> {
    let (name, _) = path.file_name().zip(path.symlink_metadata().ok())?;
    let listed = path.parent()?.read_dir().ok()?.flatten().map(|entry| entry.file_name());
    let mut alike = Vec::from_iter(listed.filter(|other| other.eq_ignore_ascii_case(name)));
    if alike.iter().any(|other| other == name) {
        return None;
    }
    alike.pop()
}
