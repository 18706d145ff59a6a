//! The single files that a container mounts, such as a keystore. They are in no directory of kbo.toml, so they are read through it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path};

use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::Sha256;
use kbo_core::ports::node::{ArchiveReport, ArchiveRequest, NodeError, NodeErrorKind};
use kbo_core::ports::stream::ByteSink;
use sha2::Digest;
use zeroize::Zeroizing;

use super::streams;
use crate::data::snapshot;
use crate::data::work::Place;
use crate::local::runner::processes::Processes;
use crate::local::{LocalNode, blocking};

impl LocalNode {
    /// The engine comes first: a running container goes on seeing a file that has been replaced on its machine.
    async fn mounted_file(&self, path: &str) -> Option<Zeroizing<Vec<u8>>> {
        let content = match self.runtime.file(&self.spec.container, path).await {
            Some(content) => content,
            None => Processes::of(self.inspect().await.ok()??.home())
                .entrance()?
                .file(path)
                .ok()??,
        };
        Some(Zeroizing::new(content))
    }

    pub(crate) async fn digests(&self, paths: Vec<String>) -> BTreeMap<String, Sha256> {
        let mut digests = BTreeMap::new();
        for path in paths {
            if let Some(content) = self.mounted_file(&path).await {
                digests.insert(path, Sha256(sha2::Sha256::digest(&content[..]).into()));
            }
        }
        digests
    }

    /// Gathers the files in the run's work folder, and archives that like a directory of configuration.
    pub(crate) async fn archive_mounted(
        &self,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, NodeError> {
        let (mut files, mut caveats) = (vec![], vec![]);
        for path in &request.mounted_files {
            let is_plain = !Path::new(path).components().any(|part| part == Component::ParentDir);
            match self.mounted_file(path).await.filter(|_| is_plain) {
                Some(content) => files.push((path.trim_start_matches('/').to_owned(), content)),
                None => caveats.push(format!("{path} could not be read, and is left out")),
            }
        }
        let beside = self.spec.dirs_of(&[request.dataset]).into_iter().next();
        let beside = beside
            .ok_or_else(|| NodeError::new(NodeErrorKind::State, "no directory is configured for this dataset"))?;
        let (run, name) = (request.run.clone(), format!("mounted-{}", self.spec.node));
        let gather = move || {
            let folder = Place::of(&beside)?.create(&run)?.join(name);
            let dir = DirSpec {
                dataset: Dataset::Config,
                label: "/".to_owned(),
                path: folder.join("files"),
                name: None,
                ..beside
            };
            write_all(&dir.path, &files).map_err(|error| {
                NodeError::new(
                    NodeErrorKind::Io,
                    format!("cannot copy the mounted files to {}: {error}", folder.display()),
                )
            })?;
            snapshot::take(&run, std::slice::from_ref(&dir))?;
            Ok::<_, NodeError>((folder, dir))
        };
        let (folder, dir) = blocking(gather).await?;
        let request = ArchiveRequest {
            dataset: Dataset::Config,
            ..request.clone()
        };
        let report = streams::archive(request, (vec![dir], self.spec.role), |_| {}, sink).await;
        // What stays goes with the work folder.
        blocking(move || Ok::<_, NodeError>(fs::remove_dir_all(folder).ok())).await?;
        report.map(|report| ArchiveReport { caveats, ..report })
    }
}

fn write_all(root: &Path, files: &[(String, Zeroizing<Vec<u8>>)]) -> io::Result<()> {
    fs::create_dir_all(root)?;
    files.iter().try_for_each(|(name, content)| {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap_or(root))?;
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?
            .write_all(content)
    })
}
