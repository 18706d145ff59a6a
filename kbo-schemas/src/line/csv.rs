//! Records as lines of CSV (RFC 4180). CSV has no types, so they are marked within the cells.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kbo_kafka::files::records::Record;

use super::LineWriter;
use crate::decoder::Rendered;
use crate::frame::Side;
use crate::json::{put, put_with_quotes_marked};

/// A line may be far longer than its record, so it is passed on in pieces of this size.
const PIECE: usize = 64 << 10;
/// What precedes bytes that are not text.
const BASE64: &str = "base64:";

/// How keys, values and headers are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cells {
    /// No spreadsheet runs them, and different bytes never look alike.
    Guarded,
    /// Text stays as it is.
    Raw,
}

/// Writes the lines of a table, each without its end.
pub struct CsvWriter {
    cells: Cells,
    /// What is not passed on yet.
    line: Vec<u8>,
    /// The JSON of a key or a value.
    json: Vec<u8>,
}

impl CsvWriter {
    pub fn new(cells: Cells) -> Self {
        Self {
            cells,
            line: vec![],
            json: vec![],
        }
    }

    pub fn head(lines: &LineWriter<'_>, has_topics: bool) -> String {
        let ids = lines.decoder.as_ref().map_or("", |_| ",key_schema_id,value_schema_id");
        format!(
            "{}partition,offset,timestamp,key,value,headers{ids}",
            if has_topics { "topic," } else { "" }
        )
    }

    pub fn write(
        &mut self,
        out: &mut dyn Write,
        lines: &mut LineWriter<'_>,
        (topic, partition): (Option<&str>, i32),
        record: &Record<'_>,
    ) -> io::Result<()> {
        let Self { cells, line, json } = self;
        line.clear();
        if let Some(topic) = topic {
            write_cell(out, line, &cells.text(Rendered::Text(topic)))?;
            line.push(b',');
        }
        for number in [partition.into(), record.offset] {
            put(line, &number);
            line.push(b',');
        }
        record
            .timestamp
            .into_iter()
            .for_each(|time| lines.write_time(line, time));
        let (mut ids, mut is_undecoded) = ([None; 2], false);
        for side in Side::BOTH {
            json.clear();
            let mut rendered = lines.render(record, side, json);
            is_undecoded |= matches!(rendered, Rendered::Bytes(_));
            if let Rendered::Decoded(id) = rendered {
                (ids[side as usize], rendered) = (Some(id), Rendered::plain(Some(json)));
            }
            line.push(b',');
            write_cell(out, line, &cells.text(rendered))?;
        }
        lines.undecoded += u64::from(is_undecoded);
        let mut headers = String::new();
        for (name, value) in &record.headers {
            if !headers.is_empty() {
                headers.push(';');
            }
            headers.extend([
                &*String::from_utf8_lossy(name),
                "=",
                &*cells.text(Rendered::plain(*value)),
            ]);
        }
        if *cells == Cells::Guarded && is_formula(headers.trim_start_matches('\'')) {
            headers.insert(0, '\'');
        }
        line.push(b',');
        write_cell(out, line, &headers)?;
        for id in ids.iter().filter(|_| lines.decoder.is_some()) {
            line.push(b',');
            id.iter().for_each(|id| put(line, id));
        }
        out.write_all(line)
    }
}

impl Cells {
    fn text(self, rendered: Rendered<'_>) -> Cow<'_, str> {
        match rendered {
            Rendered::Null | Rendered::Decoded(_) => "".into(),
            // An empty cell is null.
            Rendered::Text("") if self == Self::Guarded => BASE64.into(),
            Rendered::Text(text) if self == Self::Guarded && needs_apostrophe(text) => format!("'{text}").into(),
            Rendered::Text(text) | Rendered::Json(text) => text.into(),
            Rendered::Bytes(bytes) => (BASE64.to_owned() + &STANDARD.encode(bytes)).into(),
        }
    }
}

/// Text that has apostrophes already gets one more, so that the added one can be taken off again.
fn needs_apostrophe(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(BASE64) || is_formula(text)
}

/// Whether a spreadsheet may run a text. Some trim it first, or accept the full-width signs.
fn is_formula(text: &str) -> bool {
    let is_number = || text.bytes().all(|c| b"0123456789+-.eE".contains(&c)) && text.parse::<f64>().is_ok();
    let has_sign = text
        .trim_start()
        .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    text.starts_with(['\t', '\r', '\n']) || has_sign && !is_number()
}

fn write_cell(out: &mut dyn Write, line: &mut Vec<u8>, text: &str) -> io::Result<()> {
    // Without an early end, the compiler looks at many bytes at once.
    let needs_quotes = text
        .bytes()
        .fold(false, |needs, byte| needs | matches!(byte, b',' | b'"' | b'\n' | b'\r'));
    line.extend(needs_quotes.then_some(b'"'));
    for piece in text.as_bytes().chunks(PIECE) {
        put_with_quotes_marked(line, piece, b'"');
        if line.len() >= PIECE {
            out.write_all(line)?;
            line.clear();
        }
    }
    line.extend(needs_quotes.then_some(b'"'));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(record: &Record<'_>, cells: Cells) -> String {
        let mut line = vec![];
        CsvWriter::new(cells)
            .write(&mut line, &mut LineWriter::new(None), (None, 3), record)
            .unwrap();
        String::from_utf8(line).unwrap()
    }

    fn record(value: Option<&[u8]>) -> Record<'_> {
        Record {
            offset: 7,
            timestamp: None,
            key: None,
            value,
            headers: vec![],
        }
    }

    #[test]
    fn cells_with_commas_and_quotation_marks_are_quoted() {
        let record = Record {
            timestamp: Some(1_797_553_781_012),
            key: Some(b"a,b"),
            headers: vec![(b"h", Some(b"1")), (b"h", None)],
            ..record(Some(b"say \"x\""))
        };
        assert_eq!(
            line(&record, Cells::Guarded),
            r#"3,7,2026-12-18T00:29:41.012Z,"a,b","say ""x""",h=1;h="#
        );
    }

    #[test]
    fn formulas_stay_text_numbers_stay_numbers_and_no_two_values_look_alike() {
        for (value, guarded, raw) in [
            (None, "", ""),
            (Some(&b""[..]), "base64:", ""),
            (Some(b"\xff"), "base64:/w==", "base64:/w=="),
            (Some(b"base64:/w=="), "'base64:/w==", "base64:/w=="),
            (Some(b"=1+1"), "'=1+1", "=1+1"),
            (Some(b"'=1+1"), "''=1+1", "'=1+1"),
            (Some(b" @SUM(A1)"), "' @SUM(A1)", " @SUM(A1)"),
            (Some(b"\tx"), "'\tx", "\tx"),
            (Some(b"-1+1"), "'-1+1", "-1+1"),
            (Some(b"-inf"), "'-inf", "-inf"),
            (Some(b"-12.5e3"), "-12.5e3", "-12.5e3"),
            (Some(b"+49"), "+49", "+49"),
            (Some(b"'tis a=b"), "'tis a=b", "'tis a=b"),
        ] {
            assert_eq!(line(&record(value), Cells::Guarded), format!("3,7,,,{guarded},"));
            assert_eq!(line(&record(value), Cells::Raw), format!("3,7,,,{raw},"));
        }
    }

    #[test]
    fn keys_and_headers_are_guarded_too() {
        let record = Record {
            key: Some(b"=A1"),
            headers: vec![(b"", Some(b"A1")), (b"h", Some(b""))],
            ..record(None)
        };
        assert_eq!(line(&record, Cells::Guarded), "3,7,,'=A1,,'=A1;h=base64:");
        assert_eq!(line(&record, Cells::Raw), "3,7,,=A1,,=A1;h=");
    }
}
