//! Decides what "all topics" of a backup are.

use std::collections::BTreeSet;
use std::sync::Arc;

use kbo_archive::topics::{Chosen, Watch, cat};
use kbo_core::topics::{is_internal, is_of_a_vendor};
use kbo_kafka::files::records::Record;
use kbo_sandbox::branch::is_record_of_connect;

use super::blocking;
use super::settings::has_policy;
use crate::Error;
use crate::catalog::Contents;
use crate::sandboxes::seed::matching;

/// Records at the beginning of a topic that show whether it is Connect's.
const SAMPLE: usize = 100;

impl Contents {
    /// The topics that are not `excluded`, and apart from them those of a vendor and those with the configurations of Kafka Connect.
    ///
    /// # Errors
    /// Fails if a pattern is no regular expression, or if the backup is damaged.
    #[doc(hidden)]
    pub async fn topics_to_replay(&self, excluded: &[String]) -> Result<(BTreeSet<String>, Vec<String>), Error> {
        let all = BTreeSet::from_iter(self.picture.topics.keys().filter(|name| !is_internal(name)).cloned());
        let mut topics = all.clone();
        for pattern in excluded {
            topics = &topics - &matching("--exclude", pattern, &all)?;
        }
        let (backup, picture) = (Arc::clone(&self.backup), self.picture.clone());
        blocking(move || {
            let mut left_out = vec![];
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| false,
            };
            for (name, topic) in picture.topics.iter().filter(|(name, _)| topics.contains(*name)) {
                let (mut is_connects, mut seen) = (false, 0);
                if topic.partitions.len() == 1 && has_policy(&topic.config, "compact") {
                    let chosen = Chosen::all_of(name);
                    cat(&*backup, &picture, &chosen, &watch, &mut |_, record: &Record<'_>| {
                        (is_connects, seen) = (is_connects || is_record_of_connect(record), seen + 1);
                        Ok(seen < SAMPLE)
                    })?;
                }
                if is_connects || is_of_a_vendor(name) {
                    left_out.push(name.clone());
                }
            }
            topics.retain(|name| !left_out.contains(name));
            Ok((topics, left_out))
        })
        .await
    }
}
