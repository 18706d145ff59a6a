//! An open repository: reads and writes documents and blobs, and verifies each one that it reads.

use std::collections::HashSet;
use std::io::{ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kbo_archive::format::chunk::CutKey;
use kbo_core::flaw::Defect;
use kbo_core::manifest::Sha256;
use kbo_core::secret::Secret;
use kbo_core::text::counted;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backend::remembered::Remembered;
use crate::backend::{Backend, Entry, Kind};
use crate::catalog::cache::Cache;
use crate::error::Error;
use crate::format::crypto::{Key, OVERHEAD, hash};
use crate::format::index::{Index, Known};
use crate::format::{Blob, BlobKind, Config, IndexFile, Pack, Snapshot, VERSION};
use crate::keys::{self, KeyInfo};
use crate::reading::downloads::Downloads;

/// A snapshot with the id of its file, or why it cannot be read.
pub(crate) type Named = (Sha256, Result<Snapshot, Error>);

/// Limit for a decompressed document or blob, in bytes. Chunks have at most 8 MiB, a directory with a million files some hundred.
pub(crate) const LONGEST: usize = 512 << 20;

/// First byte of a compressed document.
const COMPRESSED: u8 = 2;

/// Number of attempts to list the index while a prune changes it.
pub(crate) const LISTINGS: usize = 10;

/// A repository, opened with a password.
pub struct Repository {
    backend: Arc<dyn Backend>,
    key: Key,
    key_name: String,
    config: Config,
    index: RwLock<Index>,
    /// Whether files of the index have vanished since it was opened, as in a prune.
    is_rewritten: AtomicBool,
    /// kbo.toml, as new backups carry it.
    definition: Option<String>,
    pub(crate) downloads: Downloads,
    pub(crate) remembered: Remembered,
    pub(crate) cache: Cache,
    /// The packs from which this process could not get a blob.
    failed_packs: Mutex<HashSet<Sha256>>,
    /// Held while a verdict is recorded.
    pub(crate) recording: Mutex<()>,
    /// Held by the one reader that may keep chunks in memory to hash them together.
    pub(crate) reading_ahead: Mutex<()>,
}

/// Compresses into a single frame, even if that saves nothing, because restic expects every blob compressed.
pub(crate) fn compressed(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    kbo_archive::format::chunked::compress(bytes).map_err(Error::io("compress", "a chunk"))
}

impl Repository {
    /// Creates a repository, or completes one that an interrupted attempt has left.
    ///
    /// # Errors
    /// Fails if there is a repository already, or if its files cannot be read or written.
    pub fn init(backend: Arc<dyn Backend>, password: &Secret) -> Result<Self, Error> {
        Self::init_like(backend, password, None)
    }

    /// The same for one that cuts files where `model` does, so that its own backups share their chunks with copies from there.
    pub(crate) fn init_like(backend: Arc<dyn Backend>, password: &Secret, model: Option<&Self>) -> Result<Self, Error> {
        let path = backend.root().display().to_string();
        match backend.read(Kind::Config, "") {
            Ok(_) => {
                let why = "a repository already exists".to_owned();
                return Err(Error::Unusable { path, why });
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // The repository may exist and contain backups.
            Err(error) => return Err(Error::io("read", backend.path(Kind::Config, "").display())(error)),
        }
        let mut config = Config::random()?;
        if let Some(model) = model {
            config.chunker_polynomial.clone_from(&model.config.chunker_polynomial);
        }
        let json = serde_json::to_vec(&config).map_err(|error| Error::damaged(&path, error))?;
        // If the password already opens a key, an earlier attempt died after writing it. That key is used: restic tries the
        // first one that the password opens, and would not find a second one.
        let left = keys::opened(&*backend, password)?.next().transpose()?;
        let is_new = left.is_none();
        let (key, key_name) = match left {
            Some(left) => left,
            None => {
                let key = Key::random()?;
                let name = keys::add(&*backend, &key, password)?;
                (key, name)
            }
        };
        let written = backend.write(Kind::Config, "", &key.seal(&json)?);
        if let Err(error) = written {
            if is_new && let Err(left) = backend.remove(Kind::Key, &key_name) {
                tracing::warn!("the repository was not created, and its key {key_name} cannot be removed: {left}");
            }
            return Err(Error::io("create", path)(error));
        }
        Ok(Self::of(backend, key, key_name, config))
    }

    /// Opens a repository.
    ///
    /// # Errors
    /// Fails if there is none, if the password is wrong, or if the format is unknown.
    pub fn open(backend: Arc<dyn Backend>, password: &Secret) -> Result<Self, Error> {
        let path = backend.root().display().to_string();
        let unusable = |why: &str| Error::Unusable {
            path: path.clone(),
            why: why.to_owned(),
        };
        let sealed = match backend.read(Kind::Config, "") {
            Ok(sealed) => sealed,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(unusable(
                    "there is no repository; if its disk is mounted, `kbo repository init` makes one",
                ));
            }
            Err(error) => return Err(Error::io("open", path)(error)),
        };
        let damaged = || Error::damaged(backend.path(Kind::Config, "").display(), "it is not what was written");
        let (mut found, mut why) = (None, unusable("wrong password: it opens none of the repository's keys"));
        for opened in keys::opened(&*backend, password)? {
            let (key, name) = opened?;
            // Only the key that decrypts the configuration is this repository's. An interrupted `init` may have left another.
            match key.open(&sealed)? {
                Some(json) => {
                    found = Some((key, name, json));
                    break;
                }
                None => why = damaged(),
            }
        }
        let Some((key, key_name, json)) = found else {
            return Err(why);
        };
        // The configuration is never compressed: its version says whether the other documents are.
        let config: Config = serde_json::from_slice(&json).map_err(|_| damaged())?;
        if config.version != VERSION {
            return Err(unusable(&format!(
                "the repository has format {}, but kbo only supports format {VERSION} (`restic migrate upgrade_repo_v2` upgrades an older one)",
                config.version
            )));
        }
        Ok(Self::of(backend, key, key_name, config))
    }

    fn of(backend: Arc<dyn Backend>, key: Key, key_name: String, config: Config) -> Self {
        Self {
            backend,
            key,
            key_name,
            config,
            index: RwLock::default(),
            is_rewritten: AtomicBool::new(false),
            definition: None,
            downloads: Downloads::default(),
            remembered: Remembered::default(),
            cache: Cache::default(),
            failed_packs: Mutex::default(),
            recording: Mutex::default(),
            reading_ahead: Mutex::default(),
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Puts this kbo.toml into every new backup.
    pub(crate) fn carrying(self, definition: Option<String>) -> Self {
        Self { definition, ..self }
    }

    pub(crate) fn definition(&self) -> Option<&str> {
        self.definition.as_deref()
    }

    /// Storage of its files.
    pub fn backend(&self) -> &Arc<dyn Backend> {
        &self.backend
    }

    /// The key that determines where files are split into chunks.
    pub(crate) fn cut_key(&self) -> CutKey {
        CutKey::of(&self.config.chunker_polynomial)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// Lists the passwords.
    ///
    /// # Errors
    /// Fails if they cannot be listed.
    pub fn keys(&self) -> Result<Vec<KeyInfo>, Error> {
        keys::list(&*self.backend, &self.key_name)
    }

    /// Adds a password and returns the id of its key.
    ///
    /// # Errors
    /// Fails if the key cannot be written.
    pub fn add_key(&self, password: &Secret) -> Result<String, Error> {
        keys::add(&*self.backend, &self.key, password)
    }

    /// Removes a password.
    ///
    /// # Errors
    /// Fails if no key has this id, or if the repository was opened with it.
    pub fn remove_key(&self, prefix: &str) -> Result<String, Error> {
        let refused = |why: &str| Error::Unusable {
            path: format!("key {prefix}"),
            why: why.to_owned(),
        };
        let keys = self.keys()?;
        let mut found = keys
            .iter()
            .filter(|key| !prefix.is_empty() && key.id.starts_with(prefix));
        let key = match (found.next(), found.next()) {
            (Some(key), None) => key,
            (None, _) => return Err(refused("no such key; `kbo repository key list` lists them")),
            _ => return Err(refused("several keys begin with it")),
        };
        if key.is_current {
            return Err(refused(
                "kbo has opened the repository with this key; open it with another one",
            ));
        }
        let removed = self.backend.remove(Kind::Key, &key.id);
        removed.map_err(Error::io("remove", self.backend.path(Kind::Key, &key.id).display()))?;
        Ok(key.id.clone())
    }

    /// Writes a document and returns its id.
    pub(crate) fn save(&self, kind: Kind, document: &impl Serialize) -> Result<Sha256, Error> {
        let (id, sealed) = self.sealed(document)?;
        self.put(kind, id, &sealed).map(|()| id)
    }

    /// Serialises, compresses and encrypts a document. Returns its id and the bytes to write.
    pub(crate) fn sealed(&self, document: &impl Serialize) -> Result<(Sha256, Vec<u8>), Error> {
        let json = serde_json::to_vec(document).map_err(|error| Error::damaged("a document", error))?;
        let mut plain = vec![COMPRESSED];
        plain.extend(compressed(&json)?);
        let sealed = self.key.seal(&plain)?;
        Ok((hash(&sealed), sealed))
    }

    pub(crate) fn put(&self, kind: Kind, id: Sha256, bytes: &[u8]) -> Result<(), Error> {
        let written = self.backend.write(kind, &id.to_string(), bytes);
        written.map_err(Error::io("write", self.shown(kind, id)))
    }

    /// Reads a document.
    pub(crate) fn load<T: DeserializeOwned>(&self, kind: Kind, id: Sha256) -> Result<T, Error> {
        self.parse(kind, id, &self.get(kind, id)?)
    }

    pub(crate) fn get(&self, kind: Kind, id: Sha256) -> Result<Vec<u8>, Error> {
        let read = self.backend.read(kind, &id.to_string());
        read.map_err(Error::io("read", self.shown(kind, id)))
    }

    /// Compares the bytes of a document with its name, and opens them.
    pub(crate) fn parse<T: DeserializeOwned>(&self, kind: Kind, id: Sha256, sealed: &[u8]) -> Result<T, Error> {
        let shown = self.shown(kind, id);
        if hash(sealed) != id {
            return Err(Error::damaged(shown, "its content does not match its name"));
        }
        self.unseal(&shown, sealed)
    }

    /// The reverse of [`Self::sealed`].
    pub(crate) fn unseal<T: DeserializeOwned>(&self, shown: &str, sealed: &[u8]) -> Result<T, Error> {
        let plain = self.key.open(sealed)?;
        let plain = plain.ok_or_else(|| Error::damaged(shown, "it was not written with this repository's key"))?;
        let json = match plain.split_first() {
            Some((&COMPRESSED, frame)) => {
                let mut json = vec![];
                let decoder = zstd::Decoder::new(frame).map_err(Error::io("decompress", shown))?;
                let read = decoder.take(LONGEST as u64).read_to_end(&mut json);
                read.map_err(|error| Error::damaged(shown, error))?;
                json
            }
            _ => plain,
        };
        serde_json::from_slice(&json).map_err(|error| Error::damaged(shown, error))
    }

    pub(crate) fn shown(&self, kind: Kind, id: Sha256) -> String {
        self.backend.path(kind, &id.to_string()).display().to_string()
    }

    pub(crate) fn remove(&self, kind: Kind, id: Sha256) -> Result<(), Error> {
        let removed = self.backend.remove(kind, &id.to_string());
        removed.map_err(Error::io("remove", self.shown(kind, id)))
    }

    pub(crate) fn list(&self, kind: Kind) -> Result<Vec<Entry>, Error> {
        let doing = match kind {
            Kind::Pack => "list the packs of",
            Kind::Key => "list the keys of",
            Kind::Lock => "list the locks of",
            _ => "list the files of",
        };
        let listed = self.backend.list(kind);
        listed.map_err(Error::io(doing, self.backend.root().display()))
    }

    /// All files of a kind with their ids.
    pub(crate) fn entries(&self, kind: Kind) -> Result<Vec<(Sha256, Entry)>, Error> {
        let named = |entry: Entry| Some((entry.name.parse().ok()?, entry));
        Ok(self.list(kind)?.into_iter().filter_map(named).collect())
    }

    /// Reads new index files, or the whole index if files have disappeared.
    ///
    /// A prune rewrites index files. If one disappears between listing and reading, the index is listed again. Without that file,
    /// whole backups would look damaged.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        let mut more = Index::default();
        for _ in 0..LISTINGS {
            let listed = self.entries(Kind::Index)?;
            let names: HashSet<Sha256> = listed.iter().map(|(name, _)| *name).collect();
            let known = self.index().files.clone();
            if names == known {
                return Ok(());
            }
            let is_gone = !known.is_subset(&names);
            if !more.files.is_subset(&names) {
                more = Index::default();
            }
            let new = listed.iter().filter(|(name, _)| is_gone || !known.contains(name));
            if !self.read_index(new, &mut more, is_gone)? {
                continue;
            }
            let mut index = self.index_mut();
            if is_gone {
                self.is_rewritten.store(true, Ordering::Relaxed);
            }
            if is_gone || index.files.is_empty() {
                *index = more;
            } else {
                index.join(more);
            }
            index.sort();
            return Ok(());
        }
        let why = std::io::Error::other("its files keep changing, because somebody is pruning the repository");
        Err(Error::io("read the index of", self.backend.root().display())(why))
    }

    /// Whether the index still says what it said when the repository was opened, and more.
    pub(crate) fn has_only_grown(&self) -> bool {
        !self.is_rewritten.load(Ordering::Relaxed)
    }

    /// Adds files of the index to `more`, unless it has them. Returns whether all of them were there.
    fn read_index<'a>(
        &self,
        names: impl Iterator<Item = &'a (Sha256, Entry)>,
        more: &mut Index,
        is_gone: bool,
    ) -> Result<bool, Error> {
        let mut damaged = vec![];
        let names: Vec<_> = names.filter(|(name, _)| !more.files.contains(name)).collect();
        for names in names.chunks(self.width()) {
            let files = self.each(names, |(name, file)| self.index_file(*name, file))?;
            for ((name, _), file) in names.iter().copied().zip(files) {
                match file {
                    Ok(file) => more.add(*name, file.packs),
                    Err(error) if error.is_missing() => return Ok(false),
                    // Its packs say themselves what is in them. So it costs neither the backups before nor the next one.
                    Err(error) if error.is_damage() => {
                        tracing::warn!("{error}; `kbo repository check` rewrites it");
                        damaged.push(*name);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if !damaged.is_empty() {
            more.is_damaged = true;
            let is_named = |pack| more.has_pack(pack) || !is_gone && self.index().has_pack(pack);
            let mut packs = self.unindexed(&is_named, false)?;
            for name in damaged {
                more.add(name, std::mem::take(&mut packs));
            }
        }
        Ok(true)
    }

    pub(crate) fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    fn index_mut(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write()
    }

    /// Writes a file of the index, which names packs and what is in them.
    ///
    /// # Errors
    /// Fails if the key cannot be written.
    pub fn save_index(&self, packs: Vec<Pack>) -> Result<Sha256, Error> {
        let file = IndexFile { packs };
        let name = self.save(Kind::Index, &file)?;
        let mut index = self.index_mut();
        index.add(name, file.packs);
        index.sort();
        Ok(name)
    }

    /// Reads and verifies a blob. If several packs contain it, one intact copy is enough.
    pub(crate) fn blob(&self, kind: BlobKind, id: Sha256) -> Result<Vec<u8>, Error> {
        let places: Vec<(Known, Blob)> = self.index().find(kind, id).collect();
        let mut failure = Error::damaged(format!("chunk {id}"), "no pack contains it");
        for (pack, blob) in &places {
            match self.read_blob(pack.id, blob) {
                Ok(content) => return Ok(content),
                Err(error) => failure = error,
            }
        }
        let mut failed = self.failed_packs.lock();
        failed.extend(places.iter().map(|(pack, _)| pack.id));
        self.cache.distrust();
        Err(failure)
    }

    /// The packs from which this process could not get a blob.
    pub(crate) fn failed_packs(&self) -> Vec<Sha256> {
        let failed = self.failed_packs.lock();
        failed.iter().copied().collect()
    }

    /// Reads a blob from one of its packs.
    pub(crate) fn read_blob(&self, pack: Sha256, blob: &Blob) -> Result<Vec<u8>, Error> {
        let shown = self.shown(Kind::Pack, pack);
        let length = blob.length as usize;
        if !(OVERHEAD..=LONGEST).contains(&length) {
            return Err(Error::damaged(
                shown,
                format!("chunk {} cannot have {}", blob.id, counted(length, "byte")),
            ));
        }
        if let Some(Ok(content)) = self.cache.blob(pack, blob).map(|sealed| self.unpacked(blob, &sealed)) {
            return Ok(content);
        }
        let read = self
            .backend
            .read_at(Kind::Pack, &pack.to_string(), u64::from(blob.offset), length);
        let sealed = read.map_err(Error::io("read", &shown))?;
        self.unpacked(blob, &sealed).map_err(|why| Error::damaged(shown, why))
    }

    /// Decrypts and decompresses a blob, and compares it with its id.
    pub(crate) fn unpacked(&self, blob: &Blob, sealed: &[u8]) -> Result<Vec<u8>, Defect> {
        let damaged = |why: &dyn std::fmt::Display| format!("chunk {} is damaged: {why}", blob.id);
        let plain = self.key.open(sealed).map_err(|error| error.to_string())?;
        let plain = plain.ok_or_else(|| damaged(&"its checksum is wrong"))?;
        let content = match blob.uncompressed_length {
            None => plain,
            Some(length) if length as usize > LONGEST => return Err(damaged(&"its size is invalid").into()),
            Some(length) => zstd::bulk::decompress(&plain, length as usize).map_err(|error| damaged(&error))?,
        };
        match hash(&content) == blob.id {
            true => Ok(content),
            false => Err(damaged(&"its content does not match its name").into()),
        }
    }
}
