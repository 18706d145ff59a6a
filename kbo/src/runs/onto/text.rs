//! Finds and replaces hosts and ports in text of any kind: properties, scripts, variables.

use std::net::{IpAddr, Ipv6Addr};

/// A host in lower case, and a port. An IPv6 address has no brackets here.
pub(super) type Endpoint = (String, u16);

/// What precedes a host name that has neither a port nor a dot.
const BEFORE_A_NAME: [&str; 4] = ["hostname=", "host=", "host.name=", "host_name="];

/// Whether a host means "this machine" or "this container", whoever uses it.
pub(super) fn is_local(host: &str) -> bool {
    is_wildcard(host) || host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether a listener on this host listens on all addresses.
pub(super) fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

pub(super) fn is_ip(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

/// `host:port` as Kafka writes it.
pub(super) fn shown(host: &str, port: Option<u16>) -> String {
    match (port, host.contains(':')) {
        (None, _) => host.to_owned(),
        (Some(port), true) => format!("[{host}]:{port}"),
        (Some(port), false) => format!("{host}:{port}"),
    }
}

/// Everything in a text that may be a host, with its port.
pub(super) fn mentions(text: &str) -> Vec<(String, Option<u16>)> {
    let mut found = vec![];
    rewritten(text, |host, port| {
        found.push((host.to_owned(), port));
        (host.to_owned(), port)
    });
    found
}

/// Passes everything that may be a host through `change`. All other bytes stay as they are.
///
/// A word counts if it has a port or a dot, and is not part of a path. Containers are called `kafka` or `broker`, and
/// so are directories and roles.
pub(super) fn rewritten(text: &str, mut change: impl FnMut(&str, Option<u16>) -> (String, Option<u16>)) -> String {
    let mut new = String::with_capacity(text.len());
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        let (before, rest) = text.split_at(at);
        let (word, after) = rest.split_at(word_length(rest));
        let port = port_of(after);
        let length = word.len() + port.map_or(0, |(_, _, length)| length);
        if !is_host(before, word, after, port.is_some()) {
            let skipped = word.len().max(next.len_utf8());
            new.push_str(&rest[..skipped]);
            at += skipped;
            continue;
        }
        let old = (
            word.trim_matches(['[', ']']).to_ascii_lowercase(),
            port.map(|(_, port, _)| port),
        );
        match change(&old.0, old.1) {
            same if same == old => new.push_str(&rest[..length]),
            (host, None) => new.push_str(&host),
            (host, Some(number)) => {
                let colon = port.map_or(":", |(colon, ..)| colon);
                new.push_str(&shown(&host, Some(number)).replace(':', colon));
            }
        }
        at += length;
    }
    new
}

fn is_host(before: &str, word: &str, after: &str, has_port: bool) -> bool {
    let is_in_url = before.ends_with("//");
    if word.is_empty() {
        // `PLAINTEXT://:9092`, `${HOSTNAME}:9092`
        return has_port && (is_in_url || before.ends_with(['}', ')']));
    }
    let is_in_path = !is_in_url && (before.ends_with('/') || after.starts_with('/'));
    let is_named = |key: &&str| {
        let end = before.get(before.len().saturating_sub(key.len())..);
        end.is_some_and(|end| end.eq_ignore_ascii_case(key))
    };
    // A principal is the name in a certificate, wherever that is presented.
    !is_in_path
        && !before.ends_with("CN=")
        && (has_port || word.contains(['.', '[']) || BEFORE_A_NAME.iter().any(is_named))
}

/// Length of the name, number or IPv6 address in brackets with which a text begins.
fn word_length(text: &str) -> usize {
    if let Some(rest) = text.strip_prefix('[') {
        let inner = rest
            .split(|c: char| !c.is_ascii_hexdigit() && c != ':')
            .next()
            .unwrap_or_default();
        let is_address = rest[inner.len()..].starts_with(']') && inner.parse::<Ipv6Addr>().is_ok();
        return if is_address { inner.len() + 2 } else { 0 };
    }
    if !text.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return 0;
    }
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-' | '_'));
    words.next().unwrap_or_default().trim_end_matches('.').len()
}

/// The colon as it is written, the port, and the length of both. Java escapes colons in the properties that it writes.
fn port_of(text: &str) -> Option<(&'static str, u16, usize)> {
    let colon = [":", "\\:"].into_iter().find(|colon| text.starts_with(colon))?;
    let rest = &text[colon.len()..];
    let digits = &rest[..word_length(rest)];
    Some((colon, digits.parse().ok()?, colon.len() + digits.len()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn moved(text: &str) -> String {
        rewritten(text, |host, port| match host {
            "kafka" | "10.0.0.1" | "k1.example.org" | "fd00::1" => ("copy".to_owned(), port.map(|port| port + 100)),
            "" => (String::new(), port.map(|port| port + 100)),
            _ => (host.to_owned(), port),
        })
    }

    #[test]
    fn hosts_are_replaced_in_every_notation() {
        for (old, new) in [
            ("voters=1@kafka:9093,2@10.0.0.1:9093", "voters=1@copy:9193,2@copy:9193"),
            ("A://:9092,B://K1.example.org:9094", "A://:9192,B://copy:9194"),
            (r"listeners=A\://kafka\:9092", r"listeners=A\://copy\:9192"),
            ("A://[fd00::1]:9092", "A://copy:9192"),
            ("${PEER:-kafka:9092}", "${PEER:-copy:9192}"),
            ("-Djava.rmi.server.hostname=kafka", "-Djava.rmi.server.hostname=copy"),
        ] {
            assert_eq!(moved(old), new);
        }
    }

    #[test]
    fn paths_users_images_and_longer_names_are_not_hosts() {
        for text in [
            "/opt/kafka/bin User:kafka apache/kafka:4.1.1 kafka.Kafka",
            "/certs/k1.example.org/keystore.p12",
            "super.users=User:CN=k1.example.org",
            "10.0.0.11:9092 110.0.0.1 kafka-2:9092 my-kafka:9092",
        ] {
            assert_eq!(moved(text), text);
        }
    }

    proptest! {
        #[test]
        fn a_text_in_which_no_host_changes_stays_as_it_is(text in r"[a-cA1-3ö.:/\\\[\]}= -]*") {
            prop_assert_eq!(rewritten(&text, |host, port| (host.to_owned(), port)), text);
        }
    }
}
