//! Certificates for Kafka's listeners: checks the set that an ACME client keeps, makes keystores from it, and deploys them.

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
pub(crate) use hosts::NodeHosts;
pub use kbo_certs::certificate::Facts;
pub use kbo_certs::check::{Code, Finding, Report as SetReport, Severity};
pub use kbo_core::config::certs::RestartKind;
pub(crate) use kbo_core::deploy::Compared;
pub(crate) use listeners::Listener;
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
