//! A backup as a container image, for people and jobs without kbo.

use std::collections::BTreeMap;

use kbo_core::ids::BackupId;
use kbo_core::restore::served::Served;
use kbo_sandbox::branch::{ImageRequest, Network, Purpose};
use serde::Serialize;

use super::{Origin, check_settings, failed};
use crate::sandboxes::drill::{DrillEvent, Watcher};
use crate::{Cluster, Error};

/// How to make an image.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Imaging {
    /// The name of the new image, such as `shop-kafka:4.1.1`. An image that kbo has made earlier loses it, and any other is a refusal.
    pub tag: String,
    /// The image to build on, instead of the one that the backup's brokers had.
    pub image: Option<String>,
    /// Whether its Kafka deletes and compacts records as their topics say. By default nothing expires.
    pub let_expire: bool,
    /// Settings of the broker, such as `auto.create.topics.enable`. They win over those of the source.
    pub settings: BTreeMap<String, String>,
    /// Whether the configuration topic of Kafka Connect keeps its records. They have passwords, and a worker would run the connectors.
    pub connect_configs: bool,
}

impl Imaging {
    /// An image with this name.
    pub fn new(tag: impl Into<String>) -> Self {
        Self {
            tag: tag.into(),
            image: None,
            let_expire: false,
            settings: BTreeMap::new(),
            connect_configs: false,
        }
    }
}

/// An image on this machine's engine.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Image {
    /// Its backup.
    pub id: BackupId,
    /// Its name.
    pub tag: String,
    /// The image on which it is built.
    pub base: String,
    /// What a container of it was seen to serve.
    pub served: Served,
    /// What was told as [`DrillEvent::Warning`].
    pub warnings: Vec<String>,
}

impl Cluster {
    /// Adds the data of a [branch](Self::branch) to the brokers' image as a layer. Whoever gets the image can read all records.
    ///
    /// # Errors
    /// As for [`Self::branch`]. It also fails if a container of the image does not serve the backup, and then leaves no image.
    pub async fn image(
        &self,
        backup: &str,
        how: &Imaging,
        watch: impl Fn(DrillEvent<'_>) + Sync,
    ) -> Result<Image, Error> {
        Origin::Backup(self, backup).image(how, &watch).await
    }
}

impl Origin<'_> {
    pub(crate) async fn image(self, how: &Imaging, watch: Watcher<'_>) -> Result<Image, Error> {
        let tag = &how.tag;
        if !is_tag(tag) {
            return Err(Error::usage(format!("{tag:?} is no name for an image"))
                .hint("use lower case, such as shop-kafka or shop-kafka:4.1.1"));
        }
        check_settings(&how.settings)?;
        let site = self.site().await?;
        let hosts = &site.hosts;
        hosts.check_tag(tag).await.map_err(failed)?;
        let purpose = Purpose {
            is_image: true,
            has_connect_configs: how.connect_configs,
        };
        let claim = self
            .claim(&site, how.image.as_deref(), (&Network::Closed, purpose), watch)
            .await?;
        // It may be the name of the image that was pulled just now.
        hosts.check_tag(tag).await.map_err(failed)?;
        watch(DrillEvent::Step {
            title: "making the image and starting it once",
            bytes: 0,
        });
        let wanted = ImageRequest {
            base: &claim.image,
            tag,
            lets_expire: how.let_expire,
            settings: &how.settings,
            patience: site.patience,
        };
        let made = hosts.image(claim.host, &wanted, &site.cancel).await;
        let (served, mut warnings) = made.map_err(failed)?;
        warnings.extend(claim.warnings);
        if !claim.is_made_up {
            warnings.push("the image holds real records: whoever gets it can read them".to_owned());
        }
        warnings.iter().for_each(|text| watch(DrillEvent::Warning(text)));
        Ok(Image {
            id: claim.id,
            tag: tag.clone(),
            base: claim.image,
            served,
            warnings,
        })
    }
}

/// Finds the usual mistakes before anything is unpacked. The engine has the last word.
fn is_tag(text: &str) -> bool {
    let name = text
        .rsplit('/')
        .next()
        .and_then(|last| last.split(':').next())
        .unwrap_or_default();
    text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:".contains(c))
        && !name.is_empty()
        && !name.contains(|c: char| c.is_ascii_uppercase())
        && !text.ends_with(':')
}
