//! The files of a log dir itself: the checkpoints of its partitions, and the clean-shutdown marker.

use std::collections::BTreeMap;

use kbo_core::ports::node::CleanDir;
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::rules::{CLEAN_SHUTDOWN, HIGH_WATERMARKS, broker_epoch};

use super::{Findings, Text};

/// Checkpoints whose offsets cannot be beyond the end of a log, and what each offset is.
const WITHIN: [(&str, &str); 3] = [
    (HIGH_WATERMARKS, "high watermark"),
    ("recovery-point-offset-checkpoint", "recovery point"),
    ("log-start-offset-checkpoint", "log start offset"),
];
/// How far compaction has got.
const CLEANED: &str = "cleaner-offset-checkpoint";

/// A log dir in an archive.
#[derive(Debug)]
pub(super) struct LogDir {
    path: String,
    /// The state of the log dir after the node's stop, from the manifest.
    proven: Option<CleanDir>,
    /// The marker's text, if there is a marker.
    marker: Option<String>,
    checkpoints: BTreeMap<&'static str, Offsets>,
    /// The end offset of each partition: one after its last offset.
    ends: BTreeMap<(String, i32), i64>,
    passing: Option<(&'static str, Text)>,
}

impl LogDir {
    pub(super) fn new(path: &str, proven: Option<CleanDir>) -> Self {
        Self {
            path: path.to_owned(),
            proven,
            marker: None,
            checkpoints: BTreeMap::new(),
            ends: BTreeMap::new(),
            passing: None,
        }
    }

    /// Returns whether `content` should be called with this file's bytes.
    pub(super) fn begin(&mut self, file: &str) -> bool {
        let mut wanted = WITHIN.iter().map(|(name, _)| *name).chain([CLEANED, CLEAN_SHUTDOWN]);
        self.passing = wanted.find(|name| *name == file).map(|name| (name, Text::default()));
        self.passing.is_some()
    }

    pub(super) fn content(&mut self, bytes: &[u8]) {
        if let Some((_, text)) = &mut self.passing {
            text.add(bytes);
        }
    }

    pub(super) fn end(&mut self, findings: &mut Findings) {
        let Some((name, mut text)) = self.passing.take() else {
            return;
        };
        let text = text.take();
        if name == CLEAN_SHUTDOWN {
            self.marker = Some(text.unwrap_or_default());
            return;
        }
        // Kafka leaves an empty file if compaction has never run.
        let parsed = |text: String| match text.is_empty() {
            true => Ok(Offsets::default()),
            false => Offsets::parse(&text).map_err(|error| error.to_string()),
        };
        match text.map_err(str::to_owned).and_then(parsed) {
            Ok(offsets) => drop(self.checkpoints.insert(name, offsets)),
            Err(why) => findings.add(format!("{}/{name}: {why}", self.path)),
        }
    }

    /// Records the end offset of a partition.
    pub(super) fn ends(&mut self, partition: (String, i32), end: i64) {
        self.ends.insert(partition, end);
    }

    pub(super) fn high_watermark(&self, topic: &str, partition: i32) -> Option<i64> {
        self.checkpoints.get(HIGH_WATERMARKS)?.get(topic, partition)
    }

    /// Whether compaction has run on a partition.
    pub(super) fn is_cleaned(&self, topic: &str, partition: i32) -> bool {
        let cleaned = self.checkpoints.get(CLEANED);
        cleaned.is_some_and(|cleaned| cleaned.get(topic, partition).is_some())
    }

    /// Checks the checkpoints against the logs, all of which have been read, and the marker against the state after the
    /// stop.
    pub(super) fn finish(&self, is_clean: bool, findings: &mut Findings) {
        if let Some(what) = self.proven.as_ref().and_then(|proven| self.marker_finding(proven)) {
            findings.add(format!("{}/{CLEAN_SHUTDOWN}: {what}", self.path));
        }
        // After an unclean stop, Kafka's recovery repairs the rest.
        for (name, what) in WITHIN.iter().filter(|_| is_clean) {
            let Some(offsets) = self.checkpoints.get(name) else {
                continue;
            };
            for ((topic, partition), end) in &self.ends {
                if let Some(offset) = offsets.get(topic, *partition).filter(|offset| offset > end) {
                    let path = &self.path;
                    findings.add(format!(
                        "{path}/{name}: the {what} of {topic}-{partition} is {offset}, but its log ends before {end}"
                    ));
                }
            }
        }
    }

    fn marker_finding(&self, proven: &CleanDir) -> Option<String> {
        match (&self.marker, proven.marker) {
            (None, false) => None,
            (None, true) => Some("missing, although the node stopped cleanly".to_owned()),
            (Some(_), false) => {
                Some("present, although the node did not stop cleanly: Kafka would skip its recovery".to_owned())
            }
            (Some(text), true) if broker_epoch(text) == proven.broker_epoch => None,
            (Some(_), true) => Some("the broker epoch differs from the one recorded at the stop".to_owned()),
        }
    }
}
