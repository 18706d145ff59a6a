//! Stages a single archive, as a node does in a restore. The tests of kbo-cli use this too.

use std::fs;
use std::path::{Path, PathBuf};

use kbo_archive::store::DirStore;
use kbo_core::ids::BackupId;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::ArchiveRecord;
use kbo_core::ports::node::StageRequest;
use kbo_core::ports::store::BackupStore;
use kbo_core::run::report::chain;
use kbo_node::data::stage;

/// All files and links below a folder, with path and content.
pub(crate) fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                found.push((path.strip_prefix(folder).unwrap().to_owned(), fs::read(&path).unwrap()));
            }
        }
    }
    found.sort();
    found
}

/// Stages an archive beside directories below `node`.
pub(crate) async fn stage_one(
    store: &DirStore,
    id: &BackupId,
    archive: &ArchiveRecord,
    node: &Path,
) -> Result<Vec<(PathBuf, Vec<u8>)>, String> {
    let mut source = store.open(id, &archive.name).await.map_err(|error| chain(&error))?;
    let mut bytes = vec![];
    while let Some(chunk) = source.next().await.map_err(|error| chain(&error))? {
        bytes.extend_from_slice(&chunk);
    }
    let parent = node.join(&archive.name);
    fs::create_dir_all(&parent).unwrap();
    let dirs: Vec<DirSpec> = (0..archive.dirs.len())
        .map(|number| DirSpec {
            name: None,
            dataset: archive.dataset,
            label: archive.dirs[number].path.clone(),
            path: parent.join(number.to_string()),
            of_companion: false,
        })
        .collect();
    let request = StageRequest {
        run: id.as_str().parse().unwrap(),
        dataset: archive.dataset,
        sha256: archive.sha256,
        hashed: archive.hashed,
        dirs: archive.dirs.clone(),
        raw_size: archive.raw_size,
        partitions: vec![],
        changes: Default::default(),
    };
    stage::unpack(&request, &dirs, &mut bytes.as_slice(), &|_| {}, &|| false).map_err(|error| chain(&error))?;
    // Where the directories are until they are swapped in.
    let staged = |number: usize| parent.join(format!(".kbo/{id}/d-{number}/stage"));
    let found = (0..dirs.len()).flat_map(|number| {
        let found = files(&staged(number)).into_iter();
        found.map(move |(path, content)| (Path::new(&number.to_string()).join(path), content))
    });
    Ok(found.collect())
}
