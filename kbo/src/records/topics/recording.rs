//! Records the damage that a look into a backup meets. A look reads only a part, so it clears nothing.

use kbo_archive::topics::{Files, Opened, Watch};
use kbo_core::backups::health::{Check, Verdict};
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::orchestrator::note;
use kbo_core::ports::store::BackupStore;
use kbo_core::run::report::chain;
use kbo_disk::Error;

pub(super) struct Recording {
    pub(super) opened: Box<dyn Opened>,
    /// The very store that reads: only that one knows which packs of a repository have failed.
    pub(super) store: Box<dyn BackupStore>,
    pub(super) by: String,
}

impl Recording {
    fn note(&self, archive: &ArchiveRecord, error: &Error) {
        let finding = format!("{}: {}", archive.name, chain(error));
        let verdict = match error {
            Error::Damaged(_) => Verdict::failed(Check::Bytes, &self.by, &finding),
            Error::Stream { doing: Error::READ, .. } => Verdict::unread(&self.by, &finding),
            _ => return,
        };
        // The caller's thread may belong to a runtime, and such a thread cannot run another one.
        std::thread::scope(|scope| {
            scope.spawn(
                || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => runtime.block_on(note(&*self.store, &self.manifest().id, &verdict)),
                    Err(error) => tracing::warn!("`kbo list` will not show this damage: {error}"),
                },
            );
        });
    }
}

impl Opened for Recording {
    fn manifest(&self) -> &Manifest {
        self.opened.manifest()
    }

    fn index(&self, archive: &ArchiveRecord) -> Result<Option<Vec<u8>>, Error> {
        self.opened
            .index(archive)
            .inspect_err(|error| self.note(archive, error))
    }

    fn read(
        &self,
        archive: &ArchiveRecord,
        folders: Option<&[String]>,
        files: &mut dyn Files,
        watch: &Watch<'_>,
    ) -> Result<(), Error> {
        self.opened.read(archive, folders, files, watch).inspect_err(|error| {
            if !matches!(error, Error::Damaged(_)) {
                return self.note(archive, error);
            }
            // A bad record may have been bad on the broker already, and it ends the reading before any checksum of the backup is
            // compared. So read again up to that checksum. An archive of kbo 0.1 has only the one at its end.
            let folders = folders.filter(|_| archive.list.is_some());
            if let Err(error) = self.opened.read(archive, folders, &mut Discarding, watch) {
                self.note(archive, &error);
            }
        })
    }
}

struct Discarding;

impl Files for Discarding {
    fn begin(&mut self, _: &str, _: u64) -> Result<bool, Error> {
        Ok(true)
    }

    fn content(&mut self, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
