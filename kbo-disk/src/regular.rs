//! Opens regular files only. A named pipe, device or socket in a file's place is refused by name, without blocking.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

/// Opens a file for reading.
///
/// # Errors
/// Fails if the path cannot be opened or is not a regular file (`InvalidInput`; the text says what it is).
pub fn open(path: &Path) -> io::Result<File> {
    open_as(path, OpenOptions::new().read(true))
}

/// Opens what was seen to be a regular file. It does not follow a link or block on a pipe that has since taken its place.
pub fn open_unlinked(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC)
        .bits()
        .cast_signed();
    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Opens a file with `options`, whose custom flags are replaced.
///
/// # Errors
/// As for [`open`].
pub fn open_as(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    // Without NONBLOCK, opening a pipe without a writer would block. For regular files the flag has no effect.
    let flags = (OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let refused = |what: &str| io::Error::new(io::ErrorKind::InvalidInput, format!("it is {what}, not a file"));
    let file = match options.custom_flags(flags).open(path) {
        Ok(file) => file,
        // A socket cannot be opened at all, nor can a pipe without a reader for writing.
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::NXIO.raw_os_error()) => {
            return Err(refused(match std::fs::metadata(path) {
                Ok(there) if there.file_type().is_fifo() => "a named pipe",
                _ => "a socket",
            }));
        }
        Err(error) => return Err(error),
    };
    let kind = file.metadata()?.file_type();
    if kind.is_file() {
        return Ok(file);
    }
    Err(refused(if kind.is_fifo() {
        "a named pipe"
    } else if kind.is_dir() {
        "a directory"
    } else if kind.is_socket() {
        "a socket"
    } else {
        "a device"
    }))
}

/// Opens a file that the operator named. It may also be a pipe with a writer, such as `<(...)` of a shell or /dev/stdin.
///
/// # Errors
/// As for [`open`].
pub fn open_given(path: &Path) -> io::Result<File> {
    let is_handed_over = ["/dev/fd", "/proc/self/fd", "/dev/stdin"]
        .iter()
        .any(|place| path.starts_with(place));
    match is_handed_over {
        true => File::open(path),
        false => open(path),
    }
}

/// Reads a file of at most `longest` bytes. A longer one is refused before it takes memory.
///
/// # Errors
/// As for [`open`]; `InvalidData` if the file is longer.
pub fn read(path: &Path, longest: u64) -> io::Result<Vec<u8>> {
    bytes_of(open(path)?, longest)
}

fn bytes_of(file: File, longest: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![];
    check_length(file.metadata()?.len(), longest)?;
    file.take(longest.saturating_add(1)).read_to_end(&mut bytes)?;
    check_length(bytes.len() as u64, longest).map(|()| bytes)
}

pub fn check_length(length: u64, longest: u64) -> io::Result<()> {
    if length > longest {
        let why = format!("it is longer than {longest} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(())
}

/// Reads a text file of at most `longest` bytes.
///
/// # Errors
/// As for [`open`]; `InvalidData` if the file is longer or not UTF-8.
pub fn read_to_string(path: &Path, longest: u64) -> io::Result<String> {
    text_of(open(path)?, longest)
}

/// Reads a text of at most `longest` bytes that the operator named, as [`plain`] text.
///
/// # Errors
/// As for [`open_given`]; `InvalidData` if the text is longer, or neither UTF-8 nor marked as UTF-16.
pub fn read_given(path: &Path, longest: u64) -> io::Result<String> {
    decoded(&bytes_given(path, longest)?)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is not valid UTF-8"))
}

/// The same as bytes.
pub fn bytes_given(path: &Path, longest: u64) -> io::Result<Vec<u8>> {
    bytes_of(open_given(path)?, longest)
}

/// The [`plain`] text in these bytes; `None` if they are neither UTF-8 nor marked as UTF-16.
pub fn decoded(bytes: &[u8]) -> Option<String> {
    let wide = |units: &[[u8; 2]], order: fn([u8; 2]) -> u16| {
        char::decode_utf16(units.iter().copied().map(order))
            .map(Result::ok)
            .collect()
    };
    // PowerShell's `>` writes UTF-16.
    let text = match bytes.as_chunks::<2>() {
        ([[0xff, 0xfe], units @ ..], []) => wide(units, u16::from_le_bytes),
        ([[0xfe, 0xff], units @ ..], []) => wide(units, u16::from_be_bytes),
        _ => str::from_utf8(bytes).ok().map(str::to_owned),
    };
    text.map(plain)
}

/// A text without what editors on Windows add: a byte order mark, and the CR before each LF.
pub fn plain(mut text: String) -> String {
    // In place, so that no copy of a secret is left behind.
    let ends: Vec<usize> = text.match_indices("\r\n").map(|(at, _)| at).collect();
    let mut at = 0;
    text.retain(|c| {
        let is_added = (at == 0 && c == '\u{feff}') || ends.binary_search(&at).is_ok();
        at += c.len_utf8();
        !is_added
    });
    text
}

fn text_of(file: File, longest: u64) -> io::Result<String> {
    check_length(file.metadata()?.len(), longest)?;
    let mut text = String::new();
    file.take(longest.saturating_add(1)).read_to_string(&mut text)?;
    check_length(text.len() as u64, longest).map(|()| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_and_whatever_else_is_there_is_refused_by_name_at_once() {
        let temp = tempfile::tempdir().unwrap();
        let path = |name: &str| temp.path().join(name);
        std::fs::write(path("file"), "text").unwrap();
        assert_eq!(read_to_string(&path("file"), 4).unwrap(), "text");
        assert!(read_to_string(&path("file"), 3).is_err());
        std::os::unix::fs::symlink(path("file"), path("link")).unwrap();
        assert_eq!(read_to_string(&path("link"), 4).unwrap(), "text");
        let made = std::process::Command::new("mkfifo").arg(path("pipe")).status().unwrap();
        assert!(made.success());
        let _socket = std::os::unix::net::UnixListener::bind(path("socket")).unwrap();
        for (name, what) in [("pipe", "a named pipe"), ("socket", "a socket"), ("", "a directory")] {
            let error = open(&path(name)).unwrap_err();
            assert!(error.to_string().contains(what), "{name}: {error}");
        }
        assert!(
            open(Path::new("/dev/zero"))
                .unwrap_err()
                .to_string()
                .contains("a device")
        );
        let to_write = open_as(&path("pipe"), OpenOptions::new().read(true).write(true)).unwrap_err();
        assert!(to_write.to_string().contains("a named pipe"), "{to_write}");
    }
}
