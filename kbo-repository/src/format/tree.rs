//! Directories in restic's format.

use std::fmt::Write as _;

use jiff::Timestamp;
use kbo_archive::format::repack::{Item, ItemKind};
use kbo_core::manifest::Sha256;
use serde::{Deserialize, Serialize};

use crate::format::or_none;

/// Go's file mode bits for the type, and for setuid, setgid and sticky.
const DIR: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// A directory as restic stores it, in a blob of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tree {
    /// Its entries, sorted by name. `restic repair snapshots` writes null for a directory that it has emptied.
    #[serde(deserialize_with = "or_none")]
    pub nodes: Vec<Node>,
}

/// A file, directory or link in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its name in the directory, without a path.
    #[serde(serialize_with = "quoted", deserialize_with = "unquoted")]
    pub name: String,
    /// `file`, `dir` or `symlink`. restic knows more types, which kbo does not write.
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default)]
    mode: u32,
    mtime: Timestamp,
    atime: Timestamp,
    ctime: Timestamp,
    #[serde(default)]
    uid: u32,
    #[serde(default)]
    gid: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    size: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    links: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    linktarget: String,
    /// The chunks of a file.
    #[serde(default)]
    pub content: Option<Vec<Sha256>>,
    /// The content of a directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subtree: Option<Sha256>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Node {
    /// The node for an archive's entry. Its name is the last part of the path.
    pub(crate) fn of(item: &Item) -> Self {
        let special = SPECIAL.iter().filter(|(bit, _)| item.mode & bit != 0);
        let mode = special.fold(item.mode & 0o777, |mode, (_, bit)| mode | bit);
        let (kind, bit, size, target) = match &item.kind {
            ItemKind::File { size } => ("file", 0, *size, ""),
            ItemKind::Dir => ("dir", DIR, 0, ""),
            ItemKind::Symlink { target } => ("symlink", SYMLINK, 0, target.as_str()),
        };
        Self {
            name: item.path.rsplit('/').next().unwrap_or_default().to_owned(),
            kind: kind.to_owned(),
            mode: mode | bit,
            mtime: item.mtime,
            atime: item.mtime,
            ctime: item.mtime,
            uid: item.uid,
            gid: item.gid,
            size,
            links: u64::from(kind != "dir"),
            linktarget: target.to_owned(),
            content: (kind == "file").then(Vec::new),
            subtree: None,
        }
    }

    /// A directory that kbo adds, which is in no archive.
    pub(crate) fn folder(name: &str, at: Timestamp, subtree: Sha256) -> Self {
        let item = Item {
            path: name.to_owned(),
            kind: ItemKind::Dir,
            mode: 0o700,
            uid: 0,
            gid: 0,
            mtime: at,
        };
        Self {
            subtree: Some(subtree),
            ..Self::of(&item)
        }
    }

    /// The same directory with another name and other content.
    pub(crate) fn at(&self, name: &str, subtree: Sha256) -> Self {
        Self {
            name: name.to_owned(),
            subtree: Some(subtree),
            ..self.clone()
        }
    }

    /// A file that kbo adds, which is in no archive.
    pub(crate) fn file(name: &str, at: Timestamp, size: u64, content: Vec<Sha256>) -> Self {
        let item = Item {
            path: name.to_owned(),
            kind: ItemKind::File { size },
            mode: 0o600,
            uid: 0,
            gid: 0,
            mtime: at,
        };
        Self {
            content: Some(content),
            ..Self::of(&item)
        }
    }

    /// The archive entry for this node; `None` if its type cannot be in an archive.
    pub(crate) fn item(&self, path: String) -> Option<Item> {
        let kind = match self.kind.as_str() {
            "file" => ItemKind::File { size: self.size },
            "dir" => ItemKind::Dir,
            "symlink" => ItemKind::Symlink {
                target: self.linktarget.clone(),
            },
            _ => return None,
        };
        let special = SPECIAL.iter().filter(|(_, bit)| self.mode & bit != 0);
        Some(Item {
            path,
            kind,
            mode: special.fold(self.mode & 0o777, |mode, (bit, _)| mode | bit),
            uid: self.uid,
            gid: self.gid,
            mtime: self.mtime,
        })
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }
}

/// Whether this is a valid name for an entry, without any path separator.
pub(crate) fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= 255 && !name.contains(['/', '\0'])
}

impl Tree {
    /// The serialised form that is stored.
    pub(crate) fn to_bytes(&self) -> serde_json::Result<Vec<u8>> {
        let mut bytes = serde_json::to_vec(self)?;
        // restic ends its trees with a newline. Only identical bytes are stored once.
        bytes.push(b'\n');
        Ok(bytes)
    }

    /// Finds an entry by its name.
    pub(crate) fn get(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

/// The part of a directory that is needed to follow it. Backups made by restic itself may have types and times that
/// [`Tree`] does not accept.
#[derive(Debug, Clone, Deserialize)]
pub struct Followed {
    /// The entries of the directory, with the blobs that they refer to.
    #[serde(deserialize_with = "or_none")]
    pub nodes: Vec<Link>,
}

/// An entry, with the blobs that it refers to.
#[derive(Debug, Clone, Deserialize)]
pub struct Link {
    /// Its name, still quoted.
    pub name: String,
    /// The chunks of a file.
    #[serde(default)]
    pub content: Option<Vec<Sha256>>,
    /// The content of a directory.
    #[serde(default)]
    pub subtree: Option<Sha256>,
}

/// Quotes a name like Go's `strconv.Quote`, without the quotation marks.
fn quoted<S: serde::Serializer>(name: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&quote(name))
}

fn quote(name: &str) -> String {
    let mut quoted = String::with_capacity(name.len());
    for c in name.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_ascii_control() => {
                // Writing to a String cannot fail.
                let _ = write!(quoted, "\\x{:02x}", u32::from(c));
            }
            c => quoted.push(c),
        }
    }
    quoted
}

fn unquoted<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    unquote(&text).ok_or_else(|| serde::de::Error::custom(format!("{text:?} is not a quoted name")))
}

fn unquote(text: &str) -> Option<String> {
    let mut name = vec![];
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        name.extend_from_slice(&rest.as_bytes()[..at]);
        let mut after = rest[at + 1..].chars();
        let escape = after.next()?;
        rest = after.as_str();
        let digits = match escape {
            'x' => 2,
            'u' => 4,
            'U' => 8,
            _ => 0,
        };
        if digits > 0 {
            let number = u32::from_str_radix(rest.get(..digits)?, 16).ok()?;
            rest = &rest[digits..];
            match escape {
                'x' => name.push(u8::try_from(number).ok()?),
                _ => name.extend(char::from_u32(number)?.encode_utf8(&mut [0; 4]).bytes()),
            }
            continue;
        }
        name.push(match escape {
            'a' => 7,
            'b' => 8,
            't' => b'\t',
            'n' => b'\n',
            'v' => 11,
            'f' => 12,
            'r' => b'\r',
            '"' | '\'' | '\\' => escape as u8,
            _ => return None,
        });
    }
    name.extend_from_slice(rest.as_bytes());
    String::from_utf8(name).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_name_is_quoted_and_read_again(name in ".{0,40}|[\\\\\"\u{1}\n\tx0-9a-f]{0,20}", noise in ".{0,40}") {
            prop_assert_eq!(unquote(&quote(&name)), Some(name));
            let _ = unquote(&noise);
        }

        #[test]
        fn what_an_archive_says_of_an_entry_is_what_the_tree_says(
            mode in 0..0o10000_u32,
            uid in any::<u32>(),
            size in any::<u64>(),
            nanos in 0..i64::MAX,
        ) {
            let mtime = Timestamp::from_nanosecond(i128::from(nanos)).unwrap();
            let target = "../a".to_owned();
            for kind in [ItemKind::File { size }, ItemKind::Dir, ItemKind::Symlink { target }] {
                let item = Item { path: "a/b".to_owned(), kind, mode, uid, gid: 7, mtime };
                let tree = Tree { nodes: vec![Node::of(&item)] };
                let read: Tree = serde_json::from_slice(&tree.to_bytes().unwrap()).unwrap();
                prop_assert_eq!(&read, &tree);
                prop_assert_eq!(read.nodes[0].item("a/b".to_owned()), Some(item));
            }
        }
    }

    #[test]
    fn names_are_quoted_as_restic_has_them() {
        // Written by restic 0.14 for a file `q"u\ö<tab>t`.
        assert_eq!(unquote(r#"q\"u\\ö\tt"#).as_deref(), Some("q\"u\\ö\tt"));
        assert_eq!(unquote(r"\u00ad\xc3\xb6").as_deref(), Some("\u{ad}ö"));
        for bad in [r"\", r"\x1", r"\q", r"\xff", r"\ud800"] {
            assert_eq!(unquote(bad), None, "{bad}");
        }
    }
}
