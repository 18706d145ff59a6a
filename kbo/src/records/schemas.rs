//! The schemas of a backup: those in the file of a capture, and then those in the topic `_schemas`.

use kbo_archive::store::capture::SCHEMAS_FILE;
use kbo_archive::topics::{Chosen, Files, Opened, Watch, cat};
use kbo_core::manifest::SCHEMAS_FORMAT;
use kbo_core::text::counted;
use kbo_core::topics::ClusterContents;
use kbo_disk::error::Error;
use kbo_schemas::{MOST_BYTES, Schemas, TOPIC};

/// Also returns a warning about the records of the topic that are left out. This blocks.
pub(crate) fn of_backup(
    backup: &dyn Opened,
    contents: &ClusterContents,
    watch: &Watch<'_>,
) -> Result<(Schemas, Option<String>), Error> {
    let (manifest, mut schemas) = (backup.manifest(), Schemas::default());
    if let (SCHEMAS_FORMAT, [archive]) = (manifest.format, &manifest.archives[..]) {
        let mut file = SchemasFile(vec![]);
        backup.read(archive, Some(&[String::new()]), &mut file, watch)?;
        let read = Schemas::from_json(&file.0);
        schemas = read.map_err(|error| Error::Damaged(format!("{SCHEMAS_FILE} cannot be used: {error}")))?;
    }
    let chosen = Chosen {
        partition: Some(0),
        offsets: schemas.topic_offset..i64::MAX,
        committed_only: true,
        ..Chosen::all_of(TOPIC)
    };
    let (mut first, mut count) = (None, 0_u64);
    cat(backup, contents, &chosen, watch, &mut |_, record| {
        if let Err(error) = schemas.apply(record) {
            first.get_or_insert((record.offset, error));
            count += 1;
        }
        Ok(true)
    })?;
    let warning = first.map(|(offset, why)| {
        let records = counted(count, "record");
        format!("the schemas lack {records} of the topic {TOPIC}, first that at offset {offset}: {why}")
    });
    Ok((schemas, warning))
}

struct SchemasFile(Vec<u8>);

impl Files for SchemasFile {
    fn begin(&mut self, path: &str, size: u64) -> Result<bool, Error> {
        // Its texts are escaped, which doubles them at most.
        if path == SCHEMAS_FILE && size > 2 * MOST_BYTES as u64 {
            return Err(Error::Damaged(format!(
                "{SCHEMAS_FILE} has more than 256 MiB of schemas"
            )));
        }
        Ok(path == SCHEMAS_FILE && self.0.is_empty())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
