//! Chooses the engine for branches and rehearsals. One that the user's shell names is used or refused, and never passed over.

use std::path::Path;

use kbo_core::config::{Access, Config, clear_tcp};

use crate::setup::discovery::{engines, named_engine};
use crate::{Error, Outcome};

fn is_here(host: &str) -> bool {
    host.strip_prefix("unix://")
        .is_some_and(|path| Path::new(path).exists())
}

fn of_nodes(config: Option<&Config>) -> impl Iterator<Item = String> {
    let accesses = config.into_iter().flat_map(|config| config.access.values());
    accesses.filter_map(|access| match access {
        Access::Docker { host, .. } => Some(host.clone()),
        _ => None,
    })
}

/// The engine of `DOCKER_HOST`, or else the one of this machine that runs the cluster, that of the context, or the first that listens here.
///
/// A cluster's backups have its keys, so they cross the network only to an engine that runs its nodes.
pub(super) fn chosen(config: Option<&Config>) -> Result<String, Error> {
    if std::env::var_os("DOCKER_HOST").is_none_or(|host| host.is_empty())
        && let Some(host) = of_nodes(config).find(|host| is_here(host))
    {
        return Ok(host);
    }
    let Some(named) = named_engine() else {
        return Ok(engines().swap_remove(0));
    };
    let has_tls = std::env::var_os("DOCKER_TLS_VERIFY").is_some_and(|value| !value.is_empty());
    let is_trusted = config.is_none() || clear_tcp(&named, of_nodes(config).any(|host| host == named)).is_ok();
    let why = match named.split_once("://") {
        Some(("unix", _)) if is_here(&named) => return Ok(named),
        Some(("unix", _)) => "there is no such socket",
        Some(("tcp", _)) if has_tls => "kbo cannot use an engine with TLS",
        Some(("tcp", _)) if is_trusted => return Ok(named),
        Some(("tcp", _)) => "it does not run this cluster, and would get the backup's keys without encryption",
        _ => "kbo starts containers only through a unix socket or tcp://",
    };
    let error = Error::new(
        Outcome::Refused,
        format!("DOCKER_HOST or Docker's context names the engine {named}, but {why}"),
    );
    Err(error.hint("name one of this machine, such as DOCKER_HOST=unix:///var/run/docker.sock; in GitLab's CI use port 2375 and DOCKER_TLS_CERTDIR=\"\""))
}
