//! Finds a cluster, and reads or writes its kbo.toml, its logins and its certificates.

pub(crate) mod certs;
pub(crate) mod config;
pub(crate) mod definition;
pub(crate) mod discovery;
pub(crate) mod draft;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod kubernetes;
pub(crate) mod ssh_config;
pub(crate) mod ssh_setup;
