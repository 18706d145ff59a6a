//! Copies a directory with its owners, modes, times and links.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::Path;

use kbo_disk::error::{At, Error};
use kbo_disk::output::{set_attributes, set_owner, times};
use kbo_disk::tree;
use kbo_disk::tree::is_gone;
use rustix::fs::{AtFlags, CWD};

use super::work::FOLDER;

/// Copies a directory to a path that does not exist yet. A missing source becomes an empty directory.
///
/// # Errors
/// Fails on sockets, pipes and devices, and if reading or writing fails.
pub(crate) fn tree(from: &Path, to: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new().mode(0o700).create(to);
    made.at("create", to)?;
    let meta = match fs::symlink_metadata(from) {
        Ok(meta) => meta,
        Err(error) if is_gone(&error) => return Ok(()),
        Err(error) => return Err(error).at("access", from),
    };
    for found in tree::list(from).at("read", from)? {
        let (from, to) = (from.join(&found.name), to.join(&found.name));
        let kind = found.meta.file_type();
        // Kbo's own folder in a mount point.
        if kind.is_dir() && found.name == FOLDER {
            continue;
        }
        if kind.is_dir() {
            tree(&from, &to)?;
        } else if kind.is_file() {
            file(&from, &to, &found.meta)?;
        } else if kind.is_symlink() {
            let target = fs::read_link(&from).at("read", &from)?;
            symlink(target, &to).at("link", &to)?;
            set_owner(&to, (found.meta.uid(), found.meta.gid())).at("set the owner of", &to)?;
            let times = times(tree::mtime(&found.meta));
            rustix::fs::utimensat(CWD, to.as_path(), &times, AtFlags::SYMLINK_NOFOLLOW).at("set the time of", &to)?;
        } else {
            return Err(Error::State {
                what: format!("{} is a socket, pipe or device", from.display()),
                hint: Some("kbo cannot copy it: remove it, or move it out of the directory"),
            });
        }
    }
    finish(&File::open(to).at("open", to)?, &meta, to)
}

pub(super) fn file(from: &Path, to: &Path, meta: &Metadata) -> Result<(), Error> {
    // The owner of the directory may have replaced the file since it was listed.
    let mut source = kbo_disk::regular::open_unlinked(from).at("open", from)?;
    if !source.metadata().at("access", from)?.is_file() {
        return Err(Error::state(format!("{} is no longer a regular file", from.display())));
    }
    let mut copy = File::create_new(to).at("create", to)?;
    io::copy(&mut source, &mut copy).at("copy", from)?;
    finish(&copy, meta, to)
}

/// Gives a copy the attributes of its original, and syncs it.
fn finish(copy: &File, meta: &Metadata, path: &Path) -> Result<(), Error> {
    set_attributes(
        copy,
        (meta.uid(), meta.gid()),
        meta.mode() & 0o7777,
        tree::mtime(meta),
        path,
    )?;
    copy.sync_all().at("sync", path)
}
