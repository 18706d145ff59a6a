//! Concatenates copies in one file. This saves creating and syncing thousands of small files.

use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;

use kbo_disk::error::{At, Error};

use super::index::PackPart;

const BUFFER: usize = 1 << 20;

/// A pack being written. The file is created with the first byte.
#[derive(Debug)]
pub(crate) struct Pack {
    path: PathBuf,
    name: String,
    file: Option<File>,
    written: u64,
    buffer: Vec<u8>,
}

impl Pack {
    pub(crate) fn new(folder: &std::path::Path, name: String) -> Self {
        Self {
            path: folder.join(&name),
            name,
            file: None,
            written: 0,
            buffer: Vec::new(),
        }
    }

    /// Appends the source up to its end or up to `limit` bytes. A shorter source is not an error: the result has the
    /// length that was read.
    pub(crate) fn append(
        &mut self,
        source: impl Read,
        limit: u64,
        source_path: &std::path::Path,
    ) -> Result<PackPart, Error> {
        let at = self.written + self.buffer.len() as u64;
        let mut len = 0;
        let mut source = source.take(limit);
        loop {
            if self.buffer.len() >= BUFFER {
                self.flush()?;
            }
            let room = (BUFFER - self.buffer.len()) as u64;
            let read = Read::by_ref(&mut source)
                .take(room)
                .read_to_end(&mut self.buffer)
                .at("read", source_path)?;
            len += read as u64;
            if (read as u64) < room {
                return Ok(PackPart {
                    name: self.name.clone(),
                    at,
                    len,
                    zeros: 0,
                });
            }
        }
    }

    fn flush(&mut self) -> Result<(), Error> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(File::create_new(&self.path).at("create", &self.path)?),
        };
        file.write_all(&self.buffer).at("write", &self.path)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the rest and syncs the file.
    pub(crate) fn finish(mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            self.flush()?;
        }
        match self.file {
            Some(file) => file.sync_all().at("sync", &self.path),
            None => Ok(()),
        }
    }
}
