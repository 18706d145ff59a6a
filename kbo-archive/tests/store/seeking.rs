//! Archives with a seek table.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kbo_archive::format::encoder::Options;
use kbo_archive::format::repack::recode;
use kbo_archive::format::{file_list, reader};
use kbo_archive::store::DirStore;
use kbo_archive::topics::{Files, Watch};
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::{ArchiveRecord, FORMAT};
use kbo_core::ports::store::BackupStore;
use kbo_disk::Error;
use kbo_node::data::{snapshot, writer};
use tempfile::TempDir;

use crate::golden::{NEWEST, copy};
use crate::sample::{id, put};

const OPTIONS: Options = Options { level: 1, threads: 1 };

/// The first one fills a frame, and the next one crosses into the third. One name needs a longer header.
const FOLDERS: [(&str, usize); 4] = [("a", 33 << 20), ("b", (32 << 20) + 1), ("cé", 0), ("d", 777)];

/// Bytes of a seek table with three frames.
const TABLE: usize = 8 + 3 * 8 + 9;

fn content(folder: &str, size: usize) -> Vec<u8> {
    let line = format!("a line of the file in {folder}\n");
    line.repeat(size / line.len() + 1).as_bytes()[..size].to_vec()
}

struct Scene {
    temp: TempDir,
    store: DirStore,
    archive: ArchiveRecord,
    bytes: Vec<u8>,
    path: PathBuf,
}

impl Scene {
    async fn new() -> Self {
        let (temp, golden) = copy("v2");
        let path = temp.path().join("node/data");
        for (folder, size) in FOLDERS {
            fs::create_dir_all(path.join(folder)).unwrap();
            fs::write(path.join(folder).join("file"), content(folder, size)).unwrap();
        }
        let specs = [DirSpec {
            name: None,
            dataset: Dataset::Config,
            label: "/data".to_owned(),
            path,
            of_companion: false,
        }];
        let (run, mut bytes) = (NEWEST.parse().unwrap(), vec![]);
        snapshot::take(&run, &specs).unwrap();
        let report = writer::write(&run, &specs, OPTIONS, &mut bytes, &|_| {}, &|| false).unwrap();
        let store = DirStore::new(temp.path().join("seekable"));
        let mut manifest = golden.manifest(&id(NEWEST)).await.unwrap();
        let backup = store.begin(&id(NEWEST), manifest.kind).await.unwrap();
        for archive in &mut manifest.archives {
            *archive = report.clone().record(archive.node.clone(), archive.dataset);
            put(backup.as_ref(), &archive.name, &bytes).await;
        }
        manifest.format = FORMAT;
        backup.commit(&manifest).await.unwrap();
        let archive = manifest.archives.remove(0);
        let path = store.folder(&id(NEWEST)).await.unwrap().join(&archive.name);
        Self {
            temp,
            store,
            archive,
            bytes,
            path,
        }
    }

    fn read(&self, folders: &[&str]) -> Result<Vec<u8>, Error> {
        let folders: Vec<String> = folders.iter().map(ToString::to_string).collect();
        let (mut read, watch) = (
            Joined(vec![]),
            Watch {
                progress: &|_, _| {},
                cancel: &|| false,
            },
        );
        let backup = self.store.look_into(&id(NEWEST)).unwrap();
        backup
            .read(&self.archive, Some(&folders), &mut read, &watch)
            .map(|()| read.0)
    }

    fn flip(&self, at: usize) {
        let mut bytes = self.bytes.clone();
        bytes[at] ^= 1;
        fs::remove_file(&self.path).unwrap();
        fs::write(&self.path, bytes).unwrap();
    }

    fn is_sound(&self) -> bool {
        let open = || fs::File::open(&self.path).unwrap();
        let mut list = file_list::read(open(), &self.archive).unwrap();
        reader::verify_archive(&self.archive, &mut list, &mut open(), &|_| {}, &|| false)
            .unwrap()
            .is_empty()
    }
}

struct Joined(Vec<u8>);

impl Files for Joined {
    fn begin(&mut self, _: &str, _: u64) -> Result<bool, Error> {
        Ok(true)
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

#[tokio::test]
async fn a_folder_is_read_without_the_frames_before_it() {
    let scene = Scene::new().await;
    let [a, b, _, d] = FOLDERS.map(|(folder, size)| content(folder, size));
    assert!(scene.read(&["d", "a"]).unwrap() == [&a[..], &d].concat());
    scene.flip(0);
    assert!(scene.read(&["b", "cé", "d"]).unwrap() == [b, d].concat());
    assert!(matches!(scene.read(&["a"]), Err(Error::Damaged(_))));
}

#[tokio::test]
async fn damage_to_the_seek_table_is_found_and_never_yields_other_bytes() {
    let scene = Scene::new().await;
    assert!(scene.is_sound());
    let end = scene.bytes.len() - scene.archive.list.unwrap().size as usize - 8;
    assert_eq!(scene.bytes[end - TABLE..][..4], [0x5E, 0x2A, 0x4D, 0x18]);
    for at in end - TABLE..end {
        scene.flip(at);
        assert!(!scene.is_sound(), "{at}");
        match scene.read(&["d"]) {
            Ok(read) => assert_eq!(read, content("d", 777), "{at}"),
            Err(error) => assert!(matches!(error, Error::Damaged(_)), "{at}: {error}"),
        }
    }
}

#[tokio::test]
async fn stock_tools_unpack_it_and_it_returns_from_a_repository_with_its_table() {
    let scene = Scene::new().await;
    let mut tar = Command::new("tar");
    assert!(
        tar.args(["--zstd", "-xf"])
            .arg(&scene.path)
            .current_dir(&scene.temp)
            .status()
            .unwrap()
            .success()
    );
    for (folder, size) in FOLDERS {
        assert!(fs::read(scene.temp.path().join(folder).join("file")).unwrap() == content(folder, size));
    }
    let (mut plain, mut again) = (vec![], vec![]);
    recode(
        &scene.archive,
        &mut &scene.bytes[..],
        Options { level: 0, threads: 1 },
        &mut plain,
    )
    .unwrap();
    let record = ArchiveRecord {
        size: plain.len() as u64,
        ..scene.archive
    };
    recode(&record, &mut &plain[..], OPTIONS, &mut again).unwrap();
    assert!(again == scene.bytes);
}
