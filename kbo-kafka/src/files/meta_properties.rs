//! Kafka's `meta.properties`: the identity of a log dir.

use kbo_core::ports::node::MetaProperties;

/// Parses a meta.properties file: a Java properties file with `key=value` lines. Invalid values are treated as missing.
pub fn parse(text: &str) -> MetaProperties {
    let mut meta = MetaProperties {
        cluster_id: None,
        node_id: None,
        directory_id: None,
    };
    for line in text.lines() {
        let line = line.trim_start();
        if line.starts_with(['#', '!']) {
            continue;
        }
        let Some((key, value)) = line.split_once(['=', ':']) else {
            continue;
        };
        let value = value.trim();
        match key.trim() {
            "cluster.id" => meta.cluster_id = unescaped(value).parse().ok(),
            // Version 0, from the time of ZooKeeper, calls it broker.id.
            "node.id" | "broker.id" => meta.node_id = value.parse().ok(),
            "directory.id" => meta.directory_id = (!value.is_empty()).then(|| value.to_owned()),
            _ => {}
        }
    }
    meta
}

/// Undoes Java's escaping. A cluster id can be any text, and Java escapes `:`, `=`, `#`, `!` and everything that is not
/// ASCII.
fn unescaped(value: &str) -> String {
    let mut units: Vec<u16> = vec![];
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => chars.next().unwrap_or(c),
            c => {
                units.extend(c.encode_utf16(&mut [0; 2]).iter());
                continue;
            }
        };
        let digits = chars.as_str().get(..4).filter(|_| c == 'u');
        match digits.and_then(|digits| u16::from_str_radix(digits, 16).ok()) {
            Some(unit) => {
                units.push(unit);
                chars.nth(3);
            }
            None => units.extend(c.encode_utf16(&mut [0; 2]).iter()),
        }
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_identity_of_a_log_dir_is_read() {
        let text = "#\n#Sat Nov 22 03:00:00 UTC 2026\ncluster.id=AkU3OEVBNTcwNTJENDM2Qg\nnode.id=4\n\
                    directory.id=Yh4Jr0W6TN2Wq3CZ_hhVuw\nversion=1\n";
        let meta = parse(text);
        assert_eq!(meta.cluster_id.unwrap().as_str(), "AkU3OEVBNTcwNTJENDM2Qg");
        assert_eq!(meta.node_id, Some(4));
        assert_eq!(meta.directory_id.as_deref(), Some("Yh4Jr0W6TN2Wq3CZ_hhVuw"));
    }

    #[test]
    fn a_cluster_id_of_any_text_is_read_as_it_was_given() {
        let id = |written: &str| {
            parse(&format!("cluster.id={written}\n"))
                .cluster_id
                .unwrap()
                .to_string()
        };
        assert_eq!(id("kafka-cluster-1"), "kafka-cluster-1");
        assert_eq!(
            id(r"prod\:eu\=1\#2 \\u00F6 K\u00F6ln \uD83D\uDE00"),
            r"prod:eu=1#2 \u00F6 Köln 😀"
        );
        assert_eq!(id(r"ends\u12"), "endsu12");
    }

    #[test]
    fn nonsense_is_absence() {
        let meta = parse("cluster.id=\nnode.id=four\ndirectory.id=\nfoo\n=\n");
        assert_eq!(
            meta,
            MetaProperties {
                cluster_id: None,
                node_id: None,
                directory_id: None
            }
        );
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(text in ".*") {
            let _ = parse(&text);
        }
    }
}
