//! Records as lines of CSV (RFC 4180). CSV has no types, so they are marked within the cells.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kbo::cli::backups::Record;

use super::exact;

pub(super) const HEAD: &str = "partition,offset,timestamp,key,value,headers";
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

/// Writes a line without its end.
pub(super) fn write(out: &mut impl Write, partition: i32, record: &Record<'_>, cells: Cells) -> io::Result<()> {
    let time = record.timestamp.map(exact).unwrap_or_default();
    write!(out, "{partition},{},{time}", record.offset)?;
    let mut headers = String::new();
    for (name, value) in &record.headers {
        if !headers.is_empty() {
            headers.push(';');
        }
        headers.extend([&*String::from_utf8_lossy(name), "=", &*cells.text(*value)]);
    }
    if cells == Cells::Guarded && is_formula(headers.trim_start_matches('\'')) {
        headers.insert(0, '\'');
    }
    write_cell(out, &cells.text(record.key))?;
    write_cell(out, &cells.text(record.value))?;
    write_cell(out, &headers)
}

impl Cells {
    fn text(self, bytes: Option<&[u8]>) -> Cow<'_, str> {
        let Some(bytes) = bytes else { return "".into() };
        match std::str::from_utf8(bytes) {
            Ok(text) if self == Self::Raw => text.into(),
            Ok(text) if needs_apostrophe(text) => format!("'{text}").into(),
            // An empty cell is null.
            Ok(text) if !text.is_empty() => text.into(),
            _ => {
                let mut text = BASE64.to_owned();
                STANDARD.encode_string(bytes, &mut text);
                text.into()
            }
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
        write(&mut line, 3, record, cells).unwrap();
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
