//! Trees and archives that somebody has made so on purpose.

use std::sync::Arc;

use jiff::Timestamp;
use kbo_core::secret::Secret;
use tempfile::TempDir;

use super::*;
use crate::backend::Directory;
use crate::format::{Blob, Pack};
use crate::upkeep::losses::Lost;

fn saver() -> (TempDir, Saver) {
    let temp = tempfile::tempdir().unwrap();
    let directory = Directory::new(temp.path().join("repository"));
    directory.create().unwrap();
    let repository = Repository::init(Arc::new(directory), &Secret::new("a")).unwrap();
    (temp, Saver::new(Arc::new(repository), Lost::new()))
}

/// Puts an archive together of a directory with these entries.
fn assembled(saver: &Saver, nodes: Vec<Node>) -> Result<Vec<u8>, Error> {
    let at = Timestamp::UNIX_EPOCH;
    let directory = Node::folder("data", at, save_tree(saver, nodes).unwrap());
    saver.flush().unwrap();
    let (list, mut out) = (Node::file("list", at, 0, vec![]), vec![]);
    let parts = ArchiveTree {
        directory,
        is_several: false,
        list,
    };
    assemble(&saver.repository, &parts, &mut out).map(|_| out)
}

#[test]
fn a_tree_whose_names_lead_elsewhere_is_refused() {
    let (_temp, saver) = saver();
    let file = |name: &str| {
        let mut node = Node::file("x", Timestamp::UNIX_EPOCH, 0, vec![]);
        name.clone_into(&mut node.name);
        node
    };
    assembled(&saver, vec![file("plain")]).unwrap();
    for name in ["..", ".", "", "/etc/passwd", "a/b", "a\0", &"x".repeat(300)] {
        let error = assembled(&saver, vec![file(name)]).unwrap_err();
        assert!(matches!(error, Error::Damaged { .. }), "{name:?}: {error}");
    }
}

#[test]
fn chunks_that_are_not_there_or_of_other_lengths_than_they_claim_are_refused() {
    let (_temp, saver) = saver();
    let at = Timestamp::UNIX_EPOCH;
    let chunk = saver.save(BlobKind::Data, b"content").unwrap();
    assembled(&saver, vec![Node::file("a", at, 7, vec![chunk])]).unwrap();
    for (size, content) in [
        (8, vec![chunk]),
        (6, vec![chunk]),
        (7, vec![]),
        (7, vec![Sha256([1; 32])]),
    ] {
        assert!(assembled(&saver, vec![Node::file("a", at, size, content)]).is_err());
    }
    // An index that claims gigabytes for some bytes: nobody reserves them.
    let (pack, blob) = {
        let index = saver.repository.index();
        let (pack, blob) = index.find(BlobKind::Data, chunk).next().unwrap();
        (pack.id, blob)
    };
    let id = Sha256([2; 32]);
    for (length, uncompressed_length) in [(blob.length, Some(u32::MAX)), (u32::MAX, Some(7)), (3, None)] {
        let claimed = Blob {
            id,
            length,
            uncompressed_length,
            ..blob
        };
        let pack = Pack {
            id: Sha256([length as u8; 32]),
            blobs: vec![claimed],
        };
        saver.repository.save_index(vec![pack]).unwrap();
        assert!(saver.repository.blob(BlobKind::Data, id).is_err());
    }
    assert!(saver.repository.blob(BlobKind::Data, chunk).is_ok() && pack != id);
}

#[test]
fn an_archive_whose_entries_are_not_in_order_or_nowhere_is_refused() {
    let (_temp, saver) = saver();
    let item = |path: &str, kind: ItemKind| Item {
        path: path.to_owned(),
        kind,
        mode: 0o644,
        uid: 0,
        gid: 0,
        mtime: Timestamp::UNIX_EPOCH,
    };
    let taken = |paths: &[&str]| {
        let mut saving = Saving::new(&saver);
        let mut items = paths.iter().map(|path| match path.strip_suffix('/') {
            Some(dir) => item(dir, ItemKind::Dir),
            None => item(path, ItemKind::File { size: 0 }),
        });
        items
            .try_for_each(|item| saving.add(&item))
            .and_then(|()| saving.finish(Hashed::Bytes))
    };
    taken(&["/", "a/", "a-b/", "a-b/x", "a/x", "b"]).unwrap();
    taken(&["0/", "0/a", "1/", "10/", "10/a"]).unwrap();
    for bad in [
        &["a", "/"][..],
        &["/", "b", "a"],
        &["/", "a", "a"],
        &["/", "a/x"],
        &["/", "a", "a/x"],
        &["/", "../x"],
        &["/", ".."],
        &["/", "a/", "a//x"],
        &["x", "y"],
        &["01/"],
    ] {
        assert!(taken(bad).is_err(), "{bad:?}");
    }
}
