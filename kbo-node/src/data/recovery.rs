//! How far a starting Kafka is, by the files in its log dirs.
//!
//! Kafka opens no port until it has loaded all partitions, which takes minutes after an unclean stop. When it has
//! loaded one, it extends the index of the last segment to its full size (`LogLoader.load`, in Kafka 3 and 4).

use std::fs::Metadata;
use std::path::Path;
use std::time::SystemTime;

use kbo_core::inventory::DirSpec;
use kbo_disk::tree;
use kbo_disk::tree::DirEntry;
use kbo_kafka::files::rules;
use kbo_kafka::files::rules::DirClass;

/// Returns how many partitions a Kafka has loaded that was started at `since`, and how many there are.
pub fn loaded(dirs: &[DirSpec], since: SystemTime) -> (u64, u64) {
    let (mut loaded, mut all) = (0, 0);
    for dir in dirs {
        let is_partition = |found: &&DirEntry| {
            let class = found.text().map(rules::dir_class);
            found.meta.is_dir() && matches!(class, Some(DirClass::Partition { .. }))
        };
        // Kafka may be renaming files, so a look that fails only counts less.
        for found in tree::list(&dir.path).unwrap_or_default().iter().filter(is_partition) {
            all += 1;
            loaded += u64::from(is_loaded(&dir.path.join(&found.name), &found.meta, since));
        }
    }
    (loaded, all)
}

fn is_loaded(dir: &Path, meta: &Metadata, since: SystemTime) -> bool {
    let is_new = |meta: &Metadata| meta.modified().is_ok_and(|at| at >= since);
    let index = |found: &DirEntry| matches!(found.text().and_then(rules::segment_file), Some((_, "index")));
    let files = tree::list(dir).unwrap_or_default();
    let last = files.iter().rfind(|found| index(found));
    // An index that was full before does not change, but the directory does if something had to be recovered.
    is_new(meta) || last.is_some_and(|last| is_new(&last.meta))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::Duration;

    use kbo_core::inventory::Dataset;

    use super::*;

    #[test]
    fn a_partition_is_loaded_once_the_index_of_its_last_segment_is_extended() {
        let folder = tempfile::tempdir().unwrap();
        let before = SystemTime::now() - Duration::from_secs(3600);
        let put = |path: &str| {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "").unwrap();
            File::open(&path).unwrap().set_modified(before).unwrap();
        };
        let names = ["orders-0", "orders-1", "__cluster_metadata-0"];
        for name in names {
            put(&format!("{name}/00000000000000000000.index"));
            put(&format!("{name}/00000000000000000500.index"));
            put(&format!("{name}/00000000000000000500.log"));
            let dir = File::open(folder.path().join(name)).unwrap();
            dir.set_modified(before).unwrap();
        }
        let dirs = [DirSpec {
            name: None,
            dataset: Dataset::Data,
            label: "/data".to_owned(),
            path: folder.path().to_owned(),
            of_companion: false,
        }];
        let since = before + Duration::from_secs(60);
        assert_eq!(loaded(&dirs, since), (0, 2));
        let last = folder.path().join("orders-1/00000000000000000500.index");
        File::options()
            .write(true)
            .open(last)
            .unwrap()
            .set_len(1 << 20)
            .unwrap();
        assert_eq!(loaded(&dirs, since), (1, 2));
    }
}
