//! Host names as users write them.

use std::str::FromStr;

/// A host as `[USER@]HOST[:PORT]`. An IPv6 address with a port needs brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostText {
    /// Login name, if given.
    pub user: Option<String>,
    /// Host name or address.
    pub name: String,
    /// Port, if given.
    pub port: Option<u16>,
}

/// A text that is not a valid host.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not [USER@]HOST[:PORT]")]
pub struct NotAHost;

impl FromStr for HostText {
    type Err = NotAHost;

    fn from_str(text: &str) -> Result<Self, NotAHost> {
        let (user, rest) = match text.rsplit_once('@') {
            Some((user, rest)) => (Some(user), rest),
            None => (None, text),
        };
        let (name, port) = match rest.strip_prefix('[') {
            Some(inner) => {
                let (name, behind) = inner.split_once(']').ok_or(NotAHost)?;
                match behind {
                    "" => (name, None),
                    behind => (name, Some(behind.strip_prefix(':').ok_or(NotAHost)?)),
                }
            }
            None => match rest.split_once(':') {
                Some((name, port)) if !port.contains(':') => (name, Some(port)),
                _ => (rest, None),
            },
        };
        let port = port.map(|port| port.parse::<u16>().ok().filter(|port| *port > 0).ok_or(NotAHost));
        let is_name = |text: &str| {
            !text.is_empty() && !text.starts_with('-') && !text.contains(|c: char| c.is_whitespace() || c.is_control())
        };
        if !is_name(name) || name.contains(['/', ',']) || !user.is_none_or(is_name) {
            return Err(NotAHost);
        }
        Ok(Self {
            user: user.map(str::to_owned),
            name: name.to_owned(),
            port: port.transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_with_users_ports_and_addresses() {
        let read = |text: &str| {
            let host = text.parse::<HostText>().ok()?;
            Some((host.user, host.name, host.port))
        };
        let some = |user: Option<&str>, name: &str, port| Some((user.map(str::to_owned), name.to_owned(), port));
        assert_eq!(read("h"), some(None, "h", None));
        assert_eq!(read("ops@h:2222"), some(Some("ops"), "h", Some(2222)));
        assert_eq!(read("fe80::1"), some(None, "fe80::1", None));
        assert_eq!(read("a@[fe80::1]:22"), some(Some("a"), "fe80::1", Some(22)));
        for wrong in [
            "",
            "@h",
            "h:",
            "h:x",
            "h:0",
            "h:99999",
            "[x",
            "a b",
            "-oProxyCommand=x",
            "-l@h",
            "a,b",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
