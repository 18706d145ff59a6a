//! Requests about containers.

use std::collections::HashMap;

use bollard::Docker;
use bollard::errors::Error;
use bollard::exec::StartExecResults;
use bollard::models::{ContainerCreateBody, ContainerCreateResponse, ContainerInspectResponse, ExecConfig};
use bollard::query_parameters::{
    AttachContainerOptions, CreateContainerOptions, CreateImageOptions, RemoveContainerOptions, StartContainerOptions,
    TopOptions,
};
use futures_util::{StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::Value;

use super::extent;
use super::requests::{self, encoded, get};

/// Label of all helper containers.
pub const HELPER_LABEL: &str = "kbo.helper";

/// How the names of the containers for branches begin. Twelve hexadecimal digits follow.
pub const BRANCHES_PREFIX: &str = "kbo-branches-";

/// Whether kbo has made this container for branches. Such a container inherits the variables and the Compose labels of its image.
pub fn is_for_branches(name: &str) -> bool {
    let digits = name.strip_prefix(BRANCHES_PREFIX).and_then(|rest| rest.get(..12));
    digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// A container in the engine's list.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    pub id: String,
    #[serde(default)]
    pub state: String,
    /// Seconds since 1970.
    #[serde(default)]
    pub created: i64,
    #[serde(default)]
    pub names: Value,
    #[serde(default)]
    pub labels: Value,
    #[serde(default)]
    pub host_config: Value,
}

/// Inspects a container. Words that only its engine knows are left out; `State.Running` then tells the state.
pub async fn inspect(docker: &Docker, container: &str) -> Result<ContainerInspectResponse, Error> {
    let path = format!("/containers/{}/json", encoded(container));
    let mut found: Value = get(docker, &path).await?;
    let native = match extent::may_hide_subpaths(&found) {
        true => by_podman(docker, container).await?,
        false => Value::Null,
    };
    extent::correct(&mut found, &native);
    let lenders = extent::lenders(&found);
    let mut found: ContainerInspectResponse = requests::leniently(found)?;
    for lender in lenders {
        let lent = match Box::pin(inspect(docker, &lender)).await {
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => continue,
            lender => lender?.mounts.unwrap_or_default(),
        };
        extent::inherit(&mut found, &lent);
    }
    Ok(found)
}

/// What Podman's own API says of a container; null if that is not served.
pub async fn by_podman(docker: &Docker, container: &str) -> Result<Value, Error> {
    requests::of_podman(docker, &format!("/containers/{}/json", encoded(container))).await
}

/// Lists the containers that have all these labels, stopped ones included.
pub async fn list(docker: &Docker, labels: &[String]) -> Result<Vec<Summary>, Error> {
    let filters = HashMap::from_iter((!labels.is_empty()).then_some(("label", labels)));
    let filters = serde_json::to_string::<HashMap<_, _>>(&filters)?;
    get(
        docker,
        &format!("/containers/json?all=true&filters={}", encoded(&filters)),
    )
    .await
}

pub async fn create(docker: &Docker, name: &str, body: ContainerCreateBody) -> Result<ContainerCreateResponse, Error> {
    let options = CreateContainerOptions {
        name: Some(name.to_owned()),
        ..Default::default()
    };
    docker.create_container(Some(options), body).await
}

/// Removes a container with its anonymous volumes, even if it runs.
pub async fn discard(docker: &Docker, container: &str) -> Result<(), Error> {
    let options = RemoveContainerOptions {
        force: true,
        v: true,
        link: false,
    };
    docker.remove_container(container, Some(options)).await
}

/// Command lines of the processes in a container.
pub async fn command_lines(docker: &Docker, container: &str) -> Result<Vec<String>, Error> {
    let ps_args = "-eo pid,args".to_owned();
    let listed = docker.top_processes(container, Some(TopOptions { ps_args })).await?;
    let rows = listed.processes.unwrap_or_default().into_iter();
    Ok(rows.filter_map(|mut columns| columns.pop()).collect())
}

/// Runs a command in a container until it ends. Returns its exit code and the beginning of its output.
pub async fn exec(docker: &Docker, container: &str, command: &[String]) -> Result<(i64, String), Error> {
    let config = ExecConfig {
        cmd: Some(command.to_vec()),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        ..Default::default()
    };
    let (id, mut said) = (docker.create_exec(container, config).await?.id, String::new());
    if let StartExecResults::Attached { mut output, .. } = docker.start_exec(&id, None).await? {
        while let Some(piece) = output.try_next().await? {
            if said.len() < 16 << 10 {
                said.push_str(&piece.to_string());
            }
        }
    }
    // Its output may end before the engine has its exit code.
    loop {
        let now = docker.inspect_exec(&id).await?;
        if let Some(code) = now.exit_code.filter(|_| now.running != Some(true)) {
            return Ok((code, said));
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

pub async fn pull(docker: &Docker, image: &str) -> Result<(), Error> {
    let has_tag = image.rsplit('/').next().is_some_and(|name| name.contains([':', '@']));
    let options = CreateImageOptions {
        from_image: Some(image.to_owned()),
        // Without one, the engine would pull every tag.
        tag: (!has_tag).then(|| "latest".to_owned()),
        ..Default::default()
    };
    let pull = |login| {
        docker
            .create_image(Some(options.clone()), None, login)
            .try_for_each(|_| async { Ok(()) })
    };
    let Some(login) = super::login::for_image(image).await else {
        return pull(None).await;
    };
    match pull(Some(login)).await {
        // A login that has expired is refused even for a public image.
        Err(error) => pull(None).await.or(Err(error)),
        pulled => pulled,
    }
}

/// Runs a short command in a container of its own, and returns its standard output.
pub async fn output_of(docker: &Docker, name: &str, body: ContainerCreateBody) -> Result<String, Error> {
    let id = create(docker, name, body).await?.id;
    let running = async {
        let options = AttachContainerOptions {
            stream: true,
            stdout: true,
            ..Default::default()
        };
        let output = docker.attach_container(&id, Some(options)).await?.output;
        docker.start_container(&id, None::<StartContainerOptions>).await?;
        output.take(64).map_ok(|piece| piece.to_string()).try_collect().await
    };
    let said = tokio::time::timeout(docker.timeout(), running).await;
    discard(docker, &id).await?;
    said.unwrap_or(Err(Error::RequestTimeoutError))
}

/// The environment of the container's process. The engine adds HOSTNAME if it is not set.
pub fn environment(pairs: Vec<String>, hostname: Option<String>) -> Vec<(String, String)> {
    let mut environment: Vec<(String, String)> = pairs
        .iter()
        .filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    if let Some(hostname) = hostname.filter(|name| !name.is_empty())
        && !environment.iter().any(|(name, _)| name == "HOSTNAME")
    {
        environment.push(("HOSTNAME".to_owned(), hostname));
    }
    environment
}
