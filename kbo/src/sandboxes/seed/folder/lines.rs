//! Reads the file of a topic in blocks, of which each processor parses one.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use kbo_disk::regular;
use kbo_schemas::{Line, LineReader};

use super::{Folder, LONGEST, joined, mistake, spawned};
use crate::Error;
use crate::error::OrUsage;

/// A block has so many bytes, and the rest of its last line.
const BLOCK: u64 = 1 << 20;
const MOST_THREADS: usize = 8;

impl Folder {
    /// Passes on the records of a file, each with the number of its line, until `take` returns false.
    pub(super) fn lines(
        &self,
        topic: &str,
        file: &str,
        mut take: impl FnMut(u64, Line<'_>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let path = self.path.join(file);
        let unread = || format!("cannot read {}", path.display());
        let (mut input, mut first) = (text_of(&path).or_usage(unread)?, 1);
        let threads = std::thread::available_parallelism()
            .map_or(1, usize::from)
            .min(MOST_THREADS);
        std::thread::scope(|scope| {
            let parse =
                |block: Vec<u8>| spawned(scope, move || (LineReader::read(&self.schemas, topic, &block), block));
            let mut parsing = VecDeque::new();
            loop {
                while parsing.len() <= threads
                    && let Some(block) = next_block(&mut input).or_usage(unread)?
                {
                    parsing.push_back(parse(block)?);
                }
                let Some((lines, block)) = parsing.pop_front().map(joined) else {
                    return Ok(());
                };
                if lines.length < block.len() {
                    parsing.push_front(parse(block[lines.length..].to_vec())?);
                }
                for (before, line) in lines.iter() {
                    let number = first + before;
                    if !take(number, line.map_err(|why| mistake(&path, Some(number), why))?)? {
                        return Ok(());
                    }
                }
                first += lines.count;
            }
        })
    }
}

/// A file in UTF-8 may have any size. No such text begins with the mark of UTF-16.
fn text_of(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut file = BufReader::new(regular::open(path)?);
    Ok(match file.fill_buf()? {
        [0xfe | 0xff, ..] => Box::new(Cursor::new(regular::read_given(path, LONGEST)?)),
        _ => Box::new(file),
    })
}

fn next_block(input: &mut dyn BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut block = Vec::with_capacity(BLOCK as usize + (16 << 10));
    input.take(BLOCK).read_to_end(&mut block)?;
    if input.take(LONGEST + 1).read_until(b'\n', &mut block)? as u64 > LONGEST {
        return Err(io::Error::other("a line is longer than 256 MiB"));
    }
    Ok(Some(block).filter(|block| !block.is_empty()))
}
