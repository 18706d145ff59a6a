//! Who runs this program, for locks, pins and SSH logins.

/// The user who runs this program, according to the environment. With sudo, it is the user who called it.
pub(crate) fn user() -> Option<String> {
    let mut names = ["SUDO_USER", "USER", "LOGNAME"].into_iter();
    let user = names.find_map(|name| std::env::var(name).ok());
    user.filter(|user| !user.chars().any(char::is_control))
}
