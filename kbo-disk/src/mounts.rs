//! The mounts that this process sees.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The directory that kbo must be able to write to for `dir`: the parent, or `dir` itself if it is a mount point.
pub fn written_for(dir: &Path) -> Option<&Path> {
    let above = dir.parent()?;
    Some(if is_mount_point(dir, above) { dir } else { above })
}

/// Whether something is mounted on the directory: another filesystem, or part of the same one, which only mountinfo
/// shows. link() and rename() do not work across it.
pub fn is_mount_point(live: &Path, parent: &Path) -> bool {
    let (live_meta, parent_meta) = match (fs::symlink_metadata(live), fs::metadata(parent)) {
        (Ok(live), Ok(parent)) if live.is_dir() => (live, parent),
        // If the directory is unusable, a later step reports it.
        _ => return false,
    };
    if live_meta.dev() != parent_meta.dev() {
        return true;
    }
    let Ok(mounts) = fs::read("/proc/self/mountinfo") else {
        return false;
    };
    mounts_in(&mounts).any(|(_, point)| point == live)
}

/// The lines of a mountinfo, each as the directory of its filesystem that is mounted, and the place.
pub fn mounts_in(table: &[u8]) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut paths = line
            .split(|byte| *byte == b' ')
            .map(|field| OsString::from_vec(unescape(field)).into());
        paths.nth(3).zip(paths.next())
    })
}

/// Decodes the escapes of mountinfo: space, tab, newline and backslash are `\` and three octal digits.
fn unescape(field: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((byte, tail)) = rest.split_first() {
        rest = tail;
        match (*byte, tail) {
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..]) => {
                out.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                rest = after;
            }
            (byte, _) => out.push(byte),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn mountinfo_is_unescaped() {
        assert_eq!(unescape(br"/data/my\040disk\134x\q"), br"/data/my disk\x\q");
    }

    proptest! {
        #[test]
        fn no_field_makes_it_panic(field in prop::collection::vec(any::<u8>(), 0..50)) {
            let _ = unescape(&field);
        }
    }
}
