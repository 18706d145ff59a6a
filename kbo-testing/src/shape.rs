//! Shapes of clusters: numbers of nodes by role.

use kbo_core::inventory::{Cluster, Companion, Node, Role, Runner};

/// The number of nodes by role, of their data directories, and of nodes that kbo should stop and start at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// Nodes that are only controllers.
    pub controllers: usize,
    /// Nodes that are both controllers and brokers.
    pub combined: usize,
    /// Nodes that are only brokers.
    pub brokers: usize,
    /// Data directories per node.
    pub data_dirs: usize,
    /// Value of `order.parallel`.
    pub parallel: usize,
    /// Number of racks, to which the nodes are assigned in turn; 0 if racks are unknown.
    pub racks: usize,
    /// The companions in start order, each by the number of its directories.
    pub companions: &'static [usize],
    /// Which nodes are services instead of containers: a bit for each, by its place in the start order.
    pub services: u32,
    /// Whether all nodes are pods instead.
    pub pods: bool,
}

impl Shape {
    /// Three controllers and three brokers.
    pub const THREE_AND_THREE: Shape = Shape::new(3, 0, 3);
    /// A single combined node.
    pub const SINGLE: Shape = Shape::new(0, 1, 0);
    /// Three combined nodes.
    pub const COMBINED: Shape = Shape::new(0, 3, 0);
    /// A mixture of all roles.
    pub const MIXED: Shape = Shape::new(1, 2, 2);

    /// Creates a shape with one data directory per node.
    pub const fn new(controllers: usize, combined: usize, brokers: usize) -> Self {
        Self {
            controllers,
            combined,
            brokers,
            data_dirs: 1,
            parallel: 1,
            racks: 0,
            companions: &[],
            services: 0,
            pods: false,
        }
    }

    /// The same shape with `parallel` nodes that stop and start at the same time.
    #[must_use]
    pub const fn overlapping(self, parallel: usize) -> Self {
        Self { parallel, ..self }
    }

    /// The same shape with these companions. They are named by their place: `db1` with directories, `app2` without.
    #[must_use]
    pub const fn with_companions(self, companions: &'static [usize]) -> Self {
        Self { companions, ..self }
    }

    /// Creates the inventory, with the nodes `c1..`, `x1..` and `b1..`.
    ///
    /// # Panics
    /// Panics if the shape has no controller or no broker.
    pub fn cluster(self) -> Cluster {
        let of = |letter: &'static str, count: usize, role| (1..=count).map(move |n| (format!("{letter}{n}"), role));
        let nodes = of("c", self.controllers, Role::Controller)
            .chain(of("x", self.combined, Role::Combined))
            .chain(of("b", self.brokers, Role::Broker))
            .zip(0..)
            .map(|((name, role), place)| Node {
                name: name.parse().expect("a plain name"),
                role,
                container: name,
                config: Some("/srv/kafka/config".to_owned()),
                other_config: std::collections::BTreeMap::new(),
                data: (0..self.data_dirs).map(|n| format!("/srv/kafka/data{n}")).collect(),
                node_id: None,
                unit: None,
                runner: match self.services.checked_shr(place).unwrap_or(0) % 2 {
                    _ if self.pods => Runner::Pod,
                    0 => Runner::Container,
                    _ => Runner::Service,
                },
            })
            .collect();
        let companions = self.companions.iter().zip(1..).map(|(&dirs, place)| {
            let name = format!("{}{place}", if dirs > 0 { "db" } else { "app" });
            let mut companion = Companion::new(name.parse().expect("a plain name"), name);
            companion.data = (0..dirs).map(|n| format!("/srv/kafka/tables{n}")).collect();
            companion
        });
        Cluster::new(nodes, None)
            .and_then(|cluster| cluster.with_companions(companions.collect()))
            .expect("a shape with a valid cluster")
    }
}
