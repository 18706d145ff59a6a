//! The credentials of `docker login` and `podman login`. An engine keeps none, so each pull has to bring them.

use std::time::Duration;

use bollard::auth::DockerCredentials;
use docker_credential::{DockerCredential, get_credential, get_podman_credential};

/// Time for a credential helper, which may wait for a keyring.
const HELPER: Duration = Duration::from_secs(30);
const HUB: &str = "docker.io";

/// Those for the registry of an image; `None` if this user has not logged in there.
pub(super) async fn for_image(image: &str) -> Option<DockerCredentials> {
    let registry = registry(image).to_owned();
    let address = if registry == HUB {
        "https://index.docker.io/v1/".to_owned()
    } else {
        registry.clone()
    };
    let mut login = DockerCredentials {
        serveraddress: Some(address.clone()),
        ..DockerCredentials::default()
    };
    let finding = tokio::task::spawn_blocking(move || {
        get_credential(&address)
            .or_else(|_| get_podman_credential(&registry))
            .ok()
    });
    match tokio::time::timeout(HELPER, finding).await.ok()?.ok()?? {
        DockerCredential::IdentityToken(token) => login.identitytoken = Some(token),
        DockerCredential::UsernamePassword(user, password) => {
            (login.username, login.password) = (Some(user), Some(password))
        }
    }
    Some(login)
}

fn registry(image: &str) -> &str {
    match image.split_once('/') {
        Some(("index.docker.io", _)) | None => HUB,
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        Some(_) => HUB,
    }
}

#[test]
fn a_first_part_is_a_registry_only_if_it_is_a_host() {
    let images = [
        "kafka:4.1",
        "apache/kafka",
        "docker.io/apache/kafka",
        "localhost/kafka",
        "registry:5000/a/kafka",
    ];
    assert_eq!(images.map(registry), [HUB, HUB, HUB, "localhost", "registry:5000"]);
}
