//! Validation of imported values. Values that could never work are not carried over.

use std::net::Ipv6Addr;

use kbo_core::flaw::Invalid;

/// Examples of valid addresses, for hints.
pub(super) const ADDRESSES: &str = "valid addresses are 10.0.0.21, kafka-1, kafka-1:2222 or [fe80::1]:22";

/// Splits an address into host and port. An IPv6 address with a port needs brackets.
pub(super) fn address(text: &str) -> Result<(String, Option<u16>), Invalid> {
    let wrong = |why: &str| Invalid(format!("`{text}` is not a valid address: {why}"));
    let (host, port) = match text.strip_prefix('[') {
        Some(inner) => {
            let (host, behind) = inner.split_once(']').ok_or_else(|| wrong("`]` is missing"))?;
            if !is_ipv6(host) {
                return Err(wrong("the brackets do not contain an IPv6 address"));
            }
            match (behind, behind.strip_prefix(':')) {
                ("", _) => (host, None),
                (_, Some(port)) => (host, Some(port)),
                _ => return Err(wrong("only :PORT may follow `]`")),
            }
        }
        None => match text.split_once(':') {
            Some((host, port)) if !port.contains(':') => (host, Some(port)),
            Some(_) if is_ipv6(text) => (text, None),
            Some(_) => return Err(wrong("it has several colons but is not an IPv6 address")),
            None => (text, None),
        },
    };
    if host.is_empty() || host.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(wrong("a host name is not empty and has no spaces"));
    }
    if host.starts_with('-') {
        return Err(wrong("a host name does not start with a dash"));
    }
    if host.contains(['@', '/', ',']) {
        return Err(wrong("only one host is allowed, without user or path"));
    }
    let port = port
        .map(|port| match port.parse::<u16>() {
            Ok(port) if port > 0 => Ok(port),
            _ => Err(wrong("the colon must be followed by a port from 1 to 65535")),
        })
        .transpose()?;
    Ok((host.to_owned(), port))
}

/// Whether the text is an IPv6 address, with or without a zone as in `fe80::1%eth0`.
fn is_ipv6(text: &str) -> bool {
    let address = text.split_once('%').map_or(text, |(address, _)| address);
    address.parse::<Ipv6Addr>().is_ok()
}

pub(super) fn cluster_id(text: &str) -> Result<String, Invalid> {
    let id = text.parse::<kbo_core::ids::ClusterId>().map(|_| text.to_owned());
    id.map_err(|error| Invalid(format!("`{text}` is not a valid cluster id: {}", error.why)))
}

/// Validates a login name.
pub(super) fn user(text: &str) -> Result<String, Invalid> {
    match is_word(text) {
        true => Ok(text.to_owned()),
        false => Err("not a valid user name: it has spaces or starts with a dash".into()),
    }
}

/// Validates the name of an image.
pub(super) fn image(text: &str) -> Result<String, Invalid> {
    match is_word(text) {
        true => Ok(text.to_owned()),
        false => Err("not a valid image name: it has spaces or starts with a dash".into()),
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.starts_with('-') && !text.contains(|c: char| c.is_whitespace() || c.is_control())
}

/// Parses a percentage, with or without the sign.
pub(super) fn percent(text: &str) -> Option<u8> {
    let number = text.trim_end_matches('%').trim().parse::<u8>().ok()?;
    (number <= 100).then_some(number)
}

/// Validates the absolute path of a directory and removes a trailing slash.
pub(super) fn directory(text: &str) -> Result<String, Invalid> {
    let path = text.trim_end_matches('/');
    let is_normal = path.split('/').all(|part| part != "..") && !path.contains(char::is_control);
    match path.starts_with('/') && path.len() > 1 && is_normal {
        true => Ok(path.to_owned()),
        false => Err(format!("`{text}` is not an absolute path of a directory below /").into()),
    }
}

/// Validates the absolute path of a file.
pub(super) fn file(text: &str) -> Result<String, Invalid> {
    match directory(text) {
        Ok(path) if !text.ends_with('/') => Ok(path),
        _ => Err(format!("`{text}` is not an absolute path of a file").into()),
    }
}

/// Validates one directory or several, separated by commas.
pub(super) fn directories(text: &str) -> Result<Vec<String>, Invalid> {
    let paths = text.split(',').map(str::trim).filter(|path| !path.is_empty());
    paths.map(directory).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_split_off_and_what_is_no_host_is_refused() {
        for (text, host, port) in [
            ("h", "h", None),
            ("10.0.0.1:2222", "10.0.0.1", Some(2222)),
            ("[2001:db8::1]:2222", "2001:db8::1", Some(2222)),
            ("[2001:db8::1]", "2001:db8::1", None),
            ("fe80::1%eth0", "fe80::1%eth0", None),
        ] {
            assert_eq!(address(text), Ok((host.to_owned(), port)), "{text}");
        }
        for wrong in [
            "", "a b", "-oX", "ops@h", "h:", "h:0", "h:65536", "h:x", "[::1", "[::1]22", "[h]:22", "a:b:c", "h/24",
            "a,b",
        ] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn paths_are_absolute_and_below_the_root() {
        assert_eq!(directories("/a/, /b").unwrap(), ["/a", "/b"]);
        for wrong in ["/", "//", "a", "/a/../b", "./a"] {
            assert!(directory(wrong).is_err() && file(wrong).is_err(), "{wrong}");
        }
        assert!(file("/a/").is_err() && file("/a").is_ok());
    }

    #[test]
    fn names_are_words() {
        assert!(user("ops").is_ok() && user("a b").is_err() && user("-l").is_err());
        assert!(image("apache/kafka:4.3.1").is_ok() && image("a b").is_err());
    }
}
