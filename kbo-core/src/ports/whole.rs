//! Verifies and exports whole backups of any store. A store may override this with a faster way.

use std::fmt::Write as _;
use std::sync::Arc;

use async_trait::async_trait;
use serde::Serialize;
use sha2::Digest;

use crate::backups::health::{Check, Verdict};
use crate::ids::BackupId;
use crate::manifest::{ArchiveRecord, FORMAT, Manifest, Sha256};
use crate::ports::store::{BackupStore, StoreError};
use crate::ports::stream::{ByteSink, StreamError};
use crate::run::report::chain;
use crate::text::counted;

/// The file of a backup that holds its manifest.
pub const MANIFEST: &str = "manifest.json";
/// The file of a backup that holds the checksums of all others, as `sha256sum -c` reads them.
pub const SUMS: &str = "SHA256SUMS";

/// The depth of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Checks that every byte is as it was written.
    Bytes,
    /// Also checks that Kafka can use the data.
    Records,
}

/// Called with an archive's name, the bytes read so far and its size; often, and from several threads.
pub type VerifyProgress = Arc<dyn Fn(&str, u64, u64) + Send + Sync>;

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VerifyReport {
    /// The backup that was verified.
    pub id: BackupId,
    /// Faults of its folder and checksums.
    pub findings: Vec<String>,
    /// The result of each archive, in the manifest's order.
    pub archives: Vec<ArchiveVerdict>,
    /// What this means for the backup's health, for [`BackupStore::note`]. A stray file in its folder is a finding, but no fault.
    #[serde(skip)]
    pub verdicts: Vec<Verdict>,
}

/// The result for one archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ArchiveVerdict {
    /// Its file name.
    pub name: String,
    /// Whether every byte matches the manifest.
    pub ok: bool,
    /// What is wrong with it.
    pub findings: Vec<String>,
}

impl ArchiveVerdict {
    /// Its findings, each with the archive's name.
    pub fn named_findings(&self) -> impl Iterator<Item = String> {
        self.findings.iter().map(|finding| format!("{}: {finding}", self.name))
    }
}

impl VerifyReport {
    /// Whether there are no findings.
    pub fn is_ok(&self) -> bool {
        self.findings.is_empty() && self.archives.iter().all(|archive| archive.ok)
    }
}

/// Receives the files of an exported backup: [`MANIFEST`], [`SUMS`], then the archives in the manifest's order.
#[async_trait]
pub trait ExportSink: ByteSink {
    /// Announces the backup, with the total size of its files in bytes.
    async fn begin(&mut self, backup: &Manifest, bytes: u64) -> Result<(), StreamError>;

    /// A file begins. Exactly `size` bytes of it follow.
    async fn file(&mut self, name: &str, size: u64) -> Result<(), StreamError>;
}

/// The text of [`SUMS`]: of the archives, and of the manifest itself.
pub fn checksums(manifest: &Manifest, of_manifest: Sha256) -> String {
    let archives = manifest
        .archives
        .iter()
        .map(|archive| (archive.sha256, archive.name.as_str()));
    archives
        .chain([(of_manifest, MANIFEST)])
        .fold(String::new(), |mut text, (sha256, name)| {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{sha256}  {name}");
            text
        })
}

/// Verifies a backup in any store: each archive is read, and checked against the manifest.
pub(super) async fn verify<S: BackupStore + ?Sized>(
    store: &S,
    id: &BackupId,
    depth: Depth,
    progress: &VerifyProgress,
) -> Result<VerifyReport, StoreError> {
    if depth == Depth::Records {
        let why = "its store can verify checksums, but not the consistency of Kafka's files";
        return Err(unsupported(id, why));
    }
    let manifest = store.manifest(id).await?;
    let mut archives = vec![];
    for archive in &manifest.archives {
        let findings = match read(store, id, archive, None, progress).await {
            Ok(()) => vec![],
            Err(StoreError::Format { why, .. }) => vec![why],
            Err(error) => vec![format!("it cannot be read: {}", chain(&error))],
        };
        archives.push(ArchiveVerdict {
            name: archive.name.clone(),
            ok: findings.is_empty(),
            findings,
        });
    }
    let damage: Vec<String> = archives.iter().flat_map(ArchiveVerdict::named_findings).collect();
    Ok(VerifyReport {
        id: id.clone(),
        findings: vec![],
        verdicts: vec![Verdict::of(Check::Bytes, "verify", &damage)],
        archives,
    })
}

/// Announces a backup, and writes its manifest and checksums. The archives follow in the manifest's order.
///
/// # Errors
/// Fails if the sink does.
pub async fn export_documents(manifest: &Manifest, to: &mut dyn ExportSink) -> Result<(), StoreError> {
    let mut document = serde_json::to_vec_pretty(manifest).map_err(|error| StoreError::Format {
        path: manifest.id.to_string(),
        why: error.to_string(),
    })?;
    document.push(b'\n');
    let sums = checksums(manifest, Sha256(sha2::Sha256::digest(&document).into())).into_bytes();
    let bytes = manifest.stored_bytes() + (document.len() + sums.len()) as u64;
    to.begin(manifest, bytes).await?;
    for (name, text) in [(MANIFEST, document), (SUMS, sums)] {
        to.file(name, text.len() as u64).await?;
        to.write(text.into()).await?;
    }
    Ok(())
}

/// Exports a backup, using only the methods that every store has.
pub(super) async fn export<S: BackupStore + ?Sized>(
    store: &S,
    id: &BackupId,
    to: &mut dyn ExportSink,
) -> Result<Manifest, StoreError> {
    let manifest = store.manifest(id).await?;
    if manifest.format < FORMAT {
        let why = format!(
            "its manifest is of format {}, and contains more than this store can provide",
            manifest.format
        );
        return Err(unsupported(id, &why));
    }
    if manifest.archives.iter().any(|archive| !archive.hashed.is_bytes()) {
        return Err(unsupported(
            id,
            "its archives are in chunks, and can only be exported compressed",
        ));
    }
    export_documents(&manifest, to).await?;
    let unwatched: VerifyProgress = Arc::new(|_, _, _| {});
    for archive in &manifest.archives {
        to.file(&archive.name, archive.size).await?;
        read(store, id, archive, Some(&mut *to), &unwatched).await?;
    }
    Ok(manifest)
}

fn unsupported(id: &BackupId, why: &str) -> StoreError {
    StoreError::Unsupported {
        path: format!("backup {id}"),
        why: why.to_owned(),
    }
}

/// Reads an archive to its end, and passes it on if there is a sink.
///
/// # Errors
/// [`StoreError::Format`] if it does not match the manifest.
async fn read<S: BackupStore + ?Sized>(
    store: &S,
    id: &BackupId,
    archive: &ArchiveRecord,
    mut to: Option<&mut dyn ExportSink>,
    progress: &VerifyProgress,
) -> Result<(), StoreError> {
    let damaged = |why: String| StoreError::Format {
        path: format!("{id}/{}", archive.name),
        why,
    };
    let mut source = store.open(id, &archive.name).await?;
    let (mut size, mut hasher) = (0, sha2::Sha256::new());
    while let Some(chunk) = source.next().await? {
        size += chunk.len() as u64;
        if size > archive.size {
            return Err(damaged(format!("the archive has more than its {} bytes", archive.size)));
        }
        hasher.update(&chunk);
        if let Some(to) = &mut to {
            to.write(chunk).await?;
        }
        progress(&archive.name, size, archive.size);
    }
    if size < archive.size {
        return Err(damaged(format!(
            "the archive has {}, but the manifest records {}",
            counted(size, "byte"),
            archive.size
        )));
    }
    let sha256 = Sha256(hasher.finalize().into());
    match archive.sha256_of_bytes().is_none_or(|wanted| wanted == sha256) {
        true => Ok(()),
        false => Err(damaged(format!(
            "the archive's SHA-256 is {sha256}, but the manifest records {}",
            archive.sha256
        ))),
    }
}
