//! Kafka's `meta.properties`: the identity of a log dir.

use kbo_core::ports::node::MetaProperties;

use crate::settings::properties::parse_properties;

/// Parses a meta.properties file. Invalid values are treated as missing.
pub fn parse(text: &str) -> MetaProperties {
    let properties = parse_properties(text);
    let get = |key: &str| {
        properties
            .get(key)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    };
    MetaProperties {
        cluster_id: get("cluster.id").and_then(|id| id.parse().ok()),
        // Version 0, from the time of ZooKeeper, calls it broker.id.
        node_id: get("node.id").or(get("broker.id")).and_then(|id| id.parse().ok()),
        directory_id: get("directory.id").map(str::to_owned),
    }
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
