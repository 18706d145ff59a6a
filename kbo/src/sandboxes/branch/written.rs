//! What a running branch has, and what was written to it since its seed. Both are read as a capture without a name.

use std::fmt;

use kbo_archive::topics::Chosen;
use kbo_core::topics::is_internal;
use kbo_sandbox::branch::Settled;
use kbo_schemas::{Decoder, LineWriter};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Branch, BranchInfo, failed};
use crate::Error;
use crate::error::OrUsage;
use crate::records::replay::blocking;
use crate::sandboxes::seed::{Capture, Seed};

/// Which records of a running branch are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Those of its seed too.
    All,
    /// Those that were written since it was started or reset.
    New,
}

/// A record that a client has written to a branch, as `kbo cat --decode` prints it. It has no timestamp, which would differ in each run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// The name of its topic.
    pub topic: String,
    /// The number of its partition.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
    /// A text, the JSON that it is or that its schema makes of it, or null.
    pub key: Value,
    /// The same for its value.
    pub value: Value,
    /// The fields that not every record has, such as `headers`, `value_schema_id` and `value_base64`.
    #[serde(flatten)]
    pub rest: serde_json::Map<String, Value>,
}

/// Its line of JSON.
impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

pub(super) async fn read(info: BranchInfo, mut settled: Settled, extent: Extent) -> Result<Seed, Error> {
    let mut capture = Capture::of([&info.address]);
    let seed_ends = std::mem::take(&mut settled.seed_ends);
    capture.begin_after = if extent == Extent::New {
        seed_ends
    } else {
        Default::default()
    };
    capture.branch = Some(settled);
    let place = match &info.network {
        Some(network) => format!("cannot read the branch {} on the network {network}", info.name),
        None => format!("cannot read the branch {}", info.name),
    };
    blocking(move || Seed::of_branch(&capture, info.name))
        .await
        .map_err(|error| error.of(place))
}

impl Branch {
    /// The committed records that were written since its seed, decoded, in the order of topics, partitions and offsets.
    ///
    /// # Errors
    /// Fails if the branch is lost, or cannot be reached from this machine.
    pub async fn written(&self) -> Result<Vec<Written>, Error> {
        let settled = self.host.lock().await.settle(&self.info.name).await.map_err(failed)?;
        let contents = read(self.info.clone(), settled, Extent::New).await?.contents().await?;
        blocking(move || {
            let (schemas, mut text) = (contents.schemas()?.0, vec![]);
            let mut lines = LineWriter::new(Some(Decoder::new(&schemas)));
            for topic in contents.picture.topics.keys().filter(|name| !is_internal(name)) {
                lines.begin_topic(topic, true);
                let chosen = Chosen {
                    committed_only: true,
                    ..Chosen::all_of(topic)
                };
                contents.records(&chosen, |partition, record| {
                    lines.write(&mut text, partition, record);
                    Ok(true)
                })?;
            }
            let all: Result<Vec<Written>, _> = serde_json::Deserializer::from_slice(&text).into_iter().collect();
            let mut all = all.or_usage(|| "a record is too deep or too large for JSON".to_owned())?;
            all.iter_mut().for_each(|record| drop(record.rest.remove("timestamp")));
            Ok(all)
        })
        .await
    }
}
