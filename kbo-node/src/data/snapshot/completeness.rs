//! Checks that a snapshot covers the whole node, by comparing it with the metadata log that it contains.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;

use kbo_core::flaw::Defect;
use kbo_core::ids::RunId;
use kbo_core::inventory::{DirSpec, Role};
use kbo_core::ports::node::Holders;
use kbo_core::text::{agreeing, counted};
use kbo_core::topics::Metadata;
use kbo_disk::error::Error;
use kbo_kafka::files::metadata::{Image, LogDirContents};
use kbo_kafka::files::{meta_properties, metadata};

use super::index::{self, Entry, Kind, Layout};
use crate::data::work::Place;

/// The path prefix of the metadata log.
const METADATA: &str = "__cluster_metadata-0/";

/// Hint for an incomplete snapshot.
const COMPARE: &str =
    "compare log.dirs and metadata.log.dir in the Kafka configuration with `data` of this node in kbo.toml";

/// Maximum number of bytes read from a small file.
const SMALL: u64 = 1 << 20;

/// The snapshot of a directory, reduced to the entries that [`tells`] selects.
struct DirSnapshot {
    live: PathBuf,
    layout: Layout,
    entries: Vec<Entry>,
}

/// Whether an entry is needed for the check: directories and files directly in the log dir, and the metadata log.
fn tells(entry: &Entry) -> bool {
    !entry.path.contains('/') || entry.path.starts_with(METADATA)
}

/// What the metadata log in a snapshot proves.
#[derive(Debug, Default)]
pub struct Whole {
    /// What could not be verified.
    pub caveats: Vec<String>,
    /// The nodes that hold the cluster's data; brokers only.
    pub holders: Option<Holders>,
    /// What the node itself lacks, so that no Kafka starts on the snapshot. Its records can still be read.
    pub damage: Option<String>,
}

/// Checks that the run's snapshot contains everything that the node held when it stopped. Refuses a snapshot without the
/// metadata log, and a broker's snapshot without all replicas that this log assigns to the broker.
///
/// # Errors
/// [`Error::State`], which names what is missing; or I/O errors.
pub fn prove_whole(run: &RunId, dirs: &[DirSpec], role: Role) -> Result<Whole, Error> {
    let shots = shots(run, dirs)?;
    let labels = || dirs.iter().map(|dir| dir.label.as_str()).collect::<Vec<_>>().join(", ");
    let Some(shot) = shots.iter().find(|shot| shot.parts().next().is_some()) else {
        return Err(Error::State {
            what: format!(
                "there is no __cluster_metadata-0 in {}: this is not all of the node",
                labels()
            ),
            hint: Some(COMPARE),
        });
    };
    let names = Vec::from_iter(shot.parts().map(|(name, _)| name));
    if let Some(gap) = metadata::gap(names.into_iter()) {
        return Ok(Whole {
            damage: Some(format!("{METADATA}{gap}")),
            ..Whole::default()
        });
    }
    if !role.is_broker() {
        return Ok(Whole::default());
    }
    let unproven = |why: String| {
        let text = format!(
            "could not verify that every replica of the broker is in {}: {why}",
            labels()
        );
        Ok(Whole {
            caveats: vec![text],
            ..Whole::default()
        })
    };
    let meta: Vec<_> = shots
        .iter()
        .map(|shot| shot.small("meta.properties").map(|text| meta_properties::parse(&text)))
        .collect();
    let Some(node_id) = meta.iter().flatten().find_map(|meta| meta.node_id) else {
        return unproven("no meta.properties has a node.id".to_owned());
    };
    let image = match shot.image() {
        Ok(image) => image,
        Err(why) => return unproven(format!("__cluster_metadata-0/{why}")),
    };
    let held: Vec<LogDirContents> = shots
        .iter()
        .zip(&meta)
        .map(|(shot, meta)| LogDirContents {
            id: meta
                .as_ref()
                .and_then(|meta| metadata::uuid(meta.directory_id.as_deref()?)),
            dirs: shot.dirs(),
        })
        .collect();
    let holding = metadata::check(&image, node_id, &held);
    if holding.missing.is_empty() {
        return Ok(Whole {
            holders: Some(image.holders()),
            ..Whole::default()
        });
    }
    let elsewhere = match holding.elsewhere {
        0 => String::new(),
        _ if holding.missing.len() == 1 => " (it is in a log dir that is not listed here)".to_owned(),
        count => format!(" ({count} of them in a log dir that is not listed here)"),
    };
    Err(Error::State {
        what: format!(
            "the metadata log assigns {} to this node that {} missing in {}: {}{elsewhere}",
            counted(holding.missing.len(), "partition"),
            agreeing(holding.missing.len(), "is|are"),
            labels(),
            kbo_core::text::some_of(&holding.missing)
        ),
        hint: Some(COMPARE),
    })
}

/// The cluster's metadata in the run's snapshot, for the index of its archive; `None` if it has none that can be read.
pub(crate) fn metadata_in(run: &RunId, dirs: &[DirSpec]) -> Option<Metadata> {
    Some(image_in(run, dirs)?.metadata())
}

/// The state at the end of the metadata log in the run's snapshot; `None` if it has none that can be read.
pub(super) fn image_in(run: &RunId, dirs: &[DirSpec]) -> Option<Image> {
    let shots = shots(run, dirs).ok()?;
    let shot = shots.iter().find(|shot| shot.parts().next().is_some())?;
    shot.image().ok()
}

fn shots(run: &RunId, dirs: &[DirSpec]) -> Result<Vec<DirSnapshot>, Error> {
    let shot = |spec: &DirSpec| {
        let place = Place::of(spec)?;
        let (layout, live) = (Layout::new(&place.folder(run)), place.live);
        let (_, entries) = index::read(&layout)?;
        let entries = entries
            .filter(|entry| entry.as_ref().map_or(true, tells))
            .collect::<Result<_, _>>()?;
        Ok(DirSnapshot { live, layout, entries })
    };
    dirs.iter().map(shot).collect()
}

impl DirSnapshot {
    /// The state at the end of the metadata log.
    fn image(&self) -> Result<Image, Defect> {
        metadata::read_files(self.parts(), |entry| {
            let names = self.parts().map(|(name, _)| name);
            self.open(entry, metadata::covered(&self.live.join(&entry.path), names))
        })
    }

    /// The files of the metadata log, by name.
    fn parts(&self) -> impl Iterator<Item = (&str, &Entry)> {
        let files = self
            .entries
            .iter()
            .filter(|entry| matches!(entry.kind, Kind::File { .. }));
        files.filter_map(|entry| Some((entry.path.strip_prefix(METADATA)?, entry)))
    }

    /// The directories directly in the log dir.
    fn dirs(&self) -> Vec<String> {
        let dirs = self.entries.iter().filter(|entry| entry.kind == Kind::Dir);
        let top = dirs.filter(|entry| !entry.path.is_empty() && !entry.path.contains('/'));
        top.map(|entry| entry.path.clone()).collect()
    }

    fn small(&self, path: &str) -> Option<String> {
        let entry = self.entries.iter().find(|entry| entry.path == path)?;
        let mut text = String::new();
        self.open(entry, 0).ok()?.take(SMALL).read_to_string(&mut text).ok()?;
        Some(text)
    }

    /// Opens the content of a file from a position on: its linked part, then the copied part.
    fn open(&self, entry: &Entry, mut from: u64) -> io::Result<Box<dyn Read>> {
        let Kind::File { link, pack, .. } = &entry.kind else {
            return Ok(Box::new(io::empty()));
        };
        let linked = link
            .iter()
            .map(|link| (self.layout.links().join(&link.name), 0, link.len));
        let packed = pack
            .iter()
            .map(|pack| (self.layout.folder.join(&pack.name), pack.at, pack.len));
        let mut content: Box<dyn Read> = Box::new(io::empty());
        for (path, at, len) in linked.chain(packed) {
            let (mut file, skipped) = (File::open(path)?, from.min(len));
            file.seek(SeekFrom::Start(at + skipped))?;
            content = Box::new(content.chain(file.take(len - skipped)));
            from -= skipped;
        }
        Ok(content)
    }
}
