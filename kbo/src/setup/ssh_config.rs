//! Reads `~/.ssh/config` and the files it includes.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use glob::{MatchOptions, glob_with};
use kbo_core::config::ssh_config::{Local, SshConfig};

use crate::error::{Error, OrUsage};

/// Size limit of a settings file, in bytes.
const LONGEST: u64 = 1 << 20;

/// Reads the settings of the user with this home directory. They are empty if there is no such file.
///
/// # Errors
/// Fails if a file cannot be read, or if others may write to it.
pub(crate) fn read(home: Option<&Path>) -> Result<SshConfig, Error> {
    let Some(home) = home else {
        return Ok(SshConfig::default());
    };
    let file = home.join(".ssh/config");
    let hinted = |error: Error| error.hint("correct it, or set ssh_config = false under [ssh]");
    let Some(text) = text(&file).map_err(hinted)? else {
        return Ok(SshConfig::default());
    };
    let user = crate::access::user().unwrap_or_else(|| "root".to_owned());
    let local = Local { home, user: &user };
    let mut failure = None;
    let mut include = |pattern: &str| {
        let mut files: Vec<(PathBuf, String)> = vec![];
        for file in included(pattern) {
            match self::text(&file) {
                Ok(Some(text)) => files.push((file, text)),
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        files
    };
    let config = SshConfig::read(&file, &text, local, &mut include);
    match failure {
        Some(error) => Err(hinted(error)),
        None => Ok(config),
    }
}

/// The files that match an `Include` pattern, in order.
fn included(pattern: &str) -> Vec<PathBuf> {
    let as_a_shell = MatchOptions {
        require_literal_separator: true,
        require_literal_leading_dot: true,
        ..MatchOptions::default()
    };
    glob_with(pattern, as_a_shell).map_or_else(|_| vec![], |found| found.flatten().collect())
}

/// Returns `None` if there is no such file. A file that others may write to is refused, as ssh does, because it
/// decides where connections go.
fn text(file: &Path) -> Result<Option<String>, Error> {
    let shown = file.display();
    let meta = match std::fs::metadata(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        found => found.or_usage(|| format!("cannot read {shown}"))?,
    };
    // A group with the same id as the user is private to that user, as on Debian.
    let is_own_group = meta.gid() == meta.uid();
    if meta.mode() & 0o002 != 0 || meta.mode() & 0o020 != 0 && !is_own_group {
        let text = format!("others may write to {shown}, which decides where connections go: chmod go-w {shown}");
        return Err(Error::usage(text));
    }
    let text = kbo_disk::regular::read_to_string(file, LONGEST).map(kbo_disk::regular::plain);
    text.or_usage(|| format!("cannot read {shown}")).map(Some)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn included_files_are_found_by_patterns_and_hidden_ones_are_not() {
        let home = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let file = home.path().join(".ssh").join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, text).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
            file
        };
        assert!(read(Some(home.path())).unwrap().files().is_empty());
        let main = write("config", "Include conf.d/* missing ~/.ssh/more\nHost b\nPort 9\n");
        write("conf.d/20-b", "Host b\nPort 2\n");
        write("conf.d/10-a", "Host b\nPort 1\n");
        write("conf.d/.hidden", "Port 7\n");
        write("more", "User ops\n");
        let config = read(Some(home.path())).unwrap();
        let found = config.of("b", None, None);
        assert_eq!(
            (found.port, found.user.as_deref(), config.files().len()),
            (Some(1), Some("ops"), 4)
        );
        fs::set_permissions(&main, fs::Permissions::from_mode(0o666)).unwrap();
        let error = format!("{:?}", read(Some(home.path())).unwrap_err());
        assert!(
            error.contains("chmod go-w") && error.contains("ssh_config = false"),
            "{error}"
        );
    }
}
