//! Applies [`Changes`] to the entries of an archive on their way to the disk.

use kbo_archive::format::paths;
use kbo_archive::format::paths::damaged_entry;
use kbo_archive::format::reader::Handler;
use kbo_archive::format::tar::{Item, ItemKind};
use kbo_core::ids::ClusterId;
use kbo_core::ports::changes::Changes;
use kbo_core::ports::node::StageRequest;
use kbo_disk::error::Error;

const META: &str = "meta.properties";

/// Most bytes of a `meta.properties`. Kafka writes about 130.
const LONGEST_META: u64 = 64 << 10;

/// Passes entries on, with other content where the request says so.
pub(crate) struct ChangeFilter<'a> {
    changes: &'a Changes,
    to: &'a mut dyn Handler,
    /// Paths in the archive that are to be changed and have not passed yet.
    left: Vec<String>,
    passing: Content<'a>,
}

enum Content<'a> {
    Unchanged,
    Replaced(&'a [u8]),
    /// A `meta.properties` as far as it has come, and its new id.
    Meta(Vec<u8>, &'a ClusterId),
}

impl<'a> ChangeFilter<'a> {
    pub(crate) fn new(request: &'a StageRequest, to: &'a mut dyn Handler) -> Self {
        let changes = &request.changes;
        let dirs = request.dirs.iter().filter(|_| changes.cluster_id.is_some());
        let metas = dirs.map(|dir| paths::archive_path(&dir.prefix, META));
        Self {
            changes,
            to,
            left: changes.files.keys().cloned().chain(metas).collect(),
            passing: Content::Unchanged,
        }
    }

    /// Fails unless every change was made.
    pub(crate) fn finish(self) -> Result<(), Error> {
        match self.left.first() {
            None => Ok(()),
            Some(path) => Err(Error::state(format!("the archive has no file {path} to change"))),
        }
    }
}

impl Handler for ChangeFilter<'_> {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        let found = self.left.iter().position(|path| *path == item.path);
        if let (Some(at), ItemKind::File { size }) = (found, &item.kind) {
            self.left.swap_remove(at);
            self.passing = match (self.changes.files.get(&item.path), &self.changes.cluster_id) {
                (Some(content), _) => Content::Replaced(content),
                (None, Some(id)) if *size <= LONGEST_META => Content::Meta(vec![], id),
                (None, _) => return Err(damaged_entry(&item.path, "is too long")),
            };
        }
        self.to.begin(item)
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match &mut self.passing {
            Content::Unchanged => self.to.content(bytes)?,
            Content::Replaced(_) => {}
            Content::Meta(content, _) => content.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn end(&mut self, item: &Item) -> Result<(), Error> {
        match std::mem::replace(&mut self.passing, Content::Unchanged) {
            Content::Unchanged => {}
            Content::Replaced(content) => self.to.content(content)?,
            Content::Meta(content, id) => self.to.content(with_id(&content, id).as_bytes())?,
        }
        self.to.end(item)
    }
}

/// A `meta.properties` with another `cluster.id`. Kafka keeps the id nowhere else.
fn with_id(meta: &[u8], id: &ClusterId) -> String {
    let is_id = |line: &&str| line.split(['=', ':']).next().map(str::trim) == Some("cluster.id");
    // Java reads the file as ISO 8859-1, and takes backslashes for escapes.
    let escaped = id.as_str().encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii_graphic() && byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04X}"),
    });
    let line = format!("cluster.id={}\n", escaped.collect::<String>());
    let meta = String::from_utf8_lossy(meta);
    let others = meta.lines().filter(|line| !is_id(line));
    others.map(|line| format!("{line}\n")).chain([line]).collect()
}

#[cfg(test)]
mod tests {
    use kbo_kafka::files::meta_properties::parse;

    use super::*;

    #[test]
    fn a_log_dir_with_a_new_cluster_id_keeps_the_ids_of_its_node_and_its_own() {
        let old = "#\ncluster.id=AkU3OEVBNTcwNTJENDM2Qg\nnode.id=4\ndirectory.id=Yh4Jr0W6TN2Wq3CZ_hhVuw\nversion=1";
        for id in ["q1Sh-9_ISia_zwGINzRvyQ", "test:Köln"] {
            let new = with_id(old.as_bytes(), &id.parse().unwrap());
            assert_eq!(parse(&new).cluster_id.unwrap().as_str(), id);
            assert_eq!(parse(&new).node_id, Some(4));
            assert_eq!(parse(&new).directory_id, parse(old).directory_id);
            assert!(!new.contains("AkU3"), "{new}");
        }
    }
}
