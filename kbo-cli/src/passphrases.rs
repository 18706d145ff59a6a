//! Passphrases that are typed once and used by several processes: the menu passes them to the commands it starts.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use kbo::cli::system::SecretPipe;
use kbo::{Passphrases, Secret};
use rustix::fs::{Mode, OFlags};
use zeroize::Zeroizing;

use crate::terminal;

/// Passphrases received from another process. A pipe can be read only once.
static RECEIVED: OnceLock<Vec<(PathBuf, Secret)>> = OnceLock::new();

/// Takes the passphrases that the caller has passed through this pipe, and asks for all others on the terminal.
pub(crate) fn asking(handed_over: Option<&Path>) -> Passphrases {
    let mut passphrases = Passphrases::asking(|key| {
        let typed = terminal::secret(&format!("Passphrase of {}: ", key.display()));
        typed.map_err(Into::into)
    });
    let received = || handed_over.map(receive).unwrap_or_default();
    for (key, secret) in RECEIVED.get_or_init(received) {
        passphrases.note(key.clone(), Some(secret.clone()));
    }
    passphrases
}

/// Writes the known passphrases to a pipe, so that they are in neither arguments nor environment. Returns `None` if there are none.
pub(crate) fn hand_over(passphrases: &Passphrases) -> io::Result<Option<SecretPipe>> {
    let mut known = passphrases.known().peekable();
    if known.peek().is_none() {
        return Ok(None);
    }
    // Neither a path nor a passphrase can contain a NUL byte. The pipe's buffer holds many keys.
    let parts = known.flat_map(|(key, secret)| [key.as_os_str().as_bytes(), &[0], secret.expose().as_bytes(), &[0]]);
    SecretPipe::new(parts).map(Some)
}

/// Reads what [`hand_over`] has written. If that fails the result is empty, and kbo prompts instead.
fn receive(pipe: &Path) -> Vec<(PathBuf, Secret)> {
    const LONGEST: u64 = 64 << 10;
    let mut text = Zeroizing::new(String::new());
    let opened = rustix::fs::open(pipe, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).map_err(io::Error::from);
    let read = opened.and_then(|pipe| File::from(pipe).take(LONGEST).read_to_string(&mut text));
    if let Some(error) = read.err().filter(|error| error.kind() != io::ErrorKind::WouldBlock) {
        tracing::debug!(%error, "no passphrases were handed over");
    }
    let parts: Vec<&str> = text.split_terminator('\0').collect();
    let pairs = parts.as_chunks().0.iter();
    pairs
        .map(|&[file, passphrase]| (file.into(), Secret::new(passphrase)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passphrases_that_are_handed_over_arrive_as_they_are_and_once() {
        let mut known = Passphrases::default();
        known.note("/keys/none".into(), None);
        assert!(hand_over(&known).unwrap().is_none());
        known.note(
            "/keys/a b".into(),
            Some(Secret::new("two words, \n a line and ünïcode")),
        );
        let handed_over = hand_over(&known).unwrap().unwrap();
        let received = receive(handed_over.path());
        assert_eq!(received.len(), 1);
        let (key, secret) = &received[0];
        assert_eq!(
            (key.as_path(), secret.expose()),
            (Path::new("/keys/a b"), "two words, \n a line and ünïcode")
        );
        assert!(receive(handed_over.path()).is_empty());
        assert!(receive(Path::new("/proc/1/fd/nothing")).is_empty());
    }
}
