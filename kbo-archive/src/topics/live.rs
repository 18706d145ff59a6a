//! What a node holds now, by the files that its Kafka writes to. That needs no credentials, and works while Kafka is down.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kbo_core::inventory::DirSpec;
use kbo_core::topics::Holdings;
use kbo_disk::error::{At, Error};
use kbo_disk::regular;
use kbo_kafka::files::indexer::Indexer;
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{Header, Keep, Verifier};
use kbo_kafka::files::{index, metadata, segment};

use crate::format::paths;

/// Gathers what a node's log dirs hold: topics, ACLs, users, committed offsets, and the first and last offset of each replica. Returns an
/// index in Base64. Replicas are not read, so it has no numbers of records, and only the time of each oldest segment.
///
/// # Errors
/// Fails if a log dir cannot be read.
pub fn gather(log_dirs: &[DirSpec]) -> Result<String, Error> {
    let mut indexer = Indexer::default();
    let mut metadata = None;
    for (number, spec) in log_dirs.iter().enumerate() {
        if metadata.is_none() {
            let image = metadata::read_in(&spec.path).map_err(|why| Error::Damaged(why.0))?;
            metadata = image.map(|image| image.metadata());
        }
        let prefix = paths::prefix(number, log_dirs.len());
        for name in names(&spec.path)? {
            let (path, place) = (spec.path.join(&name), format!("{prefix}{name}"));
            if !path.is_dir() {
                note(&mut indexer, &place, &path)?;
                continue;
            }
            let files = names(&path)?;
            for file in &files {
                note(&mut indexer, &format!("{place}/{file}"), &path.join(file))?;
            }
            if let Some(header) = last_batch(&path, files.iter().rev()) {
                indexer.tail(&header);
            }
            if let Some(header) = last_batch(&path, files.iter()) {
                indexer.oldest(&header);
            }
        }
    }
    Ok(STANDARD.encode(indexer.finish(metadata)))
}

/// Parses what [`gather`] has returned.
///
/// # Errors
/// [`Error::Damaged`] if it is something else.
pub fn parse(gathered: &str) -> Result<Holdings, Error> {
    let index = STANDARD.decode(gathered);
    let index = index.map_err(|error| Error::Damaged(format!("the node's index of topics is damaged: {error}")))?;
    let mut holdings = match index.is_empty() {
        true => Holdings::default(),
        false => index::parse(&index)?,
    };
    for replica in &mut holdings.replicas {
        // The last batch cannot be found in a preallocated segment.
        replica.end = replica.end.max(replica.high_watermark.unwrap_or(0));
    }
    Ok(holdings)
}

/// The header of the last batch in the first of these files that is a segment. The checkpoints are some seconds behind.
fn last_batch<'a>(dir: &Path, mut files: impl Iterator<Item = &'a String>) -> Option<Header> {
    let (base, file) = files.find_map(|file| match segment_file(file)? {
        (base, "log") => Some((base, dir.join(file))),
        _ => None,
    })?;
    let (log, index) = (
        regular::open(&file).ok()?,
        regular::open(&file.with_extension("index")).ok(),
    );
    let whole = segment::whole_batches(&log, log.metadata().ok()?.len(), base, index.as_ref()).ok()??;
    (whole.end > 0).then(|| Header::parse(&whole.tail))
}

/// The names in a directory, in order. Kafka may have deleted the directory meanwhile.
fn names(dir: &Path) -> Result<Vec<String>, Error> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        entries => entries.at("read", dir)?,
    };
    let mut names = vec![];
    for entry in entries {
        names.extend(entry.at("read", dir)?.file_name().into_string().ok());
    }
    names.sort();
    Ok(names)
}

/// Passes a file to the indexer. Of segments, only committed offsets are read.
fn note(indexer: &mut Indexer, place: &str, path: &Path) -> Result<(), Error> {
    let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    let size = match fs::metadata(path) {
        Err(error) if is_gone(&error) => return Ok(()),
        meta => meta.at("access", path)?.len(),
    };
    indexer.begin(place, size);
    let is_segment = place.ends_with(".log");
    let is_wanted = match is_segment {
        true => indexer.keep() == Keep::All,
        false => indexer.wants_text(),
    };
    if is_wanted {
        let mut file = match regular::open(path) {
            Err(error) if is_gone(&error) => return Ok(()),
            file => file.at("open", path)?,
        };
        let mut verifier = Verifier::default().keeping(Keep::All);
        let mut buffer = vec![0; 1 << 18];
        loop {
            match file.read(&mut buffer).at("read", path)? {
                0 => break,
                count if is_segment => verifier.feed_each(&buffer[..count], &mut |batch| indexer.batch(&batch)),
                count => indexer.text(&buffer[..count]),
            }
        }
    }
    indexer.end();
    Ok(())
}
