//! Looks up the users that schedules run as.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::InvalidSchedule;
use super::scheduler::cannot;

/// An entry of the user database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct User {
    pub(super) home: PathBuf,
    /// User id and group id.
    pub(super) ids: (u32, u32),
}

/// Accepts user names as useradd creates them, since the name is written into a crontab or a unit file.
///
/// # Errors
/// Fails for any other text.
pub fn user_name(text: &str) -> Result<String, InvalidSchedule> {
    let known = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '-';
    let begins = text.starts_with(|c: char| c.is_ascii_lowercase() || c == '_');
    if begins && text.len() <= 32 && text.chars().all(known) {
        return Ok(text.to_owned());
    }
    let why = "a user name may contain only lowercase letters, digits, `_` and `-`";
    Err(InvalidSchedule(why.to_owned()))
}

/// root exists even where no database has it.
pub(super) fn implied(name: &str) -> Option<User> {
    let home = "/root".into();
    (name == "root").then_some(User { home, ids: (0, 0) })
}

/// Looks up a user of this machine in all configured user databases.
///
/// It calls `getent`, because kbo is statically linked. The C library's own lookup loads modules at run time, which
/// crashes such a program.
pub(super) fn here(name: &str) -> io::Result<Option<User>> {
    let output = match Command::new("getent").args(["passwd", name]).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => return in_file(Path::new("/etc/passwd"), name),
        output => output.map_err(cannot("run", "`getent`"))?,
    };
    match output.status.code() {
        Some(0) => Ok(find(&String::from_utf8_lossy(&output.stdout), name)),
        // getent found no such user.
        Some(2) => Ok(None),
        _ => Err(io::Error::other(format!(
            "`getent passwd {name}` failed ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
    }
}

/// Looks up a user in the passwd file of an image.
pub(super) fn in_file(passwd: &Path, name: &str) -> io::Result<Option<User>> {
    match std::fs::read(passwd) {
        Ok(text) => Ok(find(&String::from_utf8_lossy(&text), name)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// `name:password:uid:gid:comment:home:shell`
fn find(text: &str, name: &str) -> Option<User> {
    let lines = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
    lines.into_iter().find_map(|fields| match fields[..] {
        [of, _, user, group, _, home, _] if of == name => Some(User {
            home: home.into(),
            ids: (user.parse().ok()?, group.parse().ok()?),
        }),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_their_whole_name_and_root_is_one_of_every_machine() {
        let text = "kafka2:x:1:2::/a:/bin/sh\nkafka:x:500:600:Kafka,,,:/srv/kafka:/usr/sbin/nologin\n+::::::\n";
        let kafka = User {
            home: "/srv/kafka".into(),
            ids: (500, 600),
        };
        assert_eq!(find(text, "kafka"), Some(kafka));
        assert_eq!((find(text, "kaf"), find("broken:x:1", "broken")), (None, None));
        assert_eq!(here("root").unwrap().unwrap().ids, (0, 0));
        assert_eq!(here("nobody-of-kbo").unwrap(), None);
        assert_eq!(in_file(Path::new("/nonexistent/passwd"), "root").unwrap(), None);
    }
}
