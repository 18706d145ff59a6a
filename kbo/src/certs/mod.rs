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

mod check;
mod deploy;
mod hosts;
mod listeners;
mod make;
mod output;
mod password;
mod source;
mod stores;

pub use check::{Check, CheckReport};
pub use deploy::{Deploy, DeployReport};
pub use hosts::{HostSource, NodeHosts};
pub use kbo_certs::certificate::Facts;
pub use kbo_certs::check::{Code, Finding, Report as SetReport, Severity};
pub use kbo_core::config::certs::RestartKind;
pub use kbo_core::deploy::Compared;
pub use listeners::Listener;
pub use make::{Make, MakeReport};

/// What an operator should see at once, because an error or a long wait may follow.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum CertsEvent<'a> {
    /// The findings about the set. A deployment tells them only if there is an error among them.
    Findings(&'a [Finding]),
    /// A finding about the restart.
    Preflight(&'a kbo_core::preflight::Finding),
    /// The restart has ended, successfully or not.
    Restart(&'a crate::Report),
    /// The deployment to a [copy](crate::onto) has ended, successfully or not.
    Deployed(&'a DeployReport),
}

type Watch<'a> = &'a (dyn Fn(CertsEvent<'_>) + Sync);

#[cfg(test)]
mod tests {
    #[test]
    fn the_futures_are_send() {
        let _ = |cluster: crate::Cluster| {
            tokio::spawn(async move {
                cluster.try_certs().await?;
                cluster.check_certs(&Default::default()).await?;
                cluster.make_certs(&Default::default(), |_| {}).await?;
                cluster.deploy_certs(&Default::default(), |_| {}).await
            })
        };
    }
}
