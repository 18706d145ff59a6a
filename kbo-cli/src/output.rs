//! Everything that is printed to stdout and stderr goes through this module.

use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use kbo::cli::text::{is_control, one_line, printable};
use serde::Serialize;

use crate::canvas::{self, above};
use crate::layout::{broken, width};
use crate::paint::{Span, Tone, has_colours, painted};

/// A cell with more characters than this may leave its row.
const REMARK: usize = 40;

/// The first error while writing to stdout.
static UNWRITTEN: OnceLock<String> = OnceLock::new();

/// Writes to standard error, above the drawn rows.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        above(|| std::io::stderr().lock().write_all(bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

/// Prints a line on stdout. A closed pipe is not an error.
pub(crate) fn line(text: &str) {
    print_raw(&printable(text));
}

/// Prints a message on stdout. A long one takes several lines.
pub(crate) fn message(text: &str) {
    spans(&laid_out(&[(Tone::Plain, text.to_owned())]));
}

/// Breaks a message, which may follow a label in another tone. Longer rows are laid out by their makers.
pub(crate) fn laid_out(line: &[Span]) -> Vec<Span> {
    match line {
        [(tone, text)] => vec![(*tone, broken(text, width()))],
        [label @ (_, before), (tone, text)] => {
            let whole = broken(&format!("{before}{text}"), width());
            vec![
                label.clone(),
                (*tone, whole.strip_prefix(before).unwrap_or(text).to_owned()),
            ]
        }
        row => row.to_vec(),
    }
}

/// Whether stdout and stderr lead to the same terminal, pipe or file.
pub(crate) fn is_one_stream() -> bool {
    let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
    let (out, error) = (
        rustix::fs::fstat(std::io::stdout()),
        rustix::fs::fstat(std::io::stderr()),
    );
    out.map(identity) == error.map(identity)
}

/// Prints a line on stderr as it is, for the kbo that has started this one.
pub(crate) fn report_to_parent(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{}", printable(text));
}

/// A finding with its weight, and with its hint below.
pub(crate) fn finding(finding: &kbo::types::Finding) -> String {
    let mut bare = finding.clone();
    let hint = bare.hint.take();
    crate::layout::with_hint(bare.weighed(), hint.as_deref())
}

/// Prints a line on stdout, each piece in its tone.
pub(crate) fn spans(line: &[Span]) {
    print_raw(&shown(line, &std::io::stdout()));
}

fn shown(line: &[Span], stream: &impl IsTerminal) -> String {
    let printable = |(tone, text): &Span| (*tone, printable(text).into_owned());
    painted(&line.iter().map(printable).collect::<Vec<_>>(), has_colours(stream))
}

/// Prints text without escaping it.
fn print_raw(text: &str) {
    let write = || writeln!(std::io::stdout().lock(), "{text}");
    // Output that does not go to the terminal cannot disturb the drawn rows, so a slow reader may block it.
    let written = match std::io::stdout().is_terminal() {
        true => above(write),
        false => write(),
    };
    match written {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => drop(UNWRITTEN.set(error.to_string())),
        _ => {}
    }
}

/// Prints lines of foreign data on stdout, many at a time.
pub(crate) struct Bulk {
    pending: Vec<u8>,
    is_terminal: bool,
    flushed: Option<Instant>,
}

impl Bulk {
    /// Lines are written once they take this many bytes together.
    const ENOUGH: usize = 64 << 10;
    /// And after this time at the latest, when the next line comes.
    const SOON: Duration = Duration::from_secs(1);

    pub(crate) fn new() -> Self {
        Self {
            pending: vec![],
            is_terminal: std::io::stdout().is_terminal(),
            flushed: None,
        }
    }

    /// Ends the line that was written. A terminal gets it without what it would obey, any other output as it is.
    pub(crate) fn end_line(&mut self) -> std::io::Result<()> {
        if self.is_terminal {
            print_raw(&printable(&String::from_utf8_lossy(&std::mem::take(&mut self.pending))));
            return Ok(());
        }
        self.write_all(b"\n")?;
        // A search with few matches should show each at once.
        if self.flushed.is_none_or(|at| at.elapsed() >= Self::SOON) {
            self.flush()?;
        }
        Ok(())
    }
}

/// Takes the parts of a line, which may be far longer than its record.
impl Write for Bulk {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.pending.len() >= Self::ENOUGH && !self.is_terminal {
            self.flush()?;
        }
        let count = bytes.len().min(Self::ENOUGH);
        self.pending.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    /// Writes the lines that wait.
    fn flush(&mut self) -> std::io::Result<()> {
        let mut stdout = std::io::stdout().lock();
        let written = stdout.write_all(&self.pending).and_then(|()| stdout.flush());
        self.pending.clear();
        self.flushed = Some(Instant::now());
        written
    }
}

/// Why some output could not be written.
pub(crate) fn unwritten() -> Option<&'static str> {
    UNWRITTEN.get().map(String::as_str)
}

/// Prints a part of a line on stdout and flushes it.
pub(crate) fn part(text: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = write!(stdout, "{}", printable(text));
    let _ = stdout.flush();
}

/// Prints a message on stderr. A long one takes several lines.
pub(crate) fn error_line(text: &str) {
    error_spans(&[(Tone::Plain, text.to_owned())]);
}

/// Prints a line on stderr for each warning.
pub(crate) fn warnings(warnings: &[String]) {
    for warning in warnings {
        error_line(&format!("warning: {warning}"));
    }
}

/// Prints a line on stderr, each piece in its tone.
pub(crate) fn error_spans(line: &[Span]) {
    let line = shown(&laid_out(line), &std::io::stderr());
    let _ = above(|| writeln!(std::io::stderr().lock(), "{line}"));
}

/// Prints one JSON document on stdout.
pub(crate) fn json<T: Serialize>(document: &T) {
    match serde_json::to_string_pretty(document) {
        Ok(text) => print_raw(&escaped(&text)),
        Err(error) => error_line(&format!("cannot write JSON: {error}")),
    }
}

/// Escapes control characters in JSON, since a terminal would obey them. They can only occur within strings.
fn escaped(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for c in json.chars() {
        match c != '\n' && is_control(c) {
            false => text.push(c),
            true => c
                .encode_utf16(&mut [0; 2])
                .iter()
                .for_each(|unit| text.push_str(&format!("\\u{unit:04x}"))),
        }
    }
    text
}

/// Asks for confirmation on the terminal; anything but yes counts as no. Returns `None` without a terminal.
pub(crate) fn confirm(question: &str) -> Option<bool> {
    ask(&format!("{question} [y/N] ")).map(|answer| matches!(answer.as_str(), "y" | "Y" | "yes"))
}

/// Whether stdin is a terminal, so that somebody can be asked.
pub(crate) fn has_terminal() -> bool {
    std::io::stdin().is_terminal()
}

/// Asks for a line on the terminal. Returns `None` without a terminal.
pub(crate) fn ask(question: &str) -> Option<String> {
    if !has_terminal() {
        return None;
    }
    let _question = canvas::Question::begin();
    let mut stderr = std::io::stderr().lock();
    let _ = write!(stderr, "{}", printable(question));
    let _ = stderr.flush();
    drop(stderr);
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).ok()?;
    Some(answer.trim().to_owned())
}

/// Prints a table with aligned columns: to the left, except for those in `right`.
pub(crate) fn table(rows: &[Vec<String>], right: &[usize]) {
    toned_table(rows, right, |_, _| Tone::Plain);
}

/// Prints a table like [`table`]. `tone` chooses the tone of a cell by its column and text.
pub(crate) fn toned_table(rows: &[Vec<String>], right: &[usize], tone: impl Fn(usize, &str) -> Tone) {
    // A line break in a name would let anybody forge a row.
    let shown = |row: &Vec<String>| row.iter().map(|cell| one_line(cell).into_owned()).collect();
    let rows: &[Vec<String>] = &rows.iter().map(shown).collect::<Vec<_>>();
    let room = width();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let length = |cell: &String| cell.chars().count();
    let widest = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(length).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(widest).collect();
    for row in rows {
        let mut line = vec![];
        let mut last = row.iter().rposition(|cell| !cell.is_empty()).unwrap_or(0);
        // A remark that would make the row too long goes below it, behind the heading of its column.
        let end = widths[..last].iter().sum::<usize>() + 2 * last + row.get(last).map_or(0, length);
        let remark = (last > 0 && end > room && length(&row[last]) > REMARK && row[last].contains(' ')).then_some(last);
        last = remark.map_or(last, |at| {
            row[..at].iter().rposition(|cell| !cell.is_empty()).unwrap_or(0)
        });
        for (column, cell) in row.iter().enumerate().take(last + 1) {
            let pad = " ".repeat(widths[column].saturating_sub(length(cell)));
            let cell = (tone(column, cell), cell.clone());
            match right.contains(&column) {
                true => line.extend([(Tone::Plain, pad), cell]),
                // No trailing spaces.
                false if column == last => line.push(cell),
                false => line.extend([cell, (Tone::Plain, pad)]),
            }
            if column < last {
                line.push((Tone::Plain, "  ".to_owned()));
            }
        }
        spans(&line);
        if let Some(at) = remark {
            let heading = rows[0]
                .get(at)
                .filter(|text| !text.is_empty() && !text.contains(char::is_lowercase));
            let heading = heading.map(|text| format!("{text}: ")).unwrap_or_default();
            spans(&laid_out(&[(tone(at, &row[at]), format!("  {heading}{}", row[at]))]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::escaped;

    #[test]
    fn what_a_terminal_obeys_is_escaped_in_json_and_is_the_same_text() {
        let hostile = "a\u{9b}2J\u{202e}b\u{7f}\u{1b}[0m\nc";
        let text = serde_json::to_string_pretty(&vec![hostile]).unwrap();
        let shown = escaped(&text);
        assert!(
            !shown.chars().any(|c| c != '\n' && kbo_core::text::is_control(c)),
            "{shown:?}"
        );
        assert_eq!(serde_json::from_str::<Vec<String>>(&shown).unwrap(), [hostile]);
    }
}
