//! Looks into the backup of a real cluster: with an index, and without one, as earlier versions wrote it.

use std::fs;
use std::path::Path;

use kbo_archive::format::encoder::Options;
use kbo_archive::store::DirStore;
use kbo_archive::topics::{Chosen, Opened, Watch, cat, live, look, unindexed};
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::FORMAT;
use kbo_core::ports::store::BackupStore;
use kbo_core::topics::{ClusterContents, Codec, diff};
use kbo_node::data::{snapshot, writer};
use tempfile::TempDir;

use crate::golden::{NEWEST, copy, scratch, stage_one};
use crate::sample::{id, put};

pub(crate) const WATCH: Watch<'static> = Watch {
    progress: &|_, _| {},
    cancel: &|| false,
};

/// The backup of the real cluster as this version would write it, and the log dirs that it was made of.
async fn rewritten() -> (TempDir, DirStore) {
    let (_golden, golden) = copy("v2");
    let (temp, run): (_, RunId) = (scratch(), NEWEST.parse().unwrap());
    let store = DirStore::new(temp.path().join("cold"));
    let mut manifest = golden.manifest(&id(NEWEST)).await.unwrap();
    let backup = store.begin(&id(NEWEST), manifest.kind).await.unwrap();
    for archive in &mut manifest.archives {
        let node = temp.path().join(&archive.name);
        for (path, content) in stage_one(&golden, &id(NEWEST), archive, scratch().path())
            .await
            .unwrap()
        {
            let path = node.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let specs = specs(archive.dataset, archive.dirs.len(), &node);
        snapshot::take(&run, &specs).unwrap();
        let mut bytes = Vec::new();
        let options = Options { level: 1, threads: 1 };
        let report = writer::write(&run, &specs, options, &mut bytes, &|_| {}, &|| false).unwrap();
        put(backup.as_ref(), &archive.name, &bytes).await;
        (archive.size, archive.sha256, archive.raw_size) = (report.size, report.sha256, report.raw_size);
        (archive.dir_sizes, archive.entries, archive.list) = (report.dir_sizes, report.entries, Some(report.list));
        archive.dirs = report.dirs;
    }
    manifest.format = FORMAT;
    backup.commit(&manifest).await.unwrap();
    (temp, store)
}

fn specs(dataset: Dataset, count: usize, node: &Path) -> Vec<DirSpec> {
    let spec = |number: usize| DirSpec {
        name: None,
        dataset,
        label: format!("/{number}"),
        path: node.join(number.to_string()),
        of_companion: false,
    };
    (0..count).map(spec).collect()
}

pub(crate) fn read(
    backup: &dyn Opened,
    contents: &ClusterContents,
    chosen: &Chosen,
) -> Vec<(i32, i64, Option<Vec<u8>>)> {
    let mut records = vec![];
    let mut take = |partition: i32, record: &kbo_kafka::files::records::Record<'_>| {
        records.push((partition, record.offset, record.key.map(<[u8]>::to_vec)));
        Ok(true)
    };
    cat(backup, contents, chosen, &WATCH, &mut take).unwrap();
    records
}

pub(crate) fn all_of(topic: &str) -> Chosen {
    Chosen {
        committed_only: true,
        ..Chosen::all_of(topic)
    }
}

#[tokio::test]
async fn a_backup_of_an_earlier_version_shows_the_same_as_one_with_an_index() {
    let (_old, old) = copy("v2");
    let (_new, new) = rewritten().await;
    let (old, new) = (old.look_into(&id(NEWEST)).unwrap(), new.look_into(&id(NEWEST)).unwrap());
    assert!(unindexed(&*old).unwrap() > 0);
    assert_eq!(unindexed(&*new).unwrap(), 0);
    let contents = look(&*new, &WATCH).unwrap();
    assert_eq!(look(&*old, &WATCH).unwrap(), contents);
    for topic in ["orders", "prices"] {
        assert_eq!(
            read(&*old, &contents, &all_of(topic)),
            read(&*new, &contents, &all_of(topic))
        );
    }
}

#[tokio::test]
async fn the_picture_of_a_real_cluster_has_its_topics_offsets_and_groups() {
    let (_temp, store) = copy("v2");
    let backup = store.look_into(&id(NEWEST)).unwrap();
    let contents = look(&*backup, &WATCH).unwrap();
    let names: Vec<&str> = contents.topics.keys().map(String::as_str).collect();
    assert_eq!(names, ["__consumer_offsets", "__transaction_state", "orders", "prices"]);

    let orders = &contents.topics["orders"];
    assert_eq!((orders.partitions.len(), orders.replication()), (2, 2));
    assert_eq!(orders.id.as_deref(), Some("ndURfOQtR2O2O7Vr7iDKFw"));
    assert_eq!(orders.config["segment.ms"], "1500");
    assert!(orders.codecs().contains(&Codec::Gzip));
    for (number, end) in [(0, 673), (1, 547)] {
        let held = orders.partitions[&number].held.as_ref().unwrap();
        // kafka-1 stopped last.
        assert_eq!((held.source.as_str(), held.is_in_sync), ("kafka-1.data.tar.zst", true));
        assert_eq!((held.replica.start, held.replica.end), (0, end));
        assert_eq!(held.replica.high_watermark, Some(end));
    }
    let committed = &contents.groups["g"];
    let offsets: Vec<_> = committed
        .iter()
        .map(|one| (one.partition, one.offset, contents.lag(one)))
        .collect();
    assert_eq!(offsets, [(0, 627, Some(46)), (1, 386, Some(161))]);
}

#[tokio::test]
async fn only_the_chosen_records_are_read() {
    let (_temp, store) = copy("v2");
    let backup = store.look_into(&id(NEWEST)).unwrap();
    let contents = look(&*backup, &WATCH).unwrap();
    let all = read(&*backup, &contents, &all_of("orders"));
    let records = contents.topics["orders"].replicas().map(|replica| replica.records);
    assert_eq!(all.len() as u64, records.sum::<u64>(), "no transaction was aborted");
    let offsets = |chosen: &Chosen| -> Vec<(i32, i64)> {
        let records = read(&*backup, &contents, chosen).into_iter();
        records.map(|(partition, offset, _)| (partition, offset)).collect()
    };
    let some = Chosen {
        partition: Some(0),
        offsets: 158..165,
        ..all_of("orders")
    };
    // The transaction's end is at 162.
    assert_eq!(offsets(&some), [158, 159, 160, 161, 163, 164].map(|offset| (0, offset)));
    let time = 1_797_553_788_406;
    let since = Chosen {
        times: Some(time..time + 1),
        partition: Some(0),
        ..all_of("orders")
    };
    assert_eq!(offsets(&since)[0], (0, 163));
    let prices = read(&*backup, &contents, &all_of("prices"));
    let key = prices[0].2.clone();
    assert!(key.is_some());
    let of_key = Chosen {
        key: key.clone(),
        ..all_of("prices")
    };
    let (expected, others): (Vec<_>, Vec<_>) = prices.into_iter().partition(|(_, _, other)| *other == key);
    assert!(!others.is_empty());
    assert_eq!(read(&*backup, &contents, &of_key), expected);
    assert!(read(&*backup, &contents, &all_of("unknown")).is_empty());

    let mut seen = 0;
    let mut two = |_: i32, _: &kbo_kafka::files::records::Record<'_>| {
        seen += 1;
        Ok(seen < 2)
    };
    cat(&*backup, &contents, &all_of("orders"), &WATCH, &mut two).unwrap();
    assert_eq!(seen, 2);
}

#[tokio::test]
async fn a_running_cluster_is_compared_with_its_backup_by_its_files() {
    let (temp, store) = rewritten().await;
    let backup = store.look_into(&id(NEWEST)).unwrap();
    let contents = look(&*backup, &WATCH).unwrap();
    let archives = backup.manifest().archives.iter();
    let data = archives.filter(|archive| archive.dataset == Dataset::Data);
    let gathered = data.map(|archive| {
        let specs = specs(Dataset::Data, archive.dirs.len(), &temp.path().join(&archive.name));
        let holdings = live::parse(&live::gather(&specs).unwrap()).unwrap();
        (archive.name.clone(), holdings)
    });
    let live = ClusterContents::of(gathered.collect());
    assert_eq!(live.groups, contents.groups);
    assert_eq!(diff(&contents, &live), []);
}
