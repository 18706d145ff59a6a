//! Text for people: ages, sizes, counts, lists and shell quoting, and foreign text escaped for a terminal.

use std::borrow::Cow;
use std::fmt::Write;

use jiff::Timestamp;

/// Time between `then` and `now` in words: `3 d 4 h ago`, `just now`, or `in 5 min` for the future.
pub fn ago(then: Timestamp, now: Timestamp) -> String {
    let seconds = now.duration_since(then).as_secs();
    match seconds {
        // Two minutes of clock skew are tolerated. A time further in the future is shown as such.
        ..=-120 => format!("in {}", time(-seconds)),
        -119..60 => "just now".to_owned(),
        _ => format!("{} ago", time(seconds)),
    }
}

/// A duration in its largest unit, or in two units while the first is below ten: `3 d 4 h`.
fn time(seconds: i64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let with = |large: String, rest: i64, unit: &str| match rest {
        0 => large,
        rest => format!("{large} {rest} {unit}"),
    };
    match (days, hours, minutes) {
        (0, 0, minutes) => format!("{minutes} min"),
        (0, 1..10, _) => with(format!("{hours} h"), minutes % 60, "min"),
        (0, _, _) => format!("{hours} h"),
        (1..10, _, _) => with(format!("{days} d"), hours % 24, "h"),
        _ => format!("{days} d"),
    }
}

/// Escapes foreign text (file names, answers of container engines, documents) for a terminal. Characters that move the
/// cursor, change colours or reverse the writing direction are shown as `\u{..}`; line breaks and tabs stay.
pub fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// Like [`printable`], with line breaks and tabs escaped too.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escaped(text, is_control)
}

fn escaped(text: &str, is_meant: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(&is_meant) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match is_meant(c) {
            // Writing to a String cannot fail.
            true => drop(write!(shown, "\\u{{{:x}}}", u32::from(c))),
            false => shown.push(c),
        }
    }
    Cow::Owned(shown)
}

/// C0 and C1 controls, line separators, direction marks and invisible characters.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
}

/// The first `most` characters, followed by `...` if the text is longer.
pub fn clip(text: &str, most: usize) -> Cow<'_, str> {
    match text.char_indices().nth(most) {
        None => Cow::Borrowed(text),
        Some((at, _)) => Cow::Owned(format!("{}...", &text[..at])),
    }
}

/// The first ten names, and how many more there are.
pub fn some_of(names: &[String]) -> String {
    const SHOWN: usize = 10;
    let shown = names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    match names.len().checked_sub(SHOWN) {
        Some(more) if more > 0 => format!("{shown} and {more} more"),
        _ => shown,
    }
}

/// A count with its noun: `1 node`, `1200 nodes`. See [`agreeing`] for the forms of `noun`. The count must not be negative.
pub fn counted(count: impl TryInto<u64>, noun: &str) -> String {
    let count: u64 = count.try_into().unwrap_or(u64::MAX);
    format!("{count} {}", agreeing(count, noun))
}

/// Like [`counted`], with commas between the thousands: `12,345 records`.
pub fn counted_with_commas(count: impl TryInto<u64>, noun: &str) -> String {
    let count: u64 = count.try_into().unwrap_or(u64::MAX);
    format!("{} {}", with_commas(count), agreeing(count, noun))
}

/// The form of `words` that goes with a count, without the count. A plain noun gets an `s` unless the count is 1. Other
/// words give both forms: `"partition has|partitions have"`.
pub fn agreeing(count: impl TryInto<u64>, words: &str) -> String {
    let is_one = matches!(count.try_into(), Ok(1));
    match (words.split_once('|'), is_one) {
        (Some((singular, _)), true) => singular.to_owned(),
        (Some((_, plural)), false) => plural.to_owned(),
        (None, true) => words.to_owned(),
        (None, false) => format!("{words}s"),
    }
}

/// A number with commas between its thousands.
pub fn with_commas(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1000), number % 1000),
    }
}

const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// The binary unit that suits a size, in bytes and by name.
pub fn unit_of(bytes: u64) -> (u64, &'static str) {
    let index = (bytes.checked_ilog(1024).unwrap_or(0) as usize).min(UNITS.len() - 1);
    (1 << (10 * index), UNITS[index])
}

/// Formats a size in binary units with one decimal, such as `1.5 GiB`.
pub fn human(bytes: u64) -> String {
    match unit_of(bytes) {
        (1, name) => format!("{bytes} {name}"),
        (unit, name) => format!("{}.{} {name}", bytes / unit, bytes % unit / (unit >> 10) * 10 / 1024),
    }
}

/// Reads a whole number with one of these units, each of which is 1024 times the one before it. The first is a byte.
pub(crate) fn size(text: &str, units: [&str; 5]) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let index = units.iter().position(|unit| *unit == &text[digits.len()..])?;
    digits.trim().parse::<u64>().ok()?.checked_mul(1 << (10 * index))
}

/// Quotes a word for a shell, so that a printed command can be copied.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@+%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_control_character_reaches_a_terminal_and_all_else_does() {
        let hostile = "a\u{1b}[31mb\u{9b}2Jc\u{202e}d\re\u{7f}\u{2066}";
        assert_eq!(
            printable(hostile),
            "a\\u{1b}[31mb\\u{9b}2Jc\\u{202e}d\\u{d}e\\u{7f}\\u{2066}"
        );
        assert_eq!(
            printable("two\nlines\tand ünïcode 日本 \"'"),
            "two\nlines\tand ünïcode 日本 \"'"
        );
        assert_eq!(one_line("two\nlines"), "two\\u{a}lines");
    }

    #[test]
    fn only_a_count_of_one_takes_the_singular() {
        let nodes = [0_usize, 1, 2, 1200].map(|count| counted(count, "node"));
        assert_eq!(nodes, ["0 nodes", "1 node", "2 nodes", "1200 nodes"]);
        let partitions = [1_u64, 21].map(|count| counted(count, "partition has|partitions have"));
        assert_eq!(partitions, ["1 partition has", "21 partitions have"]);
        assert_eq!([1_i64, -2].map(|count| agreeing(count, "day")), ["day", "days"]);
    }

    #[test]
    fn commas_stand_between_the_thousands_of_a_count() {
        let counts = [0_u64, 1, 999, 1000, 669_262, 1_234_567].map(|count| counted_with_commas(count, "record"));
        assert_eq!(
            counts.join("; "),
            "0 records; 1 record; 999 records; 1,000 records; 669,262 records; 1,234,567 records"
        );
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(clip("äöü", 3), "äöü");
        assert_eq!(clip("äöüß", 2), "äö...");
    }
}
