//! `kbo cat`

use std::collections::BTreeSet;
use std::io::{self, Write};

use jiff::Timestamp;
use kbo::backups::Contents;
use kbo::cli::backups::{Chosen, ReadError, Record, replica_warnings};
use kbo::cli::schemas::{Cells, CsvWriter, Decoder, LineWriter, Rendered, Side};
use kbo::cli::text::counted;
use kbo::cli::types::is_internal;
use kbo::types::Topic;
use serde_json::value::RawValue;

use super::source::Reading;
use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{CatArgs, Format, Isolation, Time};
use crate::{output, terminal};

/// Bytes of records that fit into the document of `--json`.
const MOST: usize = 64 << 20;

pub(super) async fn run(context: &Reading<'_>, args: &CatArgs) -> Ended {
    if args.raw_cells && args.format != Format::Csv {
        return Err(Error::new(Outcome::Usage, "--raw-cells only applies to CSV").hint("add --format csv"));
    }
    let seen = context.contents("cat").await?;
    let (id, names) = (seen.id.clone(), topics(&seen, args)?);
    let has_partition = |number: &i32| {
        names
            .iter()
            .any(|name| seen.picture.topics[name].partitions.contains_key(number))
    };
    if let Some(partition) = args.partition.filter(|number| !has_partition(number)) {
        let lacking = args
            .topic
            .as_ref()
            .map_or("no topic has a".to_owned(), |topic| format!("topic {topic} has no"));
        let text = format!("{lacking} partition {partition} in backup {}", context.name(&id));
        return Err(Error::new(Outcome::Usage, text));
    }
    let mut chosen = chosen(args);
    let mut warnings = replica_warnings(&seen.picture, &|name| names.contains(name));
    for name in names.iter().filter(|_| chosen.committed_only) {
        let warning = unseen(&seen.picture.topics[name], args);
        warnings.extend(warning.map(|text| {
            if args.topic.is_some() {
                text
            } else {
                format!("{name}: {text}")
            }
        }));
    }
    output::warnings(&warnings);
    let (mut printer, decodes) = (Printer::new(context.global.json, args), args.decode);
    let reading = terminal::blocking(move || {
        let (schemas, warning) = decodes.then(|| seen.schemas()).transpose()?.unzip();
        let mut lines = LineWriter::new(schemas.as_ref().map(Decoder::new));
        let read = names.into_iter().try_for_each(|name| {
            if printer.left == 0 {
                return Ok(());
            }
            lines.begin_topic(&name, printer.topic.is_some());
            printer.topic.iter_mut().for_each(|topic| topic.clone_from(&name));
            chosen.topic = name;
            seen.records(&chosen, |partition, record| printer.take(&mut lines, partition, record))
        });
        // What was read before an error is worth having.
        read.and(printer.finish())?;
        let has_schemas = schemas.as_ref().is_some_and(|schemas| !schemas.is_empty());
        let warnings = Vec::from_iter(warning.flatten().into_iter().chain(undecoded(&lines, has_schemas)));
        Ok::<_, ReadError>((printer, lines.undecoded, warnings))
    });
    let (printer, undecoded, later) = reading.await??;
    output::warnings(&later);
    warnings.extend(later);
    if printer.size > MOST {
        let text = format!(
            "the records take more than {} MiB, too much for one document",
            MOST >> 20
        );
        return Err(Error::new(Outcome::Usage, text)
            .hint("leave out --json: --format json prints one record a line, however many"));
    }
    let mut verdict = counted(printer.count, "record");
    let mut answer = Answer::new(Outcome::Done, &serde_json::json!({ "topic": args.topic }));
    if decodes {
        verdict += &format!(", {undecoded} not decoded");
        answer = answer
            .with("undecoded", &undecoded)
            .with_exact("records", printer.collected);
    } else {
        answer = answer.with("records", &printer.collected);
    }
    let answer = answer.about(Some(&id)).warnings(warnings);
    Ok(match context.global.quiet {
        true => answer,
        false => answer.verdict(verdict).aside(),
    })
}

/// The topic that is named, or else all but Kafka's own.
fn topics(seen: &Contents, args: &CatArgs) -> Result<BTreeSet<String>, Error> {
    match &args.topic {
        Some(name) => seen.topic(name).map(|_| [name.clone()].into()),
        None => Ok(seen
            .picture
            .topics
            .keys()
            .filter(|name| !is_internal(name))
            .cloned()
            .collect()),
    }
}

/// A warning if records that name a schema have stayed in base64.
fn undecoded(lines: &LineWriter<'_>, has_schemas: bool) -> Option<String> {
    let why = lines.decoder.as_ref()?.first_failure.as_ref()?;
    let records = counted(lines.undecoded, "record stays|records stay");
    Some(if has_schemas {
        format!("{records} in base64, first because {why}")
    } else {
        format!("{records} in base64, because there are no schemas; `kbo capture --schema-registry URL` copies them")
    })
}

fn chosen(args: &CatArgs) -> Chosen {
    let milliseconds = |time: Timestamp| time.as_millisecond();
    let times = match Time::range(args.since, args.until) {
        (None, None) => None,
        (since, until) => Some(since.map_or(i64::MIN, milliseconds)..until.map_or(i64::MAX, milliseconds)),
    };
    Chosen {
        topic: String::new(),
        partition: args.partition,
        offsets: args.offset.clone().unwrap_or(0..i64::MAX),
        times,
        key: args.key.clone().map(String::into_bytes),
        committed_only: args.isolation == Isolation::ReadCommitted,
        by_number: false,
    }
}

/// What a consumer does not see because a transaction was still open.
fn unseen(topic: &Topic, args: &CatArgs) -> Option<String> {
    let replicas = topic.replicas();
    let mut hidden = replicas.filter(|replica| {
        args.partition.is_none_or(|wanted| wanted == replica.partition) && replica.last_stable() < replica.end
    });
    let first = hidden.next()?;
    let (partition, offset) = (first.partition, first.last_stable());
    let others = match hidden.count() {
        0 => String::new(),
        others => format!(", and in {}", counted(others, "other partition")),
    };
    Some(format!(
        "a transaction was open: records from offset {offset} of partition {partition} on are left out{others}; --isolation read_uncommitted shows them"
    ))
}

/// Prints records, or collects them for `--json`.
struct Printer {
    format: Format,
    csv: CsvWriter,
    /// That of the records which are passing, if each is to name it.
    topic: Option<String>,
    is_collecting: bool,
    out: output::Bulk,
    /// The record that is being printed.
    line: Vec<u8>,
    collected: Vec<Box<RawValue>>,
    /// Bytes collected.
    size: usize,
    count: u64,
    /// Number of records that are still wanted.
    left: u64,
}

impl Printer {
    fn new(is_collecting: bool, args: &CatArgs) -> Self {
        Self {
            format: args.format,
            csv: CsvWriter::new(if args.raw_cells { Cells::Raw } else { Cells::Guarded }),
            topic: args.topic.is_none().then(String::new),
            is_collecting,
            out: output::Bulk::new(),
            line: vec![],
            collected: vec![],
            size: 0,
            count: 0,
            left: args.max.unwrap_or(u64::MAX),
        }
    }

    /// Takes a record. Returns whether more are wanted.
    fn take(&mut self, lines: &mut LineWriter<'_>, partition: i32, record: &Record<'_>) -> Result<bool, ReadError> {
        self.line.clear();
        if self.is_collecting {
            self.size += in_memory(record);
            if self.size <= MOST {
                lines.write(&mut self.line, partition, record);
                let row = serde_json::from_slice(&self.line);
                self.collected.push(row.map_err(|error| unwritten(error.into()))?);
                // A schema can make a line much longer than its record.
                self.size += self.line.len().saturating_sub(in_memory(record));
            }
        } else {
            match self.print(lines, partition, record) {
                // The reader has closed the pipe, as `head` does.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.left = 1,
                written => written.map_err(unwritten)?,
            }
        }
        self.count += 1;
        self.left = if self.size <= MOST { self.left - 1 } else { 0 };
        Ok(self.left > 0)
    }

    fn print(&mut self, lines: &mut LineWriter<'_>, partition: i32, record: &Record<'_>) -> io::Result<()> {
        match self.format {
            Format::Raw if lines.decoder.is_none() => self.out.write_all(record.value.unwrap_or_default())?,
            Format::Raw => {
                let rendered = lines.render(record, Side::Value, &mut self.line);
                lines.undecoded += u64::from(matches!(rendered, Rendered::Bytes(_)));
                self.out.write_all(match rendered {
                    Rendered::Decoded(_) => &self.line,
                    _ => record.value.unwrap_or_default(),
                })?;
            }
            Format::Json => {
                lines.write(&mut self.line, partition, record);
                self.out.write_all(&self.line)?;
            }
            Format::Csv => {
                if self.count == 0 {
                    self.out
                        .write_all(CsvWriter::head(lines, self.topic.is_some()).as_bytes())?;
                    self.out.end_line()?;
                }
                self.csv
                    .write(&mut self.out, lines, (self.topic.as_deref(), partition), record)?;
            }
        }
        self.out.end_line()
    }

    fn finish(&mut self) -> Result<(), ReadError> {
        match self.out.flush() {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written.map_err(unwritten),
        }
    }
}

/// About how many bytes a record takes as a row of JSON.
fn in_memory(record: &Record<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + length(*value) + 500);
    length(record.key) + length(record.value) + headers.sum::<usize>() + 2000
}

fn unwritten(source: io::Error) -> ReadError {
    ReadError::Io {
        doing: "write to",
        path: "standard output".into(),
        source,
    }
}
