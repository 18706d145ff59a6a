//! `kbo show` of a seed, and of a running branch. The packages put the latter into the report of a failed test.

use kbo::backups::Contents;
use kbo::cli::backups::Chosen;
use kbo::cli::branch::{Extent, Running};
use kbo::cli::schemas::{Decoder, LineWriter};
use kbo::cli::text::{clip, counted, human, one_line};
use kbo::cli::types::is_internal;
use kbo::seed::Seed;
use serde_json::json;
use serde_json::value::RawValue;

use super::show::fields;
use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::Global;
use crate::{output, terminal};

/// So many records of a branch are shown, with so many characters of each.
const RECORDS: usize = 20;
const WIDTH: usize = 1000;

pub(super) async fn seed(seed: &Seed, global: &Global) -> Ended {
    let contents = seed.contents().await?;
    let (schemas, contents) = terminal::blocking(move || (contents.schemas(), contents)).await?;
    let (manifest, picture, schemas) = (contents.backup.manifest(), &contents.picture, schemas?.0.len());
    let topics = Vec::from_iter(picture.topics.iter().filter(|(name, _)| !is_internal(name)));
    let replicas = || topics.iter().flat_map(|(_, topic)| topic.replicas());
    let records: u64 = replicas().map(|replica| replica.records).sum();
    if global.json {
        let counts =
            json!({ "topics": topics.len(), "records": records, "groups": picture.groups.len(), "schemas": schemas });
        return Ok(Answer::new(Outcome::Done, manifest)
            .with("counts", &counts)
            .about(Some(&contents.id)));
    }
    if manifest.is_of_folder() {
        fields("seed", [format!("{seed}, made of text")]);
    } else {
        let kind = if manifest.is_capture() {
            "a capture".to_owned()
        } else {
            format!("backup {} of {}", manifest.id, manifest.cluster)
        };
        fields("seed", [format!("{seed}, {kind}")]);
        fields(
            "created",
            [format!("{:.0}, by kbo {}", manifest.created, manifest.kbo_version)],
        );
    }
    let size = human(replicas().map(|replica| replica.bytes).sum());
    fields(
        "records",
        [format!("{records} in {}, {size}", counted(topics.len(), "topic"))],
    );
    fields("groups", [picture.groups.len()]);
    fields("schemas", [schemas]);
    let settings = manifest.source.iter().flat_map(|source| &source.settings);
    fields(
        "broker",
        settings.map(|(key, value)| one_line(&format!("{key}={value}")).into_owned()),
    );
    Ok(Answer::silent(Outcome::Done))
}

pub(super) async fn branch(branch: &Running, global: &Global) -> Ended {
    // The log matters most if the Kafka has ended.
    let (info, log) = (&branch.info, branch.log().await?);
    let read = async {
        let seed = branch.read(Extent::New).await?;
        let contents = seed.contents().await?;
        let (first, count) = terminal::blocking(move || first_records(&contents)).await??;
        Ok::<_, Error>((first, Some(count), seed.warnings().to_vec()))
    };
    let (first, count, warnings) = read.await.unwrap_or_else(|error| (vec![], None, vec![error.message]));
    output::warnings(&warnings);
    if global.json {
        let first = first.into_iter().filter_map(|line| RawValue::from_string(line).ok());
        let answer = Answer::new(Outcome::Done, info)
            .with("written", &count)
            .with("log", &log);
        return Ok(answer
            .with_exact("records", first.collect())
            .about(Some(&info.backup))
            .warnings(warnings));
    }
    let seed = info.seed.clone().unwrap_or_else(|| info.backup.to_string());
    fields(
        "branch",
        [format!("{} of {}, at {}", info.name, one_line(&seed), info.address)],
    );
    fields("failed", &info.test);
    let more = if count > Some(first.len() as u64) {
        format!("; `kbo cat {} --new --decode` prints all", info.name)
    } else {
        String::new()
    };
    fields(
        "written",
        count.map(|count| format!("{} since the seed{more}", counted(count, "committed record"))),
    );
    first.iter().for_each(|line| output::line(&clip(line, WIDTH)));
    fields(
        "broker",
        [if log.is_empty() {
            "has logged no warning"
        } else {
            "has logged these warnings"
        }],
    );
    log.iter().for_each(|line| output::line(&one_line(line)));
    Ok(Answer::silent(Outcome::Done))
}

/// The first lines, and the number of all records. A busy topic does not hide the others.
fn first_records(contents: &Contents) -> Result<(Vec<String>, u64), Error> {
    let (schemas, mut first, mut count) = (contents.schemas()?.0, vec![], 0);
    let mut lines = LineWriter::new(Some(Decoder::new(&schemas)));
    for topic in contents.picture.topics.keys().filter(|name| !is_internal(name)) {
        let (chosen, mut rank) = (
            Chosen {
                committed_only: true,
                ..Chosen::all_of(topic)
            },
            0,
        );
        lines.begin_topic(topic, true);
        contents.records(&chosen, |partition, record| {
            if rank < RECORDS {
                let mut line = vec![];
                lines.write(&mut line, partition, record);
                first.push((rank, count, String::from_utf8_lossy(&line).into_owned()));
            }
            (rank, count) = (rank + 1, count + 1);
            Ok(true)
        })?;
        first.sort();
        first.truncate(RECORDS);
    }
    first.sort_by_key(|(_, position, _)| *position);
    Ok((first.into_iter().map(|(.., line)| line).collect(), count))
}
