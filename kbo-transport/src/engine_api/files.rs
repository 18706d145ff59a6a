//! Reads files from a container through its engine. This works for volumes, images and stopped containers alike.

use std::io::{self, Read};
use std::path::PathBuf;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{ContainerArchiveInfoOptions, DownloadFromContainerOptions};
use futures_util::StreamExt;
use tokio::io::AsyncWriteExt;

/// Maximum size of a file in bytes. Configuration files are smaller.
const LARGEST: usize = 1024 * 1024;

/// Reads a file from a container; `None` if it does not exist or cannot be read.
pub async fn file(docker: &Docker, container: &str, path: &str) -> Option<Vec<u8>> {
    let mut path = path.to_owned();
    for _ in 0..4 {
        match entry(docker, container, &path).await? {
            Entry::File(bytes) => return Some(bytes),
            Entry::Link(target) if target.starts_with('/') => path = target,
            Entry::Link(target) => path = format!("{}/{target}", path.rsplit_once('/')?.0),
        }
    }
    None
}

/// Whether a path of a container is a directory, or a link to one; `None` if the engine does not tell.
pub async fn is_dir(docker: &Docker, container: &str, path: &str) -> Option<bool> {
    /// In Go's `FileMode`.
    const DIRECTORY: u32 = 1 << 31;
    let stat = |path| docker.get_container_archive_info(container, Some(ContainerArchiveInfoOptions { path }));
    let mut found = stat(path.to_owned()).await.ok()?;
    if !found.link_target.is_empty() {
        found = stat(found.link_target).await.ok()?;
    }
    Some(found.file_mode & DIRECTORY != 0)
}

/// Whether the engine says that a container has nothing at a path.
pub async fn is_missing(docker: &Docker, container: &str, path: &str) -> bool {
    let options = ContainerArchiveInfoOptions { path: path.to_owned() };
    let found = docker.get_container_archive_info(container, Some(options)).await;
    matches!(found, Err(Error::DockerResponseServerError { status_code: 404, .. }))
}

/// The files at any depth of a directory, relative to it. The engine has no listing, so they pass as a tar.
pub async fn below(docker: &Docker, container: &str, dir: &str) -> Result<Vec<PathBuf>, Error> {
    let (mut writer, reader) = tokio::net::unix::pipe::pipe()?;
    let reader = std::fs::File::from(reader.into_blocking_fd()?);
    let listing = tokio::task::spawn_blocking(move || {
        let (mut archive, mut names) = (tar::Archive::new(reader), vec![]);
        for entry in archive.entries()? {
            let entry = entry?;
            if !entry.header().entry_type().is_dir() {
                names.push(entry.path()?.components().skip(1).collect());
            }
        }
        io::copy(&mut archive.into_inner(), &mut io::sink()).map(|_| names)
    });
    let path = dir.trim_end_matches('/').to_owned();
    let mut stream =
        std::pin::pin!(docker.download_from_container(container, Some(DownloadFromContainerOptions { path })));
    while let Some(piece) = stream.next().await {
        match piece {
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => break,
            piece => writer.write_all(&piece?).await?,
        }
    }
    drop(writer);
    Ok(listing.await.map_err(io::Error::other)??)
}

enum Entry {
    File(Vec<u8>),
    Link(String),
}

async fn entry(docker: &Docker, container: &str, path: &str) -> Option<Entry> {
    let bytes = tar_of(docker, container, path, LARGEST).await.ok()??;
    let mut archive = tar::Archive::new(&*bytes);
    let mut entry = archive.entries().ok()?.next()?.ok()?;
    match entry.header().entry_type() {
        tar::EntryType::Symlink => {
            let target = entry.link_name().ok()??;
            Some(Entry::Link(target.to_string_lossy().into_owned()))
        }
        tar::EntryType::Regular => {
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes).ok()?;
            Some(Entry::File(bytes))
        }
        _ => None,
    }
}

/// A path of a container as a tar; `None` if it has more than `most` bytes.
pub(super) async fn tar_of(
    docker: &Docker,
    container: &str,
    path: &str,
    most: usize,
) -> Result<Option<Vec<u8>>, Error> {
    let options = DownloadFromContainerOptions { path: path.to_owned() };
    let mut stream = std::pin::pin!(docker.download_from_container(container, Some(options)));
    let mut bytes = Vec::new();
    while let Some(piece) = stream.next().await {
        bytes.extend_from_slice(&piece?);
        if bytes.len() > most {
            return Ok(None);
        }
    }
    Ok(Some(bytes))
}
