//! Nodes that lie about their chunks: they are refused, and what others use is not theirs to change.

use bytes::Bytes;
use jiff::Timestamp;
use kbo_archive::format::chunked::{Chunk, Writer, compress};
use kbo_archive::format::repack::{Assembler, Item, ItemKind};
use kbo_core::manifest::{BackupKind, Sha256};
use kbo_core::ports::store::{BackupStore, BackupWriter, StoreError, Stored};
use kbo_core::ports::stream::{Query, Response};
use kbo_testing::sha256;

use crate::support::{Scene, backup, dev, id, is_whole};

const ARCHIVE: &str = "b1.data.tar.zst";

fn chunk(content: &[u8]) -> Chunk {
    Chunk {
        id: sha256(content),
        length: u32::try_from(content.len()).unwrap(),
    }
}

/// Sends an archive with one file of `size` bytes, which consists of `chunks`, after it has offered others.
async fn send(
    writer: &dyn BackupWriter,
    offered: &[Sha256],
    size: usize,
    chunks: &[(Chunk, Vec<u8>)],
) -> Result<Stored, StoreError> {
    let item = |path: &str, kind| Item {
        path: path.to_owned(),
        kind,
        mode: 0o600,
        uid: 0,
        gid: 0,
        mtime: Timestamp::UNIX_EPOCH,
    };
    let items = [
        item("", ItemKind::Dir),
        item("file", ItemKind::File { size: size as u64 }),
    ];
    let mut whole = Assembler::new(vec![]).unwrap();
    let mut stream = vec![];
    let mut sent = Writer::new(&mut stream).unwrap();
    for item in &items {
        whole.entry(item).unwrap();
        sent.entry(item).unwrap();
    }
    whole.content(&vec![0; size]).unwrap();
    whole.list(0).unwrap();
    for (chunk, frame) in chunks {
        sent.chunk(*chunk, frame).unwrap();
    }
    sent.list(0).unwrap();
    sent.finish(whole.get_mut().len() as u64, Sha256([0; 32])).unwrap();

    let mut archive = writer.create(ARCHIVE).await?;
    archive.ask(Query::Offer(offered.to_vec())).await?;
    archive.write(Bytes::from(stream)).await?;
    archive.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_that_are_not_what_a_node_says_are_refused_by_name() {
    let scene = Scene::new();
    let store = scene.store();
    let (ours, theirs) = (b"what the node has".to_vec(), b"what it claims to".to_vec());
    let frame = |content: &[u8]| compress(content).unwrap();
    let bomb = vec![0; 8 << 20];
    let long = Chunk {
        length: 9 << 20,
        ..chunk(&ours)
    };
    let honest = (chunk(&ours), frame(&ours));
    let cases = [
        ("SHA-256", vec![], vec![(chunk(&theirs), frame(&ours))]),
        ("was not sent", vec![], vec![(chunk(&theirs), vec![])]),
        ("offered", vec![sha256(&theirs)], vec![honest.clone()]),
        ("cannot have", vec![], vec![(long, frame(&ours))]),
        ("is damaged", vec![], vec![(chunk(&ours), frame(&bomb))]),
        ("longer than", vec![], vec![honest.clone(), honest.clone()]),
        ("missing", vec![], vec![]),
        (
            "not every program",
            vec![],
            vec![(chunk(&ours), [frame(&ours), frame(b"")].concat())],
        ),
    ];
    for (second, (why, offered, chunks)) in (1..).zip(cases) {
        let writer = store.begin(&id(second), BackupKind::Data).await.unwrap();
        let refused = send(&*writer, &offered, ours.len(), &chunks).await.unwrap_err();
        let text = kbo_core::run::report::chain(&refused);
        assert!(text.contains(ARCHIVE) && text.contains(why), "{text} instead of {why}");
        writer.abandon().await.unwrap();
    }
    let writer = store.begin(&id(100), BackupKind::Data).await.unwrap();
    let offered = [honest.0.id];
    let stored = send(&*writer, &offered, ours.len(), &[honest]).await.unwrap();
    assert_ne!(
        stored.sha256,
        Sha256([0; 32]),
        "the hash of the archive is not taken from the node"
    );
    writer.abandon().await.unwrap();
    backup(&store, &scene, &dev(), 101).await.unwrap();
    assert!(is_whole(&store, &id(101)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_that_one_node_has_promised_is_not_asked_of_another() {
    let scene = Scene::new();
    let store = scene.store();
    let writer = store.begin(&id(1), BackupKind::Data).await.unwrap();
    let content = b"a replica's records";
    let offer = || Query::Offer(vec![sha256(content); 2]);
    let mut first = writer.create("b1.data.tar.zst").await.unwrap();
    let mut second = writer.create("b2.data.tar.zst").await.unwrap();
    assert_eq!(first.ask(offer()).await.unwrap(), Response::Wanted(vec![true, false]));
    assert_eq!(second.ask(offer()).await.unwrap(), Response::Wanted(vec![false, false]));
    drop((first, second));
    writer.abandon().await.unwrap();
}
