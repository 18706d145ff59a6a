//! Sends archives and staged files to the disk while they are written, and takes them out of the page cache once they are there.
//!
//! Otherwise they would push out the segments that the running broker serves, and the disk would only begin when all else is done. This is
//! only advice to the kernel, and does not replace a sync.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};

use crate::system::linux;

/// Smaller files stay in the page cache. Kafka reads most of them when it starts.
const SMALL: u64 = 1 << 20;
/// Bytes of a file after which the disk is told to begin with them.
const STEP: u64 = 8 << 20;
/// Bytes that are written after a file before it counts as being on the disk.
const LAG: u64 = 48 << 20;

/// Appends to a single file, and follows it.
pub struct Appender<'a>(&'a File, WriteBehind);

impl<'a> Appender<'a> {
    pub fn new(file: &'a File) -> Self {
        Self(file, WriteBehind::default())
    }
}

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|count| self.1.wrote(self.0, *count as u64))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Follows files that are written one after the other.
#[derive(Default)]
pub struct WriteBehind {
    /// Bytes of all files, and of those before the current one.
    all: u64,
    before: u64,
    /// Complete files that the disk is working on, each with `all` at its end.
    under_way: VecDeque<(File, u64)>,
}

impl WriteBehind {
    /// So many bytes were appended to the current file.
    pub fn wrote(&mut self, file: &File, bytes: u64) {
        let had = self.all - self.before;
        self.all += bytes;
        if had / STEP < (had + bytes) / STEP {
            advise(file);
        }
        let due = self.under_way.partition_point(|(_, end)| end + LAG < self.all);
        self.under_way.drain(..due).for_each(|(file, _)| advise(&file));
    }

    /// The current file is complete.
    pub fn end(&mut self, file: File) {
        if self.all - std::mem::replace(&mut self.before, self.all) >= SMALL {
            advise(&file);
            self.under_way.push_back((file, self.all));
        }
    }
}

fn advise(file: &File) {
    let _ = linux::uncache(file);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_few_files_stay_open_however_many_are_written() {
        let mut behind = WriteBehind::default();
        for size in [0, 100, SMALL, 3 * STEP].repeat(100).into_iter().chain([SMALL; 200]) {
            let file = File::open("/dev/null").unwrap();
            behind.wrote(&file, size);
            behind.end(file);
            assert!(behind.under_way.len() as u64 <= LAG / SMALL + 1);
        }
    }
}
