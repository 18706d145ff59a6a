//! Examines the containers on the nodes, and drafts their kbo.toml.

use std::path::Path;

use kbo_core::config::{SshClient, clear_tcp};
use kbo_core::ids::ClusterName;
use kbo_core::ports::node::{Cause, NodeError};
use kbo_transport::carriers::ssh::SshSettings;
use kbo_transport::survey::{self, Survey};
use serde::Serialize;

use super::{Hosts, Ignored, Init, Operator};
use crate::access::transports::ssh_settings;
use crate::setup::config;
use crate::setup::discovery::{
    DiscoveredCompanion, DiscoveredNode, Drafting, Found, LOCAL_ENGINE, Search, Site, absolute, clusters, engines,
};
use crate::setup::draft::DraftAccess;
use crate::setup::ssh_setup::{add_key, usual_key};
use crate::{Error, Outcome, Passphrases, files};

/// Where to look for containers.
#[non_exhaustive]
pub enum Source {
    /// On these hosts, over SSH.
    Hosts(Hosts, Passphrases),
    /// On the engine at this address; `None` for that of this machine.
    Engine(Option<String>),
    /// Among those that [`find`](crate::setup::discovery::find) has found.
    Found(Box<Found>),
}

/// A kbo.toml, and the containers that it was made from.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct SurveyReport {
    /// The text of the file.
    pub toml: String,
    /// Its nodes, in start order.
    pub nodes: Vec<DiscoveredNode>,
    /// Its companions, in start order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<DiscoveredCompanion>,
    /// The containers that were left out.
    pub ignored: Vec<OtherContainer>,
    /// What the operator should check.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// Why kbo cannot load the text. Except in a dry run, this is an error.
    #[serde(skip)]
    pub invalid: Option<String>,
}

/// A container that is not a node of the cluster.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct OtherContainer {
    /// The host or engine that has it.
    pub host: String,
    /// Its name and image, and the reason.
    #[serde(flatten)]
    pub container: Ignored,
}

/// A site with its login, if it is reached over SSH.
type Place = (Site, Option<SshSettings>);

/// The survey of each site, or why there is none.
type Results = Vec<(Result<Survey, NodeError>, Site)>;

impl Init {
    /// Examines the containers, and writes the kbo.toml of their cluster.
    ///
    /// # Errors
    /// Fails without writing if a host cannot be examined, if there is no cluster or it is unclear which is meant, or if the file exists.
    pub async fn survey(&self, source: Source, operator: &impl Operator) -> Result<SurveyReport, Error> {
        let mut with_data = self.with_data.clone();
        let (mut surveys, mut drafting) = match source {
            Source::Found(found) => {
                with_data.extend(found.remembered_data());
                (found.surveys, found.drafting)
            }
            Source::Engine(address) => (
                all(self.look(vec![engine(address)?]).await?, operator)?,
                Drafting::default(),
            ),
            Source::Hosts(hosts, passphrases) => self.look_over_ssh(&hosts, passphrases, operator).await?,
        };
        drafting.name = self.name.clone().or(drafting.name);
        drafting.cold = self.cold.clone().or(drafting.cold);
        drafting.engine_socket = self.engine_socket.clone().or(drafting.engine_socket);
        drafting.known_hosts.clone_from(&self.known_hosts);
        let mut warnings: Vec<String> = (surveys.iter())
            .filter(|(_, survey)| survey.nodes.is_empty())
            .map(|(site, _)| format!("{}: no Kafka container or service", site.shown()))
            .collect();

        let found = clusters::clusters(&surveys.iter().map(|(_, survey)| survey).collect::<Vec<_>>());
        let meant = if found.len() > 1 && self.cluster.is_none() {
            let answer = operator.cluster(clusters::question(&found)).await?;
            clusters::answered(&found, answer.unwrap_or_default().trim())?
        } else {
            clusters::choose(&found, self.cluster.as_deref())?
        };
        if let Some(cluster) = meant {
            clusters::keep(cluster, &mut surveys);
            // Two clusters with the same name would be mistaken for each other.
            if found.len() > 1 && drafting.name.is_none() {
                let project = cluster.project().filter(|name| name.parse::<ClusterName>().is_ok());
                drafting.name = project.map(str::to_owned);
            }
        }
        let search = Search {
            with_data: &with_data,
            store: drafting.cold.as_deref().map(Path::new),
            recalls_data: false,
        };
        for neighbour in search.neighbours(&surveys).await? {
            let (host, name) = (neighbour.site.shown(), &neighbour.service.container);
            for (_, survey) in surveys.iter_mut().filter(|(site, _)| site.shown() == host) {
                survey.ignored.retain_mut(|left| match neighbour.left_out {
                    Some(why) if left.container == *name => {
                        left.why = format!("{}; no companion: {why}", left.why);
                        true
                    }
                    _ => left.container != *name,
                });
            }
            if neighbour.left_out.is_none() {
                operator.notice(&format!("{host}: {name} is a companion"));
                warnings.extend_from_slice(&neighbour.warnings);
                drafting.companions.push(neighbour);
            }
        }
        let mut ignored = vec![];
        for (site, survey) in &surveys {
            for container in survey.ignored.iter().cloned() {
                let (host, name, image) = (site.shown(), &container.container, &container.image);
                let told = format!("{host}: left out {name} ({image}): {}", container.why);
                told.lines().for_each(|line| operator.notice(line));
                ignored.push(OtherContainer { host, container });
            }
        }

        let draft = drafting.draft(&surveys)?;
        warnings.extend(draft.warnings);
        for warning in &warnings {
            operator.notice(&format!("warning: {warning}"));
        }
        let invalid = config::parse(&draft.toml).err();
        let invalid = invalid.map(|error| format!("the generated kbo.toml is not valid: {error}"));
        if let Some(out) = &self.out {
            if let Some(why) = invalid {
                return Err(Error::new(Outcome::Failed, why)
                    .hint("see the containers above; --dry-run --json shows all that was found. Nothing was written"));
            }
            files::output::to(out, &draft.toml, self.force)?;
        }
        Ok(SurveyReport {
            toml: draft.toml,
            nodes: draft.found,
            companions: draft.companions,
            ignored,
            warnings,
            invalid,
        })
    }

    /// The system's ssh is the client if it reaches all hosts.
    async fn look_over_ssh(
        &self,
        hosts: &Hosts,
        mut passphrases: Passphrases,
        operator: &impl Operator,
    ) -> Result<(Vec<(Site, Survey)>, Drafting), Error> {
        let mut places = self.logins(hosts, SshClient::OpenSsh, &mut passphrases)?;
        let mut by_openssh = self.look(places.clone()).await?;
        // The usual key was only a guess, and ssh may know another.
        for ((site, login), result) in places.iter_mut().zip(&mut by_openssh).filter(|_| hosts.key.is_none()) {
            if let (Site::Ssh(_, access), Some(login), Err(error)) = (&mut *site, login, &result.0)
                && matches!(error.cause, Some(Cause::LoginRefused | Cause::WrongPassphrase))
                && access.key.take().is_some()
            {
                login.openssh.iter_mut().for_each(|given| given.key = None);
                *result = self.look(vec![(site.clone(), Some(login.clone()))]).await?.remove(0);
            }
        }
        let mut drafting = Drafting::default();
        let Some(why) = by_openssh.iter().find_map(|(survey, _)| survey.as_ref().err()) else {
            drafting.uses_openssh = true;
            return Ok((all(by_openssh, operator)?, drafting));
        };
        // The built-in client does not know all the files in which ssh finds that.
        let is_distrusted = |error: &NodeError| error.cause == Some(Cause::DistrustedHostKey);
        if by_openssh
            .iter()
            .any(|(survey, _)| survey.as_ref().is_err_and(is_distrusted))
        {
            return Ok((all(by_openssh, operator)?, drafting));
        }
        let places = self.logins(hosts, SshClient::Builtin, &mut passphrases)?;
        let needs_openssh = places
            .iter()
            .flat_map(|(_, login)| login)
            .any(|login| !login.unfollowed.is_empty());
        let by_builtin = self.look(places).await?;
        // If both fail on the same way, one reason is enough.
        if needs_openssh || by_builtin.iter().all(|(survey, _)| survey.is_ok()) {
            operator.notice(&format!(
                "kbo uses its built-in SSH client, because the system's has failed: {}",
                why.message
            ));
        }
        Ok((all(by_builtin, operator)?, drafting))
    }

    fn logins(&self, hosts: &Hosts, client: SshClient, passphrases: &mut Passphrases) -> Result<Vec<Place>, Error> {
        let mut places = vec![];
        for mut ssh in hosts
            .resolve_with(|ssh| (ssh.client, ssh.retries, ssh.known_hosts) = (client, 1, self.known_hosts.clone()))?
        {
            // kbo.toml names the key unless ~/.ssh/config provides it.
            let mut key = hosts.key.clone();
            if ssh.keys.is_empty() {
                key = Some(usual_key()).filter(|key| key.exists());
                match &key {
                    Some(key) => add_key(&mut ssh, key),
                    None => ssh.identities_only = false,
                }
            }
            let mut access = DraftAccess {
                user: Some(ssh.user.clone()),
                port: (ssh.port != 22).then_some(ssh.port),
                key: key.as_deref().map(absolute),
                jump: ssh.jump_text(),
                r#become: ssh.r#become.then_some(true),
            };
            let settings = ssh_settings(&ssh, passphrases)?;
            match &ssh.openssh {
                // kbo.toml must not overrule what only ssh can work out.
                Some(given) if ssh.way().any(|host| !host.unfollowed.is_empty()) => {
                    (access.user, access.port, access.jump) = (given.user.clone(), given.port, given.jump.clone());
                }
                Some(given) => {
                    (access.user, access.port) = (Some(settings.clone().resolved().user), access.port.or(given.port));
                    access.jump.clone_from(&given.jump);
                }
                None => {}
            }
            // By its name in ~/.ssh/config, which may have settings that kbo.toml cannot express.
            places.push((Site::Ssh(ssh.named, access), Some(settings)));
        }
        Ok(places)
    }

    /// Examines all hosts at once.
    async fn look(&self, places: Vec<Place>) -> Result<Results, Error> {
        let socket = self.engine_socket.as_deref().unwrap_or(LOCAL_ENGINE);
        let mut tasks = vec![];
        for (site, login) in places {
            let engine = format!("unix://{}", socket.strip_prefix("unix://").unwrap_or(socket));
            tasks.push(tokio::spawn(async move {
                match login {
                    Some(settings) => (survey::over_ssh(settings, &engine).await, site),
                    None => (survey::of_engine(&site.shown()).await, site),
                }
            }));
        }
        let results = futures_util::future::try_join_all(tasks).await;
        results.map_err(|error| Error::new(Outcome::Failed, format!("a task died: {error}")))
    }
}

/// The surveys of all sites. If one has failed, nothing is written, since the result could be half a cluster.
fn all(results: Results, operator: &impl Operator) -> Result<Vec<(Site, Survey)>, Error> {
    let (mut surveys, mut failures) = (vec![], vec![]);
    for result in results {
        match result {
            (Ok(survey), site) => surveys.push((site, survey)),
            (Err(error), site) => {
                let mut error = Error::new(Outcome::Failed, &error.message)
                    .maybe_hint(error.hint.clone())
                    .caused_by(error);
                if !error.message.contains(&site.shown()) {
                    error = error.of(site.shown());
                }
                operator.failure(&error);
                failures.push((site, error));
            }
        }
    }
    let Some((site, first)) = failures.first() else {
        return Ok(surveys);
    };
    let mut text = format!("not every host or engine could be examined, and nothing was written: {first}");
    if failures.len() > 1 {
        text += &format!("; and {} more, see above", failures.len() - 1);
    }
    Err(Error::new(Outcome::Failed, text).hint(match site {
            Site::Namespace(_) => "select another context with --context",
            Site::Engine(_) => "select another engine with --docker ENGINE",
            Site::Ssh(..) => "set up logins with `kbo ssh-setup`, select another engine with --engine-socket, and leave out hosts that are not nodes",
        }))
}

fn engine(address: Option<String>) -> Result<Place, Error> {
    let address = address.or_else(|| engines().into_iter().find(|host| host.starts_with("unix://")));
    let address = address.unwrap_or_else(|| LOCAL_ENGINE.to_owned());
    // Checked before the engine is queried, because its answers contain passwords.
    clear_tcp(&address, false).map_err(|error| Error::usage(error.to_string()))?;
    Ok((Site::Engine(address), None))
}
