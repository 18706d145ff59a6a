use std::collections::HashSet;
use std::io::{self, Write};

use jiff::Timestamp;
use kbo_archive::format::chunk::CutKey;
use kbo_archive::format::chunked::*;
use kbo_archive::format::encoder::Options;
use kbo_archive::format::repack::{Assembler, Item, ItemKind};
use kbo_core::manifest::{Hashed, Sha256};
use kbo_core::ports::stream::{Query, Response};
use kbo_disk::error::Error;
use proptest::prelude::*;
use sha2::Digest;

use super::repack::snapshotted;
use crate::data::writer;
use crate::data::writer::chunks::{Receiver, write};

/// A receiver that wants every chunk once, or each time.
#[derive(Default)]
struct Wanting {
    bytes: Vec<u8>,
    chunks: HashSet<Sha256>,
    forgets: bool,
    /// Its answer to every question about hints.
    hints: Vec<Vec<u32>>,
}

impl Write for Wanting {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Receiver for Wanting {
    fn ask(&mut self, query: Query) -> io::Result<Response> {
        Ok(match query {
            Query::Offer(chunks) => {
                let wanted = chunks.iter().map(|chunk| self.chunks.insert(*chunk) || self.forgets);
                Response::Wanted(wanted.collect())
            }
            Query::Hints(_) => Response::Hints(self.hints.clone()),
            _ => Response::Nothing,
        })
    }
}

/// The tar of an archive, and the archive's size and hash.
type Whole = (Vec<u8>, (u64, Sha256));

fn joined(stream: &[u8]) -> Result<Whole, Error> {
    let mut tar = vec![];
    let sum = join(&mut &stream[MAGIC.len()..], Hashed::Bytes, &mut tar, &|_| {}, &|| false)?;
    Ok((tar, sum))
}

fn whole(archive: &[u8]) -> Whole {
    let sum = (archive.len() as u64, Sha256(sha2::Sha256::digest(archive).into()));
    (zstd::decode_all(archive).unwrap(), sum)
}

/// Chunks with and without their content.
fn sent_and_named(stream: &[u8]) -> (usize, usize) {
    let mut records = Records::new(stream.strip_prefix(&MAGIC).unwrap());
    let (mut sent, mut named) = (0, 0);
    loop {
        match records.read().unwrap() {
            Record::Chunk(_, frame) if frame.is_empty() => named += 1,
            Record::Chunk(..) => sent += 1,
            Record::End { .. } => return (sent, named),
            Record::Entry(_) | Record::List(_) => {}
        }
    }
}

#[test]
fn an_archive_arrives_to_the_byte_and_no_chunk_is_sent_twice() {
    let temp = tempfile::tempdir().unwrap();
    let (run, dirs) = snapshotted(temp.path());
    let mut plain = vec![];
    let options = Options { level: 0, threads: 1 };
    let report = writer::write(&run, &dirs, options, &mut plain, &|_| {}, &|| false).unwrap();
    let send = |to: &mut Wanting| {
        to.bytes.clear();
        write(&run, &dirs, CutKey::of("a"), 2, to, &|_| {}, &|| false).unwrap()
    };
    let mut forgetful = Wanting {
        forgets: true,
        ..Wanting::default()
    };
    let arrives = |to: &mut Wanting| {
        let sent = send(to);
        assert_eq!((sent.raw_size, sent.entries), (report.raw_size, report.entries));
        assert!(joined(&to.bytes).unwrap().0 == whole(&plain).0);
        let by_chunks = join(
            &mut &to.bytes[MAGIC.len()..],
            sent.hashed,
            &mut io::sink(),
            &|_| {},
            &|| false,
        );
        assert_eq!(
            (sent.hashed, by_chunks.unwrap()),
            (Hashed::Chunks, (sent.size, sent.sha256))
        );
        sent
    };
    let report = arrives(&mut forgetful);
    let (unhinted, _) = sent_and_named(&forgetful.bytes);
    // The first batches of one segment, nonsense for the other, and more answers than questions.
    forgetful.hints = vec![vec![8061, 2 * 8061], vec![u32::MAX, 0, 7], vec![1]];
    arrives(&mut forgetful);
    assert!(sent_and_named(&forgetful.bytes).0 > unhinted);

    let mut to = Wanting::default();
    assert_eq!(send(&mut to), report);
    // Both directories have the same segment.
    let (sent, named) = sent_and_named(&to.bytes);
    assert!(sent > 2 && named > 2, "{sent} sent, {named} named");
    assert_eq!(send(&mut to), report);
    assert_eq!(sent_and_named(&to.bytes), (0, sent + named), "the second time");
    assert!(
        joined(&to.bytes).is_err(),
        "whoever has no chunks cannot put it together"
    );
}

#[test]
fn a_receiver_that_fails_or_answers_nonsense_ends_the_archive() {
    struct Odd(usize);
    impl Write for Odd {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 = self.0.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    impl Receiver for Odd {
        fn ask(&mut self, query: Query) -> io::Result<Response> {
            Ok(match query {
                Query::Offer(_) => Response::Wanted(vec![]),
                Query::Hints(_) => Response::Hints(vec![]),
                _ => Response::Nothing,
            })
        }
    }
    let temp = tempfile::tempdir().unwrap();
    let (run, dirs) = snapshotted(temp.path());
    let send = |writes| {
        let sent = write(&run, &dirs, CutKey::of("a"), 1, &mut Odd(writes), &|_| {}, &|| false);
        sent.unwrap_err()
    };
    assert!(matches!(send(0), Error::Stream { source, .. } if source.kind() == io::ErrorKind::StorageFull));
    assert!(matches!(send(100), Error::Stream { source, .. } if source.to_string().contains("does not match")));
    let gone = write(
        &"20261122T030000Z".parse().unwrap(),
        &dirs,
        CutKey::of("a"),
        1,
        &mut Odd(100),
        &|_| {},
        &|| false,
    );
    assert!(matches!(gone, Err(Error::State { .. } | Error::Io { .. })), "{gone:?}");
}

fn item(path: &str, kind: ItemKind) -> Item {
    Item {
        path: path.to_owned(),
        kind,
        mode: 0o644,
        uid: 0,
        gid: 0,
        mtime: Timestamp::UNIX_EPOCH,
    }
}

fn chunk_of(content: &[u8]) -> (Chunk, Vec<u8>) {
    let chunk = Chunk {
        id: Sha256(sha2::Sha256::digest(content).into()),
        length: u32::try_from(content.len()).unwrap(),
    };
    (chunk, compress(content).unwrap())
}

/// An archive with one file of `content`, sent as `chunks`. An error if it is refused while it is being read.
fn forged(content: &[u8], chunks: &[(Chunk, Vec<u8>)], more: &[u8]) -> Result<(), String> {
    let (dir, file) = (
        item("", ItemKind::Dir),
        item(
            "a",
            ItemKind::File {
                size: content.len() as u64,
            },
        ),
    );
    let mut archive = Assembler::new(vec![]).unwrap();
    archive.entry(&dir).unwrap();
    archive.entry(&file).unwrap();
    archive.content(content).unwrap();
    archive.list(0).unwrap();
    let archive = archive.get_mut();
    let mut stream = vec![];
    let mut writer = Writer::new(&mut stream).unwrap();
    writer.entry(&dir).unwrap();
    writer.entry(&file).unwrap();
    for (chunk, frame) in chunks {
        writer.chunk(*chunk, frame).unwrap();
    }
    writer.list(0).unwrap();
    writer.finish(archive.len() as u64, Sha256([0; 32])).unwrap();
    stream.extend(more);
    let read = joined(&stream).map_err(|error| {
        assert!(matches!(error, Error::Damaged(_)), "{error:?}");
        error.to_string()
    })?;
    assert!(read == whole(archive));
    Ok(())
}

#[test]
fn the_hash_is_that_of_the_archive_wherever_its_last_block_ends() {
    // Two headers and the end of the tar take 2 KiB.
    let exact = kbo_archive::format::plain::BLOCK - 2048;
    for length in [
        1,
        exact - 512,
        exact,
        exact + 1,
        exact + 1024,
        exact + 1025,
        exact + kbo_archive::format::plain::BLOCK,
    ] {
        let content = vec![7; length];
        forged(&content, &[chunk_of(&content)], b"").unwrap();
    }
}

#[test]
fn the_hash_by_chunks_changes_with_every_entry_and_chunk_and_with_their_order() {
    let (one, two) = (chunk_of(b"one").0, chunk_of(b"two").0);
    let file = item("a", ItemKind::File { size: 6 });
    let hash = |item: &Item, chunks: [Chunk; 2], list| {
        let mut outline = Outline::default();
        outline.entry(item);
        chunks.into_iter().for_each(|chunk| outline.chunk(chunk));
        outline.list(list);
        outline.sha256()
    };
    let changed = |change: fn(&mut Item)| {
        let mut file = file.clone();
        change(&mut file);
        hash(&file, [one, two], 0)
    };
    let all = [
        hash(&file, [one, two], 0),
        hash(&file, [two, one], 0),
        hash(&file, [one, one], 0),
        hash(&file, [one, two], 1),
        changed(|file| file.path.push('b')),
        changed(|file| file.mode = 0o600),
        changed(|file| file.uid = 1),
        changed(|file| file.mtime = Timestamp::constant(0, 1)),
    ];
    assert_eq!(HashSet::from(all).len(), all.len());
}

#[test]
fn a_check_refuses_what_decompressing_refuses() {
    let (chunk, frame) = chunk_of(&vec![7; 300_000]);
    check(chunk, &frame).unwrap();
    let others = [vec![8; 300_000], vec![7; 299_999], vec![7; 300_001]].map(|content| compress(&content).unwrap());
    for other in others
        .iter()
        .map(Vec::as_slice)
        .chain([&frame[..frame.len() - 1], b"", b"no frame"])
    {
        assert!(check(chunk, other).is_err() && decompress(chunk, other, &mut vec![]).is_err());
    }
}

#[test]
fn what_a_writer_does_not_write_is_refused() {
    let (one, two) = (chunk_of(b"one"), chunk_of(b"two"));
    forged(b"onetwo", &[one.clone(), two.clone()], b"").unwrap();
    let longer = |length| (Chunk { length, ..one.0 }, one.1.clone());
    type Sent<'a> = &'a [(Chunk, Vec<u8>)];
    let cases: [(Sent<'_>, &[u8], &str); 9] = [
        (std::slice::from_ref(&one), b"", "3 bytes of a file are missing"),
        (
            &[one.clone(), two.clone(), one.clone()],
            b"",
            "longer than what is left",
        ),
        (&[one.clone(), (two.0, one.1.clone())], b"", "its SHA-256 is"),
        (&[one.clone(), (two.0, vec![])], b"", "0 bytes instead of 3"),
        (&[longer(2), two.clone()], b"", "chunk"),
        (&[longer(6)], b"", "3 bytes instead of 6"),
        (&[longer(0), one.clone(), two.clone()], b"", "cannot have 0 bytes"),
        (&[longer(9 << 20)], b"", "cannot have 9437184 bytes"),
        (&[one.clone(), two.clone()], b"x", "continues after its end"),
    ];
    for (chunks, more, why) in cases {
        let error = forged(b"onetwo", chunks, more).unwrap_err();
        assert!(error.contains(why), "{error} instead of {why}");
    }
}

#[test]
fn only_frames_that_every_zstd_reads_are_common() {
    let noise: Vec<u8> = (0..8_u32 << 20)
        .map(|at| (at.wrapping_mul(0x9E37_79B9) >> 24) as u8)
        .collect();
    for length in [1, 100, 300_000, 2 << 20, noise.len()] {
        assert!(is_common(&compress(&noise[..length]).unwrap()), "{length}");
    }
    let frame = compress(b"content").unwrap();
    let mut wide = zstd::Encoder::new(vec![], 1).unwrap();
    wide.window_log(24).unwrap();
    wide.write_all(&noise).unwrap();
    for odd in [
        vec![],
        frame[..frame.len() - 1].to_vec(),
        [&frame[..], &frame].concat(),
        [&0x184D_2A50_u32.to_le_bytes()[..], &[3, 0, 0, 0, 1, 2, 3]].concat(),
        wide.finish().unwrap(),
    ] {
        assert!(!is_common(&odd));
    }
}

proptest! {
    #[test]
    fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), at in any::<prop::sample::Index>()) {
        let _ = joined(&[&MAGIC[..], &bytes].concat());
        let (one, two) = (chunk_of(b"one"), chunk_of(b"two"));
        let mut stream = vec![];
        let mut writer = Writer::new(&mut stream).unwrap();
        writer.entry(&item("a", ItemKind::File { size: 6 })).unwrap();
        writer.chunk(one.0, &one.1).unwrap();
        writer.chunk(two.0, &two.1).unwrap();
        writer.list(0).unwrap();
        let at = at.index(stream.len() - MAGIC.len()) + MAGIC.len();
        drop(stream.splice(at..at, bytes.iter().copied().take(4)));
        prop_assert!(joined(&stream).is_err(), "it has no end");
    }
}
