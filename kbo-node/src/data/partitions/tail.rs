//! Cuts off the tail or the head of a staged partition. The result depends on the log and the offset alone, so all replicas get the
//! same bytes. The caller rebuilds indexes and snapshots.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use kbo_disk::error::{At, Error};
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{Keep, Verifier};
use kbo_kafka::files::trim::part_of;

use super::{open, segments};

/// Bytes that are read at a time.
const BLOCK: usize = 32 << 10;

/// Removes everything from the offset `end` on, in a log that begins at `start`.
pub(super) fn cut(dir: &Path, start: i64, end: i64) -> Result<(), Error> {
    let folder = open(dir)?;
    for name in folder.names()? {
        let is_behind = segment_file(&name).is_some_and(|(base, _)| base >= end || end <= start);
        if is_behind && !name.ends_with(".snapshot") {
            folder.remove(&name)?;
        }
    }
    if let Some(last) = segments(&folder)?.last() {
        truncate(&dir.join(last), end)?;
    }
    // Its name tells Kafka the end, even if compaction has removed the records before that. And a later cut can still rely on it that the
    // cleaner has never read the active segment.
    let active = dir.join(format!("{end:020}.log"));
    fs::write(&active, []).at("create", &active)
}

fn truncate(path: &Path, end: i64) -> Result<(), Error> {
    let mut file = File::options().read(true).write(true).open(path).at("open", path)?;
    let modified = file.metadata().and_then(|meta| meta.modified()).at("access", path)?;
    let Some((place, head)) = batch_at(&mut file, end, i64::MIN..end).at("cut", path)? else {
        return Ok(());
    };
    file.set_len(place.start)
        .and_then(|()| file.write_all_at(&head, place.start))
        .and_then(|()| file.set_modified(modified))
        .at("write", path)
}

/// Removes everything before the offset `start`. Returns whether a segment began before it.
pub(super) fn cut_head(dir: &Path, start: i64) -> Result<bool, Error> {
    let (folder, first) = (open(dir)?, dir.join(format!("{start:020}.log")));
    let is_before = |name: &String| segment_file(name).is_some_and(|(base, _)| base < start);
    let Some(last) = segments(&folder)?.into_iter().rfind(is_before) else {
        return Ok(false);
    };
    if !first.exists() {
        let copy = || {
            let (mut from, mut to) = (File::open(dir.join(last))?, File::create(&first)?);
            if let Some((place, part)) = batch_at(&mut from, start, start..i64::MAX)? {
                to.write_all(&part)?;
                from.seek(SeekFrom::Start(place.end))?;
                io::copy(&mut from, &mut to)?;
            }
            to.set_modified(from.metadata()?.modified()?)
        };
        copy().at("write", &first)?;
    }
    for name in folder.names()?.into_iter().filter(is_before) {
        folder.remove(&name)?;
    }
    Ok(true)
}

/// Where the first batch is that reaches an offset, and its part within `kept`.
fn batch_at(segment: &mut File, offset: i64, kept: Range<i64>) -> io::Result<Option<(Range<u64>, Vec<u8>)>> {
    let (mut verifier, mut buffer, mut found) = (Verifier::default().keeping(Keep::All), vec![0; BLOCK], None);
    while found.is_none() {
        let count = segment.read(&mut buffer)?;
        if count == 0 {
            break;
        }
        verifier.feed_each(&buffer[..count], &mut |batch| {
            if found.is_none() && batch.last >= offset {
                let place = batch.at..batch.at + (batch.header.len() + batch.content.len()) as u64;
                found = Some(part_of(&batch, kept.clone()).map(|part| (place, part)));
            }
        });
    }
    found.transpose()
}
