//! Clusters that differ from the usual one, for tests that have to hold on all of them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::kafka::{BROKERS, CONTROLLERS};

/// What a cluster is like. By default it is the usual one. A cluster of VMs can differ only in its numbers of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct Shape {
    /// Number of controllers, unless the nodes are combined.
    #[arg(skip = CONTROLLERS)]
    pub controllers: u32,
    /// Number of brokers.
    #[arg(skip = BROKERS)]
    pub brokers: u32,
    /// Use three combined nodes, each broker and controller in one process
    #[arg(long)]
    pub combined: bool,
    /// Use a dynamic quorum (KIP-853)
    #[arg(long)]
    pub dynamic_quorum: bool,
    /// Log dirs of each node, each a volume of its own
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4))]
    pub log_dirs: u32,
    /// Use this version of transactions (`transaction.version`) instead of the latest; Kafka 3.9 has none to choose
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u8).range(0..=2))]
    pub transactions: Option<u8>,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            controllers: CONTROLLERS,
            brokers: BROKERS,
            combined: false,
            dynamic_quorum: false,
            log_dirs: 1,
            transactions: None,
        }
    }
}

impl Shape {
    /// One controller and one broker: the fewest nodes that kbo has to keep in order.
    pub(crate) fn small() -> Self {
        Self {
            controllers: 1,
            brokers: 1,
            ..Self::default()
        }
    }

    /// As many nodes as kbo works on at once.
    pub(crate) fn crowd() -> Self {
        Self {
            brokers: 15,
            ..Self::small()
        }
    }

    /// Returns the number of replicas that a topic has by default.
    pub(super) fn replicas(&self) -> u32 {
        self.brokers.min(BROKERS)
    }

    /// Returns the log dirs of a node. `first` is the usual one.
    pub(super) fn dirs(&self, first: &str) -> Vec<String> {
        let others = (2..=self.log_dirs).map(|number| format!("{first}-{number}"));
        std::iter::once(first.to_owned()).chain(others).collect()
    }
}

/// Everything that is not as usual, each with a comma before it.
impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.controllers != CONTROLLERS {
            write!(f, ", {} controllers", self.controllers)?;
        }
        if self.brokers != BROKERS {
            write!(f, ", {} brokers", self.brokers)?;
        }
        if self.combined {
            f.write_str(", combined nodes")?;
        }
        if self.dynamic_quorum {
            f.write_str(", dynamic quorum")?;
        }
        if self.log_dirs > 1 {
            write!(f, ", {} log dirs", self.log_dirs)?;
        }
        match self.transactions {
            Some(version) => write!(f, ", transactions v{version}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Shape;

    #[test]
    fn only_what_is_unusual_is_told() {
        assert_eq!(Shape::default().to_string(), "");
        let shape = Shape {
            combined: true,
            log_dirs: 2,
            transactions: Some(1),
            ..Shape::default()
        };
        assert_eq!(shape.to_string(), ", combined nodes, 2 log dirs, transactions v1");
        assert_eq!(shape.dirs("/data"), ["/data", "/data-2"]);
    }

    #[test]
    fn the_state_of_a_lab_without_a_shape_is_that_of_the_usual_one() {
        let shape: Shape = serde_json::from_str("{}").unwrap();
        assert_eq!(shape, Shape::default());
    }
}
