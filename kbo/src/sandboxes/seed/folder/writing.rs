//! Writes what a consumer with `read_committed` sees of a backup as a folder. The text follows from that content alone.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use kbo_archive::topics::{Chosen, Watch, cat};
use kbo_core::text::{counted, some_of};
use kbo_core::topics::{ClusterContents, Committed, Topic, is_internal};
use kbo_disk::error::At;
use kbo_kafka::files::records::Record;
use kbo_kafka::remote::Settings;
use kbo_kafka::settings::portable;
use kbo_schemas::{Decoder, LineWriter, Schemas, file_names};
use serde::Serialize;
use toml_edit::{Key, Value};

use super::description::FORMAT;
use super::staging::Staging;
use super::{DESCRIPTION, LINES, SCHEMAS, on_a_deep_stack};
use crate::catalog::{Contents, replica_warnings};
use crate::error::OrUsage;
use crate::records::replay::blocking;
use crate::{Cancel, Error};

/// A folder that is written.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Unpacked {
    /// The names of its topics.
    pub topics: Vec<String>,
    /// The groups that have offsets in those.
    pub groups: Vec<String>,
    /// The number of its schemas.
    pub schemas: usize,
    /// The number of its records.
    pub records: u64,
    /// Those of which the key or the value is in base64.
    pub undecoded: u64,
    /// The size of its files.
    pub bytes: u64,
    /// What it lacks of its source.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl Contents {
    /// Writes it as a folder. With `force`, that takes the place of a seed which is there.
    ///
    /// # Errors
    /// Fails if the folder has anything else, or if the backup is damaged. The folder stays as it was then.
    #[doc(hidden)]
    pub async fn unpack(self, folder: &Path, force: bool, cancel: &Cancel) -> Result<Unpacked, Error> {
        let (folder, cancel) = (folder.to_owned(), cancel.clone());
        // A capture has made its choice already.
        let left_out = if self.backup.manifest().is_capture() {
            vec![]
        } else {
            self.topics_to_replay(&[]).await?.1
        };
        blocking(move || self.write_folder(&folder, force, &left_out, &cancel)).await
    }

    /// This blocks.
    pub(in crate::sandboxes::seed) fn write_folder(
        mut self,
        folder: &Path,
        force: bool,
        left_out: &[String],
        cancel: &Cancel,
    ) -> Result<Unpacked, Error> {
        on_a_deep_stack(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            let mut staging = Staging::begin(folder, force)?;
            self.end_transactions(&watch)?;
            let (schemas, warning) = self.schemas()?;
            self.picture
                .topics
                .retain(|name, _| !is_internal(name) && !left_out.contains(name));
            let mut unpacked = Unpacked {
                topics: self.picture.topics.keys().cloned().collect(),
                schemas: schemas.len(),
                warnings: replica_warnings(&self.picture, &|_| true)
                    .into_iter()
                    .chain(warning)
                    .collect(),
                ..Unpacked::default()
            };
            if !left_out.is_empty() {
                unpacked.warnings.push(format!(
                    "these topics are a vendor's own or have the configurations of Kafka Connect, and are left out: {}",
                    some_of(left_out)
                ));
            }
            let files = self.write_records(&schemas, &mut staging, &mut unpacked, &watch)?;
            let text = self.describe(&files, &mut unpacked);
            write_rest(text, schemas, &self.picture, &mut staging)
                .or_usage(|| format!("cannot write into {}", folder.display()))?;
            Ok(Unpacked {
                bytes: staging.finish()?,
                ..unpacked
            })
        })
    }

    /// Returns the file of each topic that has records.
    fn write_records(
        &self,
        schemas: &Schemas,
        staging: &mut Staging,
        unpacked: &mut Unpacked,
        watch: &Watch<'_>,
    ) -> Result<BTreeMap<&str, String>, Error> {
        let wanted = Vec::from_iter(
            self.picture
                .topics
                .keys()
                .map(|name| (name.as_str(), format!(".{LINES}"))),
        );
        let (mut lines, mut line, mut files) =
            (LineWriter::new(Some(Decoder::exact(schemas))), vec![], BTreeMap::new());
        for (name, file) in self.picture.topics.keys().zip(file_names(&wanted)) {
            let (mut output, path) = (None, Path::new(&file));
            lines.begin_topic(name, false);
            let chosen = Chosen {
                committed_only: true,
                by_number: true,
                ..Chosen::all_of(name)
            };
            let mut take = |partition, record: &Record<'_>| {
                let output = match &mut output {
                    Some(output) => output,
                    None => output.insert(BufWriter::with_capacity(
                        1 << 18,
                        staging.create(&file).at("create", path)?,
                    )),
                };
                line.clear();
                lines.write(&mut line, partition, record);
                line.push(b'\n');
                unpacked.records += 1;
                output.write_all(&line).at("write", path).map(|()| true)
            };
            cat(&*self.backup, &self.picture, &chosen, watch, &mut take)?;
            if let Some(mut output) = output {
                output.flush().at("write", path)?;
                files.insert(name.as_str(), file);
            }
        }
        unpacked.undecoded = lines.undecoded;
        if let Some(why) = lines.decoder.and_then(|decoder| decoder.first_failure) {
            unpacked.warnings.push(format!(
                "{} in base64, first because {why}",
                counted(lines.undecoded, "record stays|records stay")
            ));
        }
        Ok(files)
    }

    /// All of seed.toml but the schemas.
    fn describe(&self, files: &BTreeMap<&str, String>, unpacked: &mut Unpacked) -> String {
        let (manifest, mut left_out) = (self.backup.manifest(), BTreeSet::new());
        let mut text = format!("format = {FORMAT}\n");
        if !manifest.is_made_up() {
            text += "captured = true\n";
        }
        let mut broker = manifest.source.clone().unwrap_or_default().settings;
        portable::of_broker(&mut broker);
        if !manifest.is_capture() {
            let saving = format!("`kbo branch {} --save FOLDER/ -- true` keeps them", self.argument);
            unpacked.warnings.push(format!(
                "the folder lacks the settings of the brokers, so its branches have Kafka's defaults; {saving}"
            ));
        }
        text += &settings_table("broker", &broker);
        for (name, topic) in &self.picture.topics {
            let (key, mut settings) = (Key::new(name), topic.config.clone());
            text += &format!("\n[topics.{key}]\npartitions = {}\n", topic.partitions.len());
            if topic.replication() > 1 || manifest.means_single_replicas() {
                text += &format!("replicas = {}\n", topic.replication().clamp(1, u8::MAX.into()));
            }
            if let Some(file) = files
                .get(name.as_str())
                .filter(|file| super::topic_of(file) != Some(name))
            {
                text += &format!("file = {}\n", Value::from(file));
            }
            let (starts, ends) = edges(topic);
            if ends.iter().any(|end| *end > 0) {
                text += &format!("start_offsets = {starts:?}\nend_offsets = {ends:?}\n");
            }
            left_out.extend(portable::of_topic(&mut settings));
            text += &settings_table(&format!("topics.{key}.settings"), &settings);
        }
        if !left_out.is_empty() {
            let keys = some_of(&Vec::from_iter(left_out));
            unpacked.warnings.push(format!(
                "a branch cannot have these settings of topics, which are left out: {keys}"
            ));
        }
        for (group, offsets) in &self.picture.groups {
            let of_topics = offsets.chunk_by(|one, next| one.topic == next.topic);
            let lines = String::from_iter(
                of_topics.filter_map(|offsets| commits_line(offsets, self.picture.topics.get(&offsets[0].topic)?)),
            );
            if !lines.is_empty() {
                text += &format!("\n[groups.{}]\n{lines}", Key::new(group));
                unpacked.groups.push(group.clone());
            }
        }
        text
    }
}

/// The starts and the ends of its partitions.
fn edges(topic: &Topic) -> (Vec<i64>, Vec<i64>) {
    let held = topic.partitions.values().map(|partition| partition.held.as_ref());
    held.map(|held| held.map_or((0, 0), |held| (held.replica.start, held.replica.end)))
        .unzip()
}

fn settings_table(name: &str, settings: &Settings) -> String {
    let line = |(key, value): (&String, &String)| {
        let is_bare =
            value.parse().is_ok_and(|number: i64| number.to_string() == *value) || value.parse::<bool>().is_ok();
        let value = if is_bare {
            value.clone()
        } else {
            Value::from(value).to_string()
        };
        format!("{} = {value}\n", Key::new(key))
    };
    let lines = String::from_iter(settings.iter().map(line));
    if lines.is_empty() {
        lines
    } else {
        format!("\n[{name}]\n{lines}")
    }
}

/// A group's offsets in a topic, in the shortest form that has all of them.
fn commits_line(offsets: &[Committed], topic: &Topic) -> Option<String> {
    let (_, ends) = edges(topic);
    let offsets = Vec::from_iter(
        offsets
            .iter()
            .filter(|one| one.offset >= 0 && topic.partitions.contains_key(&one.partition)),
    );
    let key = Key::new(&offsets.first()?.topic);
    if offsets.len() == ends.len()
        && offsets
            .iter()
            .zip(ends)
            .all(|(one, end)| one.offset <= end && one.metadata.is_empty())
    {
        return Some(format!(
            "{key} = {:?}\n",
            Vec::from_iter(offsets.iter().map(|one| one.offset))
        ));
    }
    let line = |one: &&Committed| {
        let metadata = if one.metadata.is_empty() {
            String::new()
        } else {
            format!(", metadata = {}", Value::from(&one.metadata))
        };
        format!("{key}.{} = {{ offset = {}{metadata} }}\n", one.partition, one.offset)
    };
    Some(offsets.iter().map(line).collect())
}

/// Writes the schemas, and seed.toml with what is still to be said of them.
fn write_rest(
    mut text: String,
    mut schemas: Schemas,
    picture: &ClusterContents,
    staging: &mut Staging,
) -> io::Result<()> {
    // The files have all that the topic has, and a person may change them.
    let own_topic = picture
        .topics
        .get(kbo_schemas::TOPIC)
        .and_then(|topic| topic.replicas().next());
    schemas.topic_offset = own_topic.map_or(0, |replica| replica.end);
    let (files, registry) = schemas.to_files();
    for file in files {
        staging
            .create(&format!("{SCHEMAS}/{}", file.name))?
            .write_all(file.text.as_bytes())?;
        let entry = toml_edit::ser::to_string(&file.entry).map_err(io::Error::other)?;
        text += &format!("\n[schemas.{}]\n{entry}", Key::new(file.name));
    }
    let registry = toml_edit::ser::to_string(&registry).map_err(io::Error::other)?;
    if !registry.is_empty() {
        text += &format!("\n[registry]\n{registry}");
    }
    staging.create(DESCRIPTION)?.write_all(text.as_bytes())
}
