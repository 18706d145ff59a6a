//! Adds the log dir of one node to an image. The result gets its tag only once a container of it has served the backup.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bollard::errors::Error;
use bollard::models::ContainerConfig;
use bollard::query_parameters::{
    CommitContainerOptions, DownloadFromContainerOptions, InspectImageOptions, ListImagesOptions, LogsOptions,
    RemoveImageOptions, TagImageOptions, UploadToContainerOptions,
};
use futures_util::TryStreamExt;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::restore::served::Served;
use kbo_core::run::cancel::{Cancel, Urgency};
use kbo_transport::engine_api::containers;
use kbo_transport::engine_api::containers::is_for_branches;
use serde_json::json;

use super::hosts::is_running;
use super::network::PROBE;
use super::{Host, Hosts, IMAGE_DATA, IMAGE_PORT, Order, ROOT, proxy};
use crate::drill::logs::last_errors;

/// Time for the engine to copy the records.
const COPYING: Duration = Duration::from_secs(3600);
/// How the names of the two containers end, after that of their host.
const LAYER: &str = "-layer";
const TRIAL: &str = "-trial";
/// The temporary tag of an image, after the name of its host.
const UNPROVEN: &str = "unproven";

/// The request for an image.
pub struct ImageRequest<'a> {
    /// The image to build on.
    pub base: &'a str,
    pub tag: &'a str,
    pub lets_expire: bool,
    /// Settings of the broker.
    pub settings: &'a BTreeMap<String, String>,
    /// Time for its Kafka to serve the backup.
    pub patience: Duration,
}

impl Hosts {
    /// Makes an image of the template of a host in [`Network::Closed`](super::Network::Closed), and removes that host.
    /// Returns what it served, and warnings.
    pub async fn image(
        &self,
        mut host: Host,
        wanted: &ImageRequest<'_>,
        cancel: &Cancel,
    ) -> Result<(Served, Vec<String>), NodeError> {
        let making = async {
            let (lets_expire, settings) = (wanted.lets_expire, wanted.settings.clone());
            let (variables, advertised, warnings): (_, String, _) =
                host.ask(Order::Export { lets_expire, settings }).await?;
            let image = self
                .commit(&host.line.container, wanted.base, variables, &advertised)
                .await?;
            let served = self.try_out(&mut host, &image, &advertised, wanted.patience).await?;
            self.tag(&image, wanted.tag).await.map(|()| (served, warnings))
        };
        let made = tokio::select! {
            made = making => made,
            () = cancel.reached(Urgency::Gentle) => Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted")),
        };
        for end in [TRIAL, ""] {
            self.engine.remove(&format!("{}{end}", host.line.container)).await;
        }
        self.sweep().await;
        made
    }

    /// Removes the containers and the temporary tags whose host is gone, also those of a kbo that was killed. Those for an image are known
    /// by their names, because the image would inherit a label.
    pub(super) async fn sweep(&self) {
        let docker = &self.engine.docker;
        let images = docker.list_images(None::<ListImagesOptions>).await.unwrap_or_default();
        let Ok(all) = containers::list(docker, &[]).await else {
            return;
        };
        let named = all
            .iter()
            .filter_map(|one| Some((one.names[0].as_str()?.strip_prefix('/')?, one.created)));
        let ours = BTreeMap::from_iter(named.filter(|(name, _)| is_for_branches(name)));
        let is_orphan = |name: &str, end: &str| {
            name.strip_suffix(end)
                .is_some_and(|host| is_for_branches(host) && !ours.contains_key(host))
        };
        for (name, created) in &ours {
            let is_stale = name.ends_with(PROBE) && jiff::Timestamp::now().as_second() - created > 60;
            if is_stale || is_orphan(name, LAYER) || is_orphan(name, TRIAL) {
                self.engine.remove(name).await;
            }
        }
        for one in &all {
            let host = one.labels[proxy::LABEL].as_str();
            if host.is_some_and(|host| all.iter().all(|other| other.id != host)) {
                self.engine.remove(&one.id).await;
            }
        }
        for tag in images.iter().flat_map(|image| &image.repo_tags) {
            // Podman puts a registry before the name.
            if is_orphan(tag.rsplit('/').next().unwrap_or(tag), &format!(":{UNPROVEN}")) {
                let options = RemoveImageOptions {
                    noprune: true,
                    ..Default::default()
                };
                let _ = docker.remove_image(tag, Some(options), None).await;
            }
        }
    }

    /// Refuses the tag of an image that kbo has not made. A broker's next container might start with the new image's data and settings.
    pub async fn check_tag(&self, tag: &str) -> Result<(), NodeError> {
        let variables = match self.engine.docker.inspect_image(tag, None::<InspectImageOptions>).await {
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => return Ok(()),
            Err(error) => return Err(self.engine.error(&format!("look for the image {tag}"), &error)),
            Ok(found) => found.config.and_then(|config| config.env).unwrap_or_default(),
        };
        if variables
            .iter()
            .any(|variable| variable.ends_with(&format!("_LOG_DIRS={IMAGE_DATA}")))
        {
            return Ok(());
        }
        let text = format!("there is an image {tag} already, which kbo has not made");
        Err(NodeError::new(NodeErrorKind::Declined, text).hint("choose another --tag"))
    }

    /// Returns the id of the new image, which has a temporary tag.
    async fn commit(
        &self,
        host: &str,
        base: &str,
        variables: Vec<String>,
        advertised: &str,
    ) -> Result<String, NodeError> {
        let (name, docker) = (
            format!("{host}{LAYER}"),
            self.engine.docker.clone().with_timeout(COPYING),
        );
        let found = docker.inspect_image(base, None::<InspectImageOptions>).await;
        let found = found.map_err(|error| self.engine.error(&format!("inspect the image {base}"), &error))?;
        let config = found.config.unwrap_or_default();
        let mut body = json!({ "Image": base, "Env": variables });
        // Testcontainers replace the command with one that sets the address, so an entrypoint must not ask for it.
        match config.cmd.filter(|command| !command.is_empty()) {
            Some(command) => body["Cmd"] = json!(guarded(advertised, command)),
            None => body["Entrypoint"] = json!(guarded(advertised, config.entrypoint.unwrap_or_default())),
        }
        self.engine.create(&name, body).await?;
        let from = DownloadFromContainerOptions {
            path: format!("{ROOT}{IMAGE_DATA}"),
        };
        let to = UploadToContainerOptions {
            path: "/".into(),
            ..Default::default()
        };
        let files = docker
            .download_from_container(host, Some(from))
            .map_err(std::io::Error::other);
        let copied = docker
            .upload_to_container(&name, Some(to), bollard::body_try_stream(files))
            .await;
        copied.map_err(|error| self.engine.error("copy the records into a layer", &error))?;
        let options = CommitContainerOptions {
            container: Some(name.clone()),
            repo: Some(host.to_owned()),
            tag: Some(UNPROVEN.to_owned()),
            pause: false,
            ..Default::default()
        };
        let image = docker.commit_container(options, ContainerConfig::default()).await;
        self.engine.remove(&name).await;
        Ok(image.map_err(|error| self.engine.error("make the image", &error))?.id)
    }

    /// Runs an image as `docker run` does, but in the host's network, which leads nowhere. It ends with the host.
    async fn try_out(
        &self,
        host: &mut Host,
        image: &str,
        advertised: &str,
        patience: Duration,
    ) -> Result<Served, NodeError> {
        let (name, shared) = (
            format!("{}{TRIAL}", host.line.container),
            format!("container:{}", host.line.container),
        );
        let body = json!({
            "Image": image,
            "Env": [format!("{advertised}=PLAINTEXT://localhost:{IMAGE_PORT}")],
            "HostConfig": { "NetworkMode": shared, "PidMode": shared },
        });
        self.engine.run(&name, body).await?;
        let begun = Instant::now();
        let why = loop {
            match host.ask::<Result<Served, NodeError>>(Order::Prove).await? {
                Ok(served) => return Ok(served),
                Err(_) if !self.engine.inspect(&name).await?.as_ref().is_some_and(is_running) => {
                    break "it has ended".to_owned();
                }
                Err(why) if begun.elapsed() > patience => break why.message,
                Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        };
        let options = LogsOptions {
            stdout: true,
            stderr: true,
            tail: "200".to_owned(),
            ..Default::default()
        };
        let log = self
            .engine
            .docker
            .logs(&name, Some(options))
            .map_ok(|piece| piece.to_string());
        let log: String = log.try_collect().await.unwrap_or_default();
        let said = last_errors(log.as_bytes()).unwrap_or_else(|| "its log has no error".to_owned());
        let text = format!("no image was made, because its container does not serve the backup: {why}; {said}");
        Err(NodeError::new(NodeErrorKind::State, text)
            .hint("name another image to build on with --image, such as apache/kafka of the same version"))
    }

    async fn tag(&self, image: &str, name: &str) -> Result<(), NodeError> {
        // The colon of a registry's port comes before a slash.
        let (repo, tag) = name
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'))
            .unwrap_or((name, "latest"));
        let options = TagImageOptions {
            repo: Some(repo.to_owned()),
            tag: Some(tag.to_owned()),
        };
        let tagged = self.engine.docker.tag_image(image, Some(options)).await;
        tagged.map_err(|error| self.engine.error(&format!("tag the image as {name}"), &error))
    }
}

/// The command, if the variable with the advertised address is set. A guess would send the image's clients to whatever Kafka has that port.
fn guarded(advertised: &str, command: Vec<String>) -> Vec<String> {
    let script = format!(
        "[ -n \"${advertised}\" ] || {{ echo 'This Kafka needs the address at which its clients reach it. If you publish it with \
         -p {IMAGE_PORT}:{IMAGE_PORT}, add this to docker run, and with another port of the host name that one:' >&2; \
         echo '  -e {advertised}=PLAINTEXT://localhost:{IMAGE_PORT}' >&2; exit 2; }}; exec \"$@\""
    );
    ["/bin/sh", "-c", &script, "kbo"]
        .map(str::to_owned)
        .into_iter()
        .chain(command)
        .collect()
}
