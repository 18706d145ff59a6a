//! What a stranger's file may choose. The container of branches takes no path or mount from any backup, and leaves out the settings that
//! name plugins. That leaves the image, and the cluster id, which start scripts put into commands.

use kbo_archive::topics::Opened;
use kbo_core::manifest::NodeRecord;

use super::Seed;
use crate::sandboxes::drill::preflight::image;
use crate::{Error, Outcome};

/// The image that serves captures and empty branches, unless another is named.
pub(crate) const DEFAULT_IMAGE: &str = "docker.io/apache/kafka:4.4.0";

const KNOWN: [&str; 7] = [
    "docker.io/apache/kafka",
    "docker.io/bitnami/kafka",
    "docker.io/bitnamilegacy/kafka",
    "docker.io/confluentinc/confluent-local",
    "docker.io/confluentinc/cp-kafka",
    "docker.io/confluentinc/cp-server",
    "quay.io/strimzi/kafka",
];

impl Seed {
    /// The image for a branch, if the file is fit for one.
    pub(crate) fn vetted_image(&self, broker: &NodeRecord, other: Option<&str>) -> Result<String, Error> {
        if let Some(id) = self
            .backup
            .manifest()
            .cluster_id
            .as_ref()
            .filter(|id| !is_made_of(id.as_str(), "-_.=+/"))
        {
            let error = Error::new(
                Outcome::Refused,
                format!(
                    "{self} has the cluster id {:?}, which a start script could take for code",
                    id.as_str()
                ),
            );
            return Err(error.hint("if you trust the file, `kbo import` it, and use its backup"));
        }
        if other.is_some() || self.is_capture() {
            return Ok(other.unwrap_or(DEFAULT_IMAGE).to_owned());
        }
        let named = image(broker, None)?;
        full_name(&named).ok_or_else(|| {
            Error::new(
                Outcome::Refused,
                format!("{self} names the image {named:?}, which is none of the known images of Kafka"),
            )
            .hint("name an image that you trust with --image, such as apache/kafka of the same version")
        })
    }
}

/// A known image with its registry, so that no engine looks for it in another.
fn full_name(image: &str) -> Option<String> {
    let is_known = |name: &String| {
        let (repository, version) = name.split_at(name.find([':', '@']).unwrap_or(name.len()));
        KNOWN.contains(&repository) && is_made_of(version, ":@._-")
    };
    [image.to_owned(), format!("docker.io/{image}")]
        .into_iter()
        .find(is_known)
}

fn is_made_of(text: &str, signs: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

#[test]
fn an_image_is_known_only_by_its_whole_name() {
    assert_eq!(full_name("apache/kafka").as_deref(), Some("docker.io/apache/kafka"));
    assert!(full_name("quay.io/strimzi/kafka:0.45.0-kafka-3.9.0@sha256:ab").is_some());
    for other in [
        "example.org/apache/kafka",
        "apache/kafka-x",
        "apache/kafka:5000/x",
        "apache/kafka/x",
        "strimzi/kafka",
        "kafka",
        "sha256:ab",
    ] {
        assert_eq!(full_name(other), None, "{other}");
    }
}
