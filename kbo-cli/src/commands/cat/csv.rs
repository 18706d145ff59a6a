//! Records as lines of CSV (RFC 4180). CSV has no types, so they are marked within the cells.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kbo::cli::backups::Record;
use kbo::cli::schemas::{LineWriter, Rendered, Side};

/// What precedes bytes that are not text.
const BASE64: &str = "base64:";

/// How keys, values and headers are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cells {
    /// No spreadsheet runs them, and different bytes never look alike.
    Guarded,
    /// Text stays as it is.
    Raw,
}

pub(super) fn head(lines: &LineWriter<'_>) -> String {
    let ids = lines.decoder.as_ref().map_or("", |_| ",key_schema_id,value_schema_id");
    format!("partition,offset,timestamp,key,value,headers{ids}")
}

/// Writes the cell that begins a line if there are several topics.
pub(super) fn write_topic(out: &mut impl Write, topic: &str, cells: Cells) -> io::Result<()> {
    // A cell is written with the comma before it.
    let mut cell = vec![];
    write_cell(&mut cell, &cells.text(Rendered::Text(topic)))?;
    cell.rotate_left(1);
    out.write_all(&cell)
}

/// Writes a line without its end.
pub(super) fn write(
    out: &mut impl Write,
    lines: &mut LineWriter<'_>,
    partition: i32,
    record: &Record<'_>,
    cells: Cells,
) -> io::Result<()> {
    let mut text = format!("{partition},{},", record.offset).into_bytes();
    record
        .timestamp
        .into_iter()
        .for_each(|time| lines.write_time(&mut text, time));
    out.write_all(&text)?;
    let (mut ids, mut is_undecoded) = (String::new(), false);
    for side in Side::BOTH {
        text.clear();
        let mut rendered = lines.render(record, side, &mut text);
        is_undecoded |= matches!(rendered, Rendered::Bytes(_));
        ids.extend(lines.decoder.as_ref().map(|_| ','));
        if let Rendered::Decoded(id) = rendered {
            ids += &id.to_string();
            rendered = Rendered::plain(Some(&text));
        }
        write_cell(out, &cells.text(rendered))?;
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
    if cells == Cells::Guarded && is_formula(headers.trim_start_matches('\'')) {
        headers.insert(0, '\'');
    }
    write_cell(out, &headers)?;
    out.write_all(ids.as_bytes())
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

/// Writes a comma and a cell.
fn write_cell(out: &mut impl Write, text: &str) -> io::Result<()> {
    if !text.contains([',', '"', '\n', '\r']) {
        return write!(out, ",{text}");
    }
    out.write_all(b",")?;
    // Between two parts, this doubles the quotation mark.
    text.split('"').try_for_each(|part| write!(out, "\"{part}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(record: &Record<'_>, cells: Cells) -> String {
        let mut line = vec![];
        write(&mut line, &mut LineWriter::new(None), 3, record, cells).unwrap();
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
