//! Writes the content and the attributes of entries that are unpacked or copied.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_core::ports::node::StageReport;
use rustix::fs::{Gid, Timespec, Timestamps, Uid};

use super::claim::if_permitted;
use crate::error::{At, Error};
use crate::system;
use crate::write_behind::WriteBehind;

/// The file that is being unpacked, if any, and the totals so far.
#[derive(Default)]
pub struct Output {
    pub current: Option<(File, PathBuf)>,
    pub report: StageReport,
    /// `None` for files that are read again at once.
    pub behind: Option<WriteBehind>,
    /// Whether long runs of zeros are skipped.
    pub leaves_holes: bool,
}

impl Output {
    /// Appends to the current file. The content of an entry that is skipped is dropped.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some((file, path)) = &mut self.current else {
            return Ok(());
        };
        self.report.bytes += bytes.len() as u64;
        match self.leaves_holes {
            true => write_sparse(file, bytes).at("write", path)?,
            false => file.write_all(bytes).at("write", path)?,
        }
        if let Some(behind) = &mut self.behind {
            behind.wrote(file, bytes.len() as u64);
        }
        Ok(())
    }

    /// Ends the current file, if there is one, with `last`.
    pub fn end(&mut self, last: impl FnOnce(&File, &Path) -> Result<(), Error>) -> Result<(), Error> {
        let Some((file, path)) = self.current.take() else {
            return Ok(());
        };
        self.report.files += 1;
        last(&file, &path)?;
        if let Some(behind) = &mut self.behind {
            behind.end(file);
        }
        Ok(())
    }
}

fn write_sparse(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
    for block in bytes.chunks(ZEROS.len()) {
        if ZEROS.starts_with(block) {
            let end = file.stream_position()? + block.len() as u64;
            file.set_len(end)?;
            file.seek(io::SeekFrom::Start(end))?;
        } else {
            file.write_all(block)?;
        }
    }
    Ok(())
}

/// Sets the owner (user, group), then the mode (changing the owner clears setuid), then the time.
pub fn set_attributes(fd: impl AsFd, owner: (u32, u32), mode: u32, mtime: Timestamp, path: &Path) -> Result<(), Error> {
    let now = rustix::fs::fstat(&fd).at("access", path)?;
    if (now.st_uid, now.st_gid) != owner {
        let (uid, gid) = (Uid::from_raw(owner.0), Gid::from_raw(owner.1));
        if_permitted(rustix::fs::fchown(&fd, Some(uid), Some(gid))).at("set the owner of", path)?;
    }
    rustix::fs::fchmod(&fd, system::mode(mode)).at("set the mode of", path)?;
    rustix::fs::futimens(&fd, &times(mtime)).at("set the time of", path)
}

/// Sets the owner without following a link, unless it is right: a shared folder may refuse every change.
pub fn set_owner(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    let now = rustix::fs::lstat(path)?;
    match (now.st_uid, now.st_gid) == owner {
        true => Ok(()),
        false => if_permitted(std::os::unix::fs::lchown(path, Some(owner.0), Some(owner.1))),
    }
}

pub fn times(mtime: Timestamp) -> Timestamps {
    let nanos = mtime.as_nanosecond();
    // Both conversions succeed: a Timestamp's seconds fit an i64, and the rest is below 10^9.
    let tv_sec = i64::try_from(nanos.div_euclid(1_000_000_000)).unwrap_or(0);
    let tv_nsec = i64::try_from(nanos.rem_euclid(1_000_000_000)).unwrap_or(0);
    let at = Timespec { tv_sec, tv_nsec };
    Timestamps {
        last_access: at,
        last_modification: at,
    }
}
