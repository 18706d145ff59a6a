//! Standard input and output of a process through which archives pass.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

/// Bytes of a pipe: the most that Linux gives to any user (`fs.pipe-max-size`). With the usual 64 KiB, both ends mostly wake each other.
const PIPE: usize = 1 << 20;

/// Standard input and standard output, without the buffers of the standard library, which are meant for lines of text. If they are pipes,
/// they are made larger.
///
/// # Errors
/// Fails if one of them is closed, or the process may open no more files.
pub fn open() -> io::Result<(File, File)> {
    let own = |stream: BorrowedFd<'_>| {
        // It works without, and sockets have buffers of their own.
        let _ = crate::system::linux::resize_pipe(stream, PIPE);
        stream.try_clone_to_owned().map(File::from)
    };
    Ok((own(io::stdin().as_fd())?, own(io::stdout().as_fd())?))
}
