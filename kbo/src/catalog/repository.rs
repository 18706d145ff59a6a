//! The upkeep of the deduplicating repository itself.

use std::path::PathBuf;
use std::sync::Arc;

use kbo_archive::store::{Pruned, Served};
use kbo_core::config::RepositoryName;
use kbo_core::config::repository::Password;
use kbo_core::text::{agreeing, counted, one_line};
use kbo_repository::{Reading, Repository, Store, create_like, new_password, write_password};
use serde::Serialize;

use super::{BackupEvent, Backups, Inspected, KeyInfo, Lock, Part, Stats};
use crate::access::transports::blocking;
use crate::{Error, Secret};

/// The result of [`Backups::init_repository`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct NewRepository {
    /// Its folder, or the address of its bucket.
    pub repository: PathBuf,
    /// The file of a new password; `None` if the password existed already.
    pub password_file: Option<PathBuf>,
    /// The file of a second password, to be moved away from this machine.
    pub offline_password_file: Option<PathBuf>,
}

/// The repository itself. Each of these methods fails if kbo.toml names none, or if it cannot be opened, read or written.
impl Backups {
    /// Creates the repository, and its password file if that is missing. A [`BackupEvent::Notice`] says what to do with each
    /// password.
    ///
    /// # Errors
    /// Fails if there is a repository already.
    #[doc(hidden)]
    pub async fn init_repository(&self) -> Result<NewRepository, Error> {
        let (storage, name) = (self.cluster.config().storage.clone(), self.cluster.name());
        let settings = storage.repository().cloned().ok_or_else(no_repository)?;
        let (repository, password) = (settings.path.clone(), settings.password.clone());
        // Both repositories must cut files alike, or copies would share no chunks with backups.
        let other = storage
            .copy_target()
            .map(|other| Store::new(&other.settings, name.clone()));
        let is_first = storage.selected == RepositoryName::First;
        let creating = blocking(move || match other.map(|other| other.opened()).transpose() {
            // The first repository comes first, unless it replaces one that was lost.
            Err(_) if is_first => create_like(&settings, None),
            other => create_like(&settings, other?.as_deref()),
        });
        let (password_file, mut offline_password_file) = (creating.await??.password_file, None);
        let kbo = if is_first { "kbo" } else { "kbo --second" };
        let remedy = format!("`{kbo} repository key add` makes a second password, to keep away from this machine");
        match password {
            Password::File(file) => {
                // An attempt before this one may have written the file, and failed.
                let what = password_file.as_ref().map_or("the password", |_| "a new password");
                let advice = "also keep it away from this machine, because nobody can read the backups without a password";
                self.notice(&format!("{what} is in {}: {advice}", file.display()));
                let warn = |error| self.notice(&format!("the repository has only one password: {error}; {remedy}"));
                offline_password_file = self.add_offline_key(file).await.map_err(warn).ok();
            }
            Password::Published => self.notice(
                "encryption = \"none\": the password is published, and whoever can read the folder can read the backups",
            ),
            Password::Command(_) => self.notice(&remedy),
        }
        Ok(NewRepository {
            repository,
            password_file,
            offline_password_file,
        })
    }

    /// Adds a second password beside the `file` of the first, and returns its file. The password is in no notice, because the output
    /// of a setup often goes into a log.
    async fn add_offline_key(&self, mut file: PathBuf) -> Result<PathBuf, Error> {
        file.as_mut_os_string().push(".offline");
        let adding = self.with_repository(move |repository| {
            // An existing password file is kept: it may open another repository too.
            if !file.exists() {
                write_password(&file, &new_password()?)?;
            }
            repository.add_key_from(&Password::File(file.clone())).map(|_| file)
        });
        let file = adding.await?;
        let advice = "move that file to a safe place, in case this machine is lost";
        self.notice(&format!("a second password is in {}: {advice}", file.display()));
        Ok(file)
    }

    /// Checks that no chunk is missing, reads the packs of a `part`, and repairs what can be repaired without the brokers.
    ///
    /// # Errors
    /// Fails if others keep the repository locked. Damage is in the result.
    #[doc(hidden)]
    pub async fn check(&self, part: Option<Part>) -> Result<Inspected, Error> {
        let _task = self.task("checking the repository", 0);
        self.inspect(part.map_or(Reading::Nothing, Reading::Part)).await
    }

    /// Checks and repairs the repository, with a notice of what came of the repair.
    pub(super) async fn inspect(&self, packs: Reading) -> Result<Inspected, Error> {
        let (store, watch) = (self.repository()?, Arc::clone(&self.watch));
        let mut progress = move |done, _| {
            watch(BackupEvent::Bytes("packs", done));
            true
        };
        let inspected = blocking(move || store.inspect(&packs, &mut progress)).await??;
        match &inspected.repaired {
            None => {}
            Some(Ok(repair)) => self.notice(&format!(
                "repaired: {} rewritten, {} replaced; {} of {} chunks {} intact, {} lost",
                counted(repair.index_files, "index file"),
                counted(repair.packs, "damaged pack"),
                repair.kept,
                agreeing(repair.packs, "its|their"),
                agreeing(repair.kept, "is|are"),
                counted(repair.lost, "is|are")
            )),
            Some(Err(why)) => self.notice(&format!(
                "the damaged files stay for now: {}; `kbo repository check` tries again",
                one_line(why)
            )),
        }
        Ok(inspected)
    }

    /// Counts the backups, chunks and packs of all clusters in the repository.
    #[doc(hidden)]
    pub async fn stats(&self) -> Result<Stats, Error> {
        self.with_repository(|repository| repository.stats()).await
    }

    /// Removes the packs that no backup needs. A rotation does this by itself.
    #[doc(hidden)]
    pub async fn prune(&self) -> Result<Pruned, Error> {
        Ok(self.repository()?.prune().await?)
    }

    /// Removes the repository's locks of dead processes, or `all`. Returns their number, and the locks that are left.
    #[doc(hidden)]
    pub async fn unlock(&self, all: bool) -> Result<(usize, Vec<Lock>), Error> {
        self.with_repository(move |repository| repository.unlock(all)).await
    }

    /// The keys of the repository, one for each password.
    #[doc(hidden)]
    pub async fn keys(&self) -> Result<Vec<KeyInfo>, Error> {
        self.with_repository(|repository| repository.keys()).await
    }

    /// Adds the password in a `file`, or a random one. Returns the id of its key, and the random password, which is stored nowhere.
    #[doc(hidden)]
    pub async fn add_key(&self, file: Option<PathBuf>) -> Result<(String, Option<Secret>), Error> {
        self.with_repository(move |repository| match file {
            Some(file) => Ok((repository.add_key_from(&Password::File(file))?, None)),
            None => new_password().and_then(|new| Ok((repository.add_key(&new)?, Some(new)))),
        })
        .await
    }

    /// Removes the key whose id begins with `prefix`. Returns the whole id.
    #[doc(hidden)]
    pub async fn remove_key(&self, prefix: String) -> Result<String, Error> {
        self.with_repository(move |it| it.remove_key(&prefix)).await
    }

    /// Finds out whether the repository can be written, by taking a lock and releasing it. A bucket has no permissions to look at.
    ///
    /// # Errors
    /// Fails if it cannot.
    pub(crate) async fn try_writing(&self) -> Result<(), Error> {
        self.with_repository(|repository| repository.try_writing()).await
    }

    /// The repository, accessed by this process.
    pub(super) fn repository(&self) -> Result<Store, Error> {
        self.cluster.local_repository().ok_or_else(no_repository)
    }

    /// Does something with the repository where it may block.
    pub(super) async fn with_repository<T: Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Repository>) -> Result<T, kbo_repository::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let store = self.repository()?;
        Ok(blocking(move || work(store.opened()?)).await??)
    }
}

pub(super) fn no_repository() -> Error {
    Error::usage("kbo.toml names no repository")
}
