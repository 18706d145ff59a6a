//! What only a cluster in Kubernetes needs. [`Choice::Namespace`](super::discovery::Choice::Namespace) finds one without a kbo.toml.

pub(crate) use kbo_core::config::Namespace;

/// The runs that a [`role`] allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rights {
    /// All.
    All,
    /// Those that stop no pod, such as instant backups.
    WithoutStops,
}

/// The least Role that kbo needs in a namespace, with the service account of its agents and their binding, as YAML for `kubectl apply`.
pub fn role(namespace: &Namespace, rights: Rights) -> String {
    kbo_transport::kubernetes::role(namespace, rights == Rights::All)
}
