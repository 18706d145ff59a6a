//! Maps the entries of an archive to directories. An archive may come from anywhere, so each entry is checked before it
//! is used.

use kbo_core::manifest::DirRecord;
use kbo_disk::error::Error;
use kbo_disk::tree::link_stays_inside;

use crate::format::tar::{Item, ItemKind};

/// The path prefix of a directory's entries in an archive of `count` directories.
pub fn prefix(index: usize, count: usize) -> String {
    if count == 1 { String::new() } else { format!("{index}/") }
}

/// The path of an entry in the archive, given its path in the directory.
pub fn archive_path(prefix: &str, path: &str) -> String {
    if path.is_empty() {
        prefix.trim_end_matches('/').to_owned()
    } else {
        format!("{prefix}{path}")
    }
}

/// The index of the directory that a path in the archive belongs to, and the path within it.
pub fn locate<'a>(dirs: &[DirRecord], path: &'a str) -> Option<(usize, &'a str)> {
    dirs.iter().enumerate().find_map(|(index, dir)| {
        if dir.prefix.is_empty() {
            return Some((index, path));
        }
        match path.strip_prefix(dir.prefix.as_str()) {
            Some(inner) if !inner.is_empty() => Some((index, inner)),
            _ if dir.prefix.strip_suffix('/') == Some(path) => Some((index, "")),
            _ => None,
        }
    })
}

/// Checks that the directories have the prefixes that kbo gives them.
///
/// # Errors
/// [`Error::Damaged`], which names the first other directory.
pub fn check_dirs(dirs: &[DirRecord]) -> Result<(), Error> {
    let has_other = |(index, dir): &(usize, &DirRecord)| dir.prefix != prefix(*index, dirs.len());
    match dirs.iter().enumerate().find(has_other) {
        None => Ok(()),
        Some((_, dir)) => Err(Error::Damaged(format!(
            "the manifest has an unexpected prefix for {}: `{}`",
            dir.path, dir.prefix
        ))),
    }
}

/// Where to put an entry of an archive: the index of its directory, and the path within it. Refuses whatever could escape
/// from the directory: absolute paths, `..`, and links that point outside.
///
/// # Errors
/// [`Error::Damaged`], which names the entry.
pub fn placed<'a>(dirs: &[DirRecord], item: &'a Item) -> Result<(usize, &'a str), Error> {
    let (index, inner) = placed_with_any_link(dirs, item)?;
    if let ItemKind::Symlink { target } = &item.kind
        && !link_stays_inside(target, inner.matches('/').count())
    {
        return Err(damaged_entry(
            &item.path,
            "is a symbolic link that points outside its directory",
        ));
    }
    Ok((index, inner))
}

/// The same for a companion, whose links mean something in its container alone. The caller must never follow one.
pub fn placed_with_any_link<'a>(dirs: &[DirRecord], item: &'a Item) -> Result<(usize, &'a str), Error> {
    let damaged = |what: &str| Err(damaged_entry(&item.path, what));
    let Some((index, inner)) = locate(dirs, &item.path) else {
        return damaged("does not belong to any of its directories");
    };
    if inner.is_empty() {
        if item.kind != ItemKind::Dir {
            return damaged("would replace a directory");
        }
    } else {
        let safe = |part: &str| !matches!(part, "" | "." | "..") && part.len() <= 255 && !part.contains('\0');
        if !inner.split('/').all(safe) || inner.len() > 4000 {
            return damaged("has a path that leaves its directory");
        }
    }
    if item.mode > 0o7777 {
        return damaged("has an invalid mode");
    }
    Ok((index, inner))
}

/// The error for an invalid entry.
pub fn damaged_entry(path: &str, what: &str) -> Error {
    Error::Damaged(format!("the entry `{path}` of the archive {what}"))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    fn item(path: &str, kind: ItemKind) -> Item {
        Item {
            path: path.to_owned(),
            kind,
            mode: 0o600,
            uid: 0,
            gid: 0,
            mtime: Timestamp::UNIX_EPOCH,
        }
    }

    fn file(path: &str) -> Item {
        item(path, ItemKind::File { size: 0 })
    }

    fn link(path: &str, target: &str) -> Item {
        let target = target.to_owned();
        item(path, ItemKind::Symlink { target })
    }

    fn dirs(count: usize) -> Vec<DirRecord> {
        (0..count)
            .map(|index| DirRecord {
                path: format!("/d{index}"),
                prefix: prefix(index, count),
                name: None,
            })
            .collect()
    }

    #[test]
    fn entries_of_one_and_of_several_directories_have_their_places() {
        let dir = |path: &str| item(path, ItemKind::Dir);
        assert_eq!(placed(&dirs(1), &dir("")).unwrap(), (0, ""));
        assert_eq!(placed(&dirs(1), &link("t-0/b", "../x")).unwrap(), (0, "t-0/b"));
        assert_eq!(placed(&dirs(2), &dir("1")).unwrap(), (1, ""));
        assert_eq!(placed(&dirs(2), &file("1/a")).unwrap(), (1, "a"));
        check_dirs(&dirs(2)).unwrap();
        check_dirs(&dirs(2)[1..]).unwrap_err();
    }

    #[test]
    fn entries_that_lead_elsewhere_have_none() {
        for bad in [
            file("/etc/passwd"),
            file("../x"),
            file("a/../../x"),
            file("./x"),
            file("a//x"),
            item("a/", ItemKind::Dir),
            link("l", ".."),
            link("l", "/etc"),
            file("a\0b"),
            file(""),
        ] {
            assert!(matches!(placed(&dirs(1), &bad), Err(Error::Damaged(_))), "{bad:?}");
        }
        assert!(placed(&dirs(2), &file("2/a")).is_err());
        assert!(placed(&[], &file("a")).is_err());
    }
}
