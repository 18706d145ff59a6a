//! Writes a first kbo.toml: [`Init::survey`] from the containers on the nodes, [`Init::recover`] from the backups in a repository.

mod repository;
mod survey;

use std::path::PathBuf;

pub(crate) use kbo_transport::survey::Ignored;
pub use survey::Source;

pub use super::ssh_setup::Hosts;
use crate::{Error, Secret};

/// What to write, and where.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Init {
    /// The file to write; `None` for a dry run, whose report has the text.
    pub out: Option<PathBuf>,
    /// Overwrites a file that exists.
    pub force: bool,
    /// `cluster.name`. In a repository with several clusters, it chooses one.
    pub name: Option<String>,
    /// Cluster id or Compose project of the cluster that is meant, if a survey finds several.
    pub cluster: Option<String>,
    /// `storage.cold`, for a survey.
    pub cold: Option<String>,
    /// The trusted host keys, for a survey; `None` for `~/.ssh/known_hosts`.
    pub known_hosts: Option<PathBuf>,
    /// The socket of the engine on the nodes, for a survey; `None` for Docker's usual one.
    pub engine_socket: Option<String>,
    /// The services of the Compose project whose data are backed up too, for a survey.
    pub with_data: Vec<String>,
}

/// Answers what the request leaves open. `None` means that nobody can be asked.
pub trait Operator: Sync {
    /// Chooses one of the clusters that `question` lists.
    fn cluster(&self, question: String) -> impl Future<Output = Result<Option<String>, Error>> + Send;
    /// The password of the repository.
    fn password(&self) -> impl Future<Output = Result<Option<Secret>, Error>> + Send;
    /// Receives a line on what was left out, or is left to do. A later error may refer to it.
    fn notice(&self, _line: &str) {}
    /// Receives the error of each host or engine that cannot be examined.
    fn failure(&self, _error: &Error) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    fn _the_futures_are_send(init: &Init, operator: &impl Operator) -> impl Send {
        (
            init.survey(Source::Engine(None), operator),
            init.recover("", None, operator),
        )
    }
}
