//! The access key of this machine's role, or of this container's, which a service on a local address hands out.
//!
//! That service is never asked through a proxy.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use parking_lot::Mutex;

use super::problem::Problem;
use super::wire::Wire;

/// Time between two questions to the service. Without it, every upload would wait for one that is slow or away.
const PAUSE: Duration = Duration::from_secs(10);

/// Keeps the last key while it cannot be renewed. A renewal begins five minutes before the key expires; after that the bucket's server
/// answers `ExpiredToken`, which is waited out like any outage.
pub(super) struct Role {
    /// `None` if the user has forbidden to ask.
    service: Option<AwsCredentialProvider>,
    /// The last key, and when the service was last asked.
    known: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Role").finish_non_exhaustive()
    }
}

impl Role {
    /// The role that the library would ask for; `None` if the environment has a key or a web identity.
    pub(super) fn of(builder: &AmazonS3Builder) -> io::Result<Option<Self>> {
        let has = |key| builder.get_config_value(&key).is_some();
        if has(Key::AccessKeyId) || has(Key::SecretAccessKey) || has(Key::WebIdentityTokenFile) && has(Key::RoleArn) {
            return Ok(None);
        }
        let is_of_container = has(Key::ContainerCredentialsRelativeUri)
            || has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile);
        // These two are variables of Amazon's own tools, which the library does not know.
        let is_disabled =
            std::env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
        let endpoint = std::env::var("AWS_EC2_METADATA_SERVICE_ENDPOINT").ok();
        let mut asking = builder.clone().with_http_connector(Wire::local()?);
        if let Some(endpoint) = endpoint.filter(|endpoint| !endpoint.is_empty() && !has(Key::MetadataEndpoint)) {
            asking = asking.with_metadata_endpoint(endpoint.trim_end_matches('/'));
        }
        let asking = asking.build().map_err(|error| Problem::of(&error))?;
        Ok(Some(Self {
            service: (is_of_container || !is_disabled).then(|| Arc::clone(asking.credentials())),
            known: Mutex::default(),
        }))
    }

    /// The last key, and whether it is this caller's turn to ask for a newer one.
    fn last(&self) -> Option<(Arc<AwsCredential>, bool)> {
        let mut known = self.known.lock();
        let (key, asked) = known.as_mut()?;
        let is_due = asked.elapsed() > PAUSE;
        if is_due {
            *asked = Instant::now();
        }
        Some((Arc::clone(key), is_due))
    }
}

#[async_trait]
impl CredentialProvider for Role {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let Some(service) = &self.service else {
            return Err(
                Problem::Keyless("AWS_EC2_METADATA_DISABLED forbids the role of this machine".to_owned()).into(),
            );
        };
        let last = match self.last() {
            Some((key, false)) => return Ok(key),
            last => last.map(|(key, _)| key),
        };
        let key = match (service.get_credential().await, last) {
            (Ok(key), _) => key,
            (Err(error), Some(key)) => {
                tracing::info!(
                    "the key of this machine's role was not renewed: {}",
                    Problem::of(&error)
                );
                key
            }
            (Err(error), None) => return Err(without_key(Problem::of(&error)).into()),
        };
        *self.known.lock() = Some((Arc::clone(&key), Instant::now()));
        Ok(key)
    }
}

/// What it means that the service has never given a key. Its 404 must not pass for a missing object.
fn without_key(problem: Problem) -> Problem {
    match problem {
        Problem::Refused { status, .. } if problem.passes(0) => Problem::Lost {
            server: "the service for this machine's role".to_owned(),
            why: format!("HTTP {status}"),
        },
        Problem::Refused { status, .. } => Problem::Keyless(format!("this machine has no role: HTTP {status}")),
        other => Problem::Keyless(format!("this machine has no role: {other}")),
    }
}
