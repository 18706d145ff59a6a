//! Certificates for Kafka's listeners: checks the set that an ACME client keeps, makes keystores from it, and deploys them.
//!
//! | Call | Reads | Changes |
//! |---|---|---|
//! | [`Cluster::check_certs`] | `certs.source`, and the nodes' listeners | nothing |
//! | [`Cluster::make_certs`] | the same | the stores and set.json in `certs.output` |
//! | [`Cluster::deploy_certs`] | `certs.output` | `certs.dir` on all nodes or on none; it may restart them |
//!
//! `examples/certificates.rs` renews the certificates of a cluster. The crate kbo-certs reads and writes the formats, and
//! `kbo_core::deploy` replaces the files on the nodes.
//!
//! [`Cluster::check_certs`]: crate::Cluster::check_certs
//! [`Cluster::make_certs`]: crate::Cluster::make_certs
//! [`Cluster::deploy_certs`]: crate::Cluster::deploy_certs

pub use crate::setup::certs::{CertsEvent, Check, CheckReport, Deploy, DeployReport, Finding, Make, MakeReport};
