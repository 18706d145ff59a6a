//! `kbo cat`

mod csv;

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use csv::Cells;
use jiff::Timestamp;
use kbo::cli::backups::{Chosen, ReadError, Record, replica_warnings};
use kbo::cli::text::counted;
use kbo::types::Topic;
use serde::Serialize;
use serde_json::Value;

use super::source::Reading;
use super::topics::moment;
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
    let (id, topic) = (seen.id.clone(), seen.topic(&args.topic)?);
    if let Some(partition) = args.partition.filter(|number| !topic.partitions.contains_key(number)) {
        let text = format!(
            "topic {} has no partition {partition} in backup {}",
            args.topic,
            context.name(&id)
        );
        return Err(Error::new(Outcome::Usage, text));
    }
    let chosen = chosen(args);
    let mut warnings = replica_warnings(&seen.picture, &|name| name == args.topic);
    warnings.extend(unseen(topic, args).filter(|_| chosen.committed_only));
    output::warnings(&warnings);
    let mut printer = Printer::new(context.global.json, args);
    let reading = terminal::blocking(move || {
        let read = match printer.left {
            0 => Ok(()),
            _ => seen.records(&chosen, |partition, record| printer.take(partition, record)),
        };
        // What was read before an error is worth having.
        let written = printer.finish();
        read.and(written).map(|()| printer)
    });
    let printer = reading.await??;
    if printer.size > MOST {
        let text = format!(
            "the records take more than {} MiB, too much for one document",
            MOST >> 20
        );
        return Err(Error::new(Outcome::Usage, text)
            .hint("leave out --json: --format json prints one record a line, however many"));
    }
    let verdict = counted(printer.count, "record");
    let data = serde_json::json!({ "topic": args.topic, "records": printer.collected });
    let answer = Answer::new(Outcome::Done, &data).about(Some(&id)).warnings(warnings);
    Ok(match context.global.quiet {
        true => answer,
        false => answer.verdict(verdict).aside(),
    })
}

fn chosen(args: &CatArgs) -> Chosen {
    let milliseconds = |time: Timestamp| time.as_millisecond();
    let times = match Time::range(args.since, args.until) {
        (None, None) => None,
        (since, until) => Some(since.map_or(i64::MIN, milliseconds)..until.map_or(i64::MAX, milliseconds)),
    };
    Chosen {
        topic: args.topic.clone(),
        partition: args.partition,
        offsets: args.offset.clone().unwrap_or(0..i64::MAX),
        times,
        key: args.key.clone().map(String::into_bytes),
        committed_only: args.isolation == Isolation::ReadCommitted,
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
    cells: Cells,
    is_collecting: bool,
    out: output::Bulk,
    collected: Vec<Value>,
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
            cells: if args.raw_cells { Cells::Raw } else { Cells::Guarded },
            is_collecting,
            out: output::Bulk::new(),
            collected: vec![],
            size: 0,
            count: 0,
            left: args.max.unwrap_or(u64::MAX),
        }
    }

    /// Takes a record. Returns whether more are wanted.
    fn take(&mut self, partition: i32, record: &Record<'_>) -> Result<bool, ReadError> {
        if self.is_collecting {
            self.size += in_memory(record);
            if self.size <= MOST {
                let row = serde_json::to_value(Row::of(partition, record));
                self.collected.push(row.map_err(|error| unwritten(error.into()))?);
            }
        } else {
            match self.print(partition, record) {
                // The reader has closed the pipe, as `head` does.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(false),
                written => written.map_err(unwritten)?,
            }
        }
        self.count += 1;
        self.left -= 1;
        Ok(self.left > 0 && self.size <= MOST)
    }

    fn print(&mut self, partition: i32, record: &Record<'_>) -> io::Result<()> {
        match self.format {
            Format::Raw => self.out.write_all(record.value.unwrap_or_default())?,
            Format::Json => serde_json::to_writer(&mut self.out, &Row::of(partition, record))?,
            Format::Csv => {
                if self.count == 0 {
                    self.out.write_all(csv::HEAD.as_bytes())?;
                    self.out.end_line()?;
                }
                csv::write(&mut self.out, partition, record, self.cells)?;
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

/// A record as it is printed. Bytes that are not text are in Base64, in a field of their own.
#[derive(Serialize)]
struct Row<'a> {
    partition: i32,
    offset: i64,
    timestamp: Option<String>,
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header<'a>>,
}

#[derive(Serialize)]
struct Header<'a> {
    name: String,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

impl<'a> Row<'a> {
    fn of(partition: i32, record: &Record<'a>) -> Self {
        let (key, key_base64) = text(record.key);
        let (value, value_base64) = text(record.value);
        let header = |(name, value): &(&'a [u8], Option<&'a [u8]>)| {
            let (value, value_base64) = text(*value);
            Header {
                name: String::from_utf8_lossy(name).into_owned(),
                value,
                value_base64,
            }
        };
        Self {
            partition,
            offset: record.offset,
            timestamp: record.timestamp.map(exact),
            key,
            key_base64,
            value,
            value_base64,
            headers: record.headers.iter().map(header).collect(),
        }
    }
}

/// A time to the millisecond.
fn exact(milliseconds: i64) -> String {
    Timestamp::from_millisecond(milliseconds).map_or_else(|_| moment(milliseconds), |time| time.to_string())
}

/// Text, or anything else in Base64.
fn text(bytes: Option<&[u8]>) -> (Option<&str>, Option<String>) {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => (None, None),
        Some(Ok(text)) => (Some(text), None),
        Some(Err(bytes)) => (None, Some(STANDARD.encode(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record<'a>(value: Option<&'a [u8]>) -> Record<'a> {
        Record {
            offset: 7,
            timestamp: Some(1_797_553_781_012),
            key: Some(b"a,b"),
            value,
            headers: vec![(b"h", Some(b"1")), (b"h", None)],
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_in_base64() {
        let json = |value| serde_json::to_string(&Row::of(3, &record(value))).unwrap();
        assert_eq!(
            json(Some(b"v")),
            r#"{"partition":3,"offset":7,"timestamp":"2026-12-18T00:29:41.012Z","key":"a,b","value":"v","headers":[{"name":"h","value":"1"},{"name":"h","value":null}]}"#
        );
        assert!(json(Some(b"\xff")).contains(r#""value":null,"value_base64":"/w==""#));
        assert!(json(None).contains(r#""value":null,"headers""#));
    }
}
