//! A backup in a repository is looked into, file by file.

use std::collections::BTreeMap;
use std::fs;

use kbo_archive::store::Served;
use kbo_archive::topics::{Files, Watch, look, unindexed};
use kbo_disk::Error;

use crate::support::{Scene, backup, dev, files, id};

/// Collects files, without those that end in `.index`.
#[derive(Default)]
struct Collected(BTreeMap<String, Vec<u8>>, String);

impl Files for Collected {
    fn begin(&mut self, path: &str, _: u64) -> Result<bool, Error> {
        path.clone_into(&mut self.1);
        Ok(!path.ends_with(".index"))
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.0.entry(self.1.clone()).or_default().extend_from_slice(bytes);
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_partition_are_read_without_the_rest_of_the_archive() {
    let scene = Scene::new();
    let store = scene.store();
    backup(&store, &scene, &dev(), 1).await.unwrap();
    let expected: BTreeMap<String, Vec<u8>> = fs::read_dir(scene.node("b1").join("orders-0"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .map(|path| {
            let name = path.file_name().unwrap().to_str().unwrap();
            (format!("orders-0/{name}"), fs::read(&path).unwrap())
        })
        .collect();
    let reader = store.clone();
    let opened = tokio::task::spawn_blocking(move || {
        let opened = reader.look_into(&id(1)).unwrap();
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &|| false,
        };
        let archive = opened
            .manifest()
            .archives
            .iter()
            .find(|archive| archive.name == "b1.data.tar.zst");
        let mut found = Collected::default();
        let folders = ["orders-0".to_owned(), "unknown-7".to_owned()];
        opened
            .read(archive.unwrap(), Some(&folders), &mut found, &watch)
            .unwrap();
        assert!(found.0 == expected);
        assert_eq!(unindexed(&*opened).unwrap(), 0);
        let contents = look(&*opened, &watch).unwrap();
        let held = contents.topics["orders"].partitions[&0].held.as_ref().unwrap();
        assert_eq!(held.replica.segments.len(), 2);
        opened
    });
    let opened = opened.await.unwrap();
    assert!(store.prune().await.is_err(), "what is being read must not be pruned");
    drop(opened);
    store.prune().await.unwrap();
    assert!(files(&scene, "locks").is_empty());
}
