//! Which file of a folder means what.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use kbo_core::topics::{is_internal, is_topic_name};
use kbo_schemas::SchemaFile;

use super::{DESCRIPTION, Folder, LINES, SCHEMAS, mistake};
use crate::Error;
use crate::error::OrUsage;

/// Links can lead in a circle.
const MOST_ENTRIES: usize = 200_000;

/// The files that make a seed of a folder, by their paths in it. Hidden ones, and all others, are their owner's business.
pub(crate) fn own_files(folder: &Path) -> Result<Vec<String>, Error> {
    let (mut files, mut folders, mut count) = (vec![], vec![String::new()], 0);
    while let Some(within) = folders.pop() {
        let path = folder.join(&within);
        let entries = path.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for entry in entries.or_usage(|| format!("cannot read {}", path.display()))? {
            let name = entry.file_name().to_string_lossy().into_owned();
            count += 1;
            if count > MOST_ENTRIES {
                return Err(Error::usage(format!(
                    "{} has more than 200,000 files",
                    folder.display()
                )));
            } else if name.starts_with('.') {
            } else if entry.path().is_dir() {
                folders.extend((name == SCHEMAS || !within.is_empty()).then(|| format!("{within}{name}/")));
            } else if within.is_empty() {
                files.extend((name == DESCRIPTION || topic_of(&name).is_some()).then_some(name));
            } else if SchemaFile::is_name(&name) {
                files.push(format!("{within}{name}"));
            }
        }
    }
    files.sort();
    Ok(files)
}

/// The topic that a file of lines has by its name.
pub(super) fn topic_of(file: &str) -> Option<&str> {
    let (stem, extension) = file.rsplit_once('.')?;
    (extension.eq_ignore_ascii_case(LINES) && !file.contains('/')).then_some(stem)
}

/// A stranger's folder must not bring files of this machine into a seed. A project may keep its schemas elsewhere in its checkout.
pub(super) fn refuse_foreign_links(folder: &Path, files: &[String]) -> Result<(), Error> {
    let real = |path: &Path| {
        path.canonicalize()
            .or_usage(|| format!("cannot read {}", path.display()))
    };
    let own = real(folder)?;
    let home = own
        .ancestors()
        .find(|above| above.join(".git").exists())
        .unwrap_or(&own);
    for file in files.iter().map(|name| folder.join(name)) {
        if !real(&file)?.starts_with(home) {
            let why = format!("a link leads from it out of {}", home.display());
            return Err(mistake(&file, None, why)
                .hint("copy the file; kbo follows links only within a seed or its git checkout"));
        }
    }
    Ok(())
}

impl Folder {
    /// Each file of lines with its topic, and the topics that have none.
    pub(super) fn topic_files(&self) -> Result<BTreeMap<&str, Option<&str>>, Error> {
        let (described, mut topics) = (&self.description, BTreeMap::new());
        let mut files = BTreeSet::from_iter(
            self.files
                .iter()
                .map(String::as_str)
                .filter(|file| topic_of(file).is_some()),
        );
        for (name, entry) in &described.topics {
            let missing = || {
                described.mistake(
                    &format!("topics.{name}.file"),
                    format!("the folder has no such .{LINES}, or another topic has it"),
                )
            };
            let file = entry.file.as_deref().map(|file| files.take(file).ok_or_else(missing));
            topics.insert(name.as_str(), file.transpose()?);
        }
        for file in files {
            if let Some(Some(other)) = topics.insert(topic_of(file).unwrap_or_default(), Some(file)) {
                return Err(mistake(
                    &self.path.join(file),
                    None,
                    format!("its topic has its records in {other}"),
                ));
            }
        }
        for (name, file) in &topics {
            let wrong = |why| match file {
                Some(file) if !described.topics.contains_key(*name) => mistake(&self.path.join(file), None, why),
                _ => described.mistake(&format!("topics.{name}"), why),
            };
            if !is_topic_name(name) || is_internal(name) {
                let hint = format!(
                    "use up to 249 letters, digits, dots, underscores and hyphens; groups go into {DESCRIPTION}"
                );
                return Err(wrong(format!("a seed cannot have a topic {name:?}")).hint(hint));
            }
        }
        Ok(topics)
    }

    /// Refuses a file that would be ignored or misread, although its name shows what it is meant to be.
    pub(super) fn refuse_misnamed(&self, schema_files: &[SchemaFile]) -> Result<(), Error> {
        let topics = self.topic_files()?;
        let refuse = |name: &str, right: String| {
            Err(mistake(&self.path.join(name), None, "it has no effect under this name")
                .hint(format!("move it to {}", self.path.join(right).display())))
        };
        let has_schema = |topic: &str| self.schemas.of_topic(topic).iter().any(Option::is_some);
        let empty = topics.iter().filter(|(_, file)| file.is_none());
        let empty = BTreeMap::from_iter(empty.map(|(name, _)| (name.to_lowercase(), *name)));
        for entry in self.path.read_dir().into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let (stem, ending) = name.trim_end_matches(".txt").rsplit_once('.').unwrap_or_default();
            let subject_of = stem
                .strip_suffix("-value")
                .or(stem.strip_suffix("-key"))
                .filter(|_| SchemaFile::is_name(&name));
            // seed.toml may say that it is a topic of its own.
            let is_meant = topic_of(&name)
                .is_some_and(|topic| self.description.topics.contains_key(topic) || !topics.contains_key(topic));
            if subject_of.is_some_and(|topic| topics.contains_key(topic) && !has_schema(topic)) {
                return refuse(&name, format!("{SCHEMAS}/{name}"));
            } else if format!("{stem}.{ending}").eq_ignore_ascii_case(DESCRIPTION)
                && !self.files.iter().any(|file| file == DESCRIPTION)
            {
                return refuse(&name, DESCRIPTION.to_owned());
            } else if ["json", "ndjson", LINES].contains(&ending) && !is_meant {
                let unfilled = empty.get(&stem.to_lowercase()).copied();
                if let Some(topic) = unfilled.or((has_schema(stem) && !topics.contains_key(stem)).then_some(stem)) {
                    return refuse(&name, format!("{topic}.{LINES}"));
                }
            }
        }
        for file in schema_files {
            let topic = file.implied_subject().map(|subject| subject.trim_end_matches(".proto"));
            if let Some(topic) = topic.filter(|topic| topics.contains_key(topic) && !has_schema(topic)) {
                let ending = file.name.rsplit('.').next().unwrap_or_default();
                return refuse(
                    &format!("{SCHEMAS}/{}", file.name),
                    format!("{SCHEMAS}/{topic}-value.{ending}"),
                );
            }
        }
        Ok(())
    }
}
