//! Transfers: bytes done, rate and time left.

use std::collections::VecDeque;
use std::time::Duration;

use kbo::cli::text::human;

use crate::paint::{Span, Tone, width};

/// Interval between progress lines without a live display.
const EVERY: Duration = Duration::from_secs(60);
/// The rate is measured between marks at this interval, over up to `MARKS` of them.
const MARK: Duration = Duration::from_millis(500);
const MARKS: usize = 20;

/// A transfer of one node, archive or file.
#[derive(Debug)]
pub(super) struct Moving {
    /// What is done with the bytes.
    pub(super) what: String,
    done: u64,
    /// 0 if unknown.
    total: u64,
    marks: VecDeque<(Duration, u64)>,
    told: Duration,
}

impl Moving {
    pub(super) fn new(what: &str, now: Duration) -> Self {
        Self {
            what: what.to_owned(),
            done: 0,
            total: 0,
            marks: VecDeque::new(),
            told: now,
        }
    }

    pub(super) fn is_at(&mut self, done: u64, total: u64, now: Duration) {
        self.done = done;
        // The total may be an estimate that was too low.
        self.total = if total == 0 { 0 } else { total.max(done) };
        if self.marks.back().is_none_or(|(at, _)| now >= *at + MARK) {
            self.marks.push_back((now, done));
        }
        if self.marks.len() > MARKS {
            self.marks.pop_front();
        }
    }

    /// Bytes per second; `None` during the first 0.2 s.
    fn rate(&self, now: Duration) -> Option<u64> {
        let (at, before) = self.marks.front()?;
        let millis = u64::try_from(now.saturating_sub(*at).as_millis()).ok()?;
        let moved = self.done.saturating_sub(*before);
        (millis >= 200).then(|| moved.saturating_mul(1000) / millis)
    }

    fn seconds_left(&self, now: Duration) -> Option<u64> {
        let rate = self.rate(now).filter(|rate| *rate > 0 && self.total > 0)?;
        Some((self.total - self.done) / rate)
    }

    /// The next progress line, if one is due.
    pub(super) fn due(&mut self, who: &str, now: Duration) -> Option<String> {
        if now < self.told + EVERY {
            return None;
        }
        self.told = now;
        let of = match self.total {
            0 => String::new(),
            total => format!(" of {}", human(total)),
        };
        let rate = human(self.rate(now).unwrap_or(0));
        let left = self
            .seconds_left(now)
            .map(|seconds| format!(", {} left", clock(seconds)));
        let what = &self.what;
        Some(format!(
            "   {who}{what}: {}{of}, {rate}/s{}",
            human(self.done),
            left.unwrap_or_default()
        ))
    }

    /// One row for the given width. The most important values come first, and a bar is drawn if it fits.
    fn row(&self, label: &str, columns: usize, now: Duration) -> Vec<Span> {
        const LEAST_BAR: usize = 8;
        const WIDEST_BAR: usize = 50;
        let is_known = self.total > 0;
        let percent = is_known.then(|| format!("{:>4}", format!("{}%", self.done.saturating_mul(100) / self.total)));
        let left = self
            .seconds_left(now)
            .map_or(String::new(), |seconds| format!("{} left", clock(seconds)));
        let left = is_known.then(|| format!("{left:>10}"));
        let bytes = match is_known {
            true => format!("{:>13}", part(self.done, self.total)),
            false => format!("{:>9}", human(self.done)),
        };
        let rate = self
            .rate(now)
            .map_or(String::new(), |rate| format!("{}/s", part_of(rate, rate, true)));
        let label = if label.is_empty() {
            String::new()
        } else {
            format!("{label}  ")
        };
        // Each value is preceded by two columns. For the first one this is the indentation.
        let mut room = columns.saturating_sub(width(&label));
        let mut fits = |text: Option<String>| {
            let text = text.filter(|text| text.len() + 2 <= room)?;
            room -= text.len() + 2;
            Some(text)
        };
        let (percent, left) = (fits(percent), fits(left));
        let space = fits(is_known.then(|| " ".repeat(LEAST_BAR)));
        let (bytes, rate) = (fits(Some(bytes)), fits(Some(format!("{rate:>10}"))));
        let mut row = vec![(Tone::Plain, format!("  {label}"))];
        if space.is_some() {
            let cells = (LEAST_BAR + room).min(WIDEST_BAR);
            let full = usize::try_from(u128::from(self.done) * cells as u128 / u128::from(self.total)).unwrap_or(cells);
            let [begun, rest] = glyphs();
            row.push((Tone::Good, begun.repeat(full)));
            row.push((Tone::Faint, rest.repeat(cells - full)));
            row.push((Tone::Plain, "  ".to_owned()));
        }
        let told: Vec<String> = [percent, bytes, rate, left].into_iter().flatten().collect();
        row.push((Tone::Plain, told.join("  ").trim_end().to_owned()));
        row
    }
}

/// One row per transfer, with aligned columns. If there are more than fit, the last row gives the number of the
/// others.
pub(super) fn rows<'a>(
    moving: impl Iterator<Item = (&'a String, &'a Moving)>,
    (columns, rows): (usize, usize),
    now: Duration,
) -> Vec<Vec<Span>> {
    let moving: Vec<_> = moving.collect();
    let longest = moving.iter().map(|(label, _)| width(label)).max().unwrap_or(0);
    let shown = match moving.len() > rows {
        true => rows.saturating_sub(1),
        false => moving.len(),
    };
    let row = |(label, moving): &(&String, &Moving)| {
        let pad = " ".repeat(longest - width(label));
        moving.row(&format!("{label}{pad}"), columns, now)
    };
    let mut lines: Vec<_> = moving.iter().take(shown).map(row).collect();
    if shown < moving.len() && rows > 0 {
        lines.push(vec![(Tone::Faint, format!("  and {} more", moving.len() - shown))]);
    }
    lines
}

/// Characters of a bar: done and remaining. ASCII only, unless the locale has UTF-8.
fn glyphs() -> [&'static str; 2] {
    let set = ["LC_ALL", "LC_CTYPE", "LANG"]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok());
    let locale = set.into_iter().find(|value| !value.is_empty()).unwrap_or_default();
    let locale = locale.to_ascii_lowercase();
    match locale.contains("utf-8") || locale.contains("utf8") {
        true => ["━", "─"],
        false => ["=", "-"],
    }
}

/// `1.2/2.7 GiB`, both numbers in the unit of the total.
fn part(done: u64, total: u64) -> String {
    format!("{}/{}", part_of(done, total, false), part_of(total, total, true))
}

/// Formats bytes in the unit that suits `whole`, with one decimal below 100.
fn part_of(bytes: u64, whole: u64, has_unit: bool) -> String {
    let (scale, unit) = kbo::cli::text::unit_of(whole);
    let number = match (bytes / scale, scale) {
        (count, 1) | (count @ 100.., _) => count.to_string(),
        (count, scale) => format!("{count}.{}", bytes % scale * 10 / scale),
    };
    if has_unit { format!("{number} {unit}") } else { number }
}

/// `0:42`, `12:03`, `1:02:03`.
fn clock(seconds: u64) -> String {
    let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    match hours {
        0 => format!("{minutes}:{seconds:02}"),
        hours => format!("{hours}:{minutes:02}:{seconds:02}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paint::painted;

    const GIB: u64 = 1 << 30;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// One GiB of four within ten seconds.
    fn moving() -> Moving {
        let mut moving = Moving::new("archive data", seconds(0));
        (1..=10).for_each(|second| moving.is_at(second * GIB / 10, 4 * GIB, seconds(second)));
        moving
    }

    #[test]
    fn a_row_has_bar_bytes_rate_and_time_left_on_eighty_columns_and_what_matters_most_on_forty() {
        let row = |columns| painted(&moving().row("kafka-controller-1", columns, seconds(10)), false);
        let wide = row(79);
        for text in ["kafka-controller-1", " 25%", "1.0/4.0 GiB", "102 MiB/s", "0:30 left"] {
            assert!(wide.contains(text), "{text}: {wide}");
        }
        assert!(wide.contains("━━") || wide.contains("=="), "{wide}");
        assert_eq!(row(39), "  kafka-controller-1   25%   0:30 left");
        for columns in 0..200 {
            let row = row(columns);
            assert!(width(&row) <= columns.max(22), "{columns}: {row}");
        }
    }

    #[test]
    fn what_nobody_knows_the_whole_of_has_no_percentage_and_no_time_left() {
        let mut moving = Moving::new("import", seconds(0));
        moving.is_at(0, 0, seconds(0));
        moving.is_at(5 * GIB, 0, seconds(5));
        assert_eq!(
            painted(&moving.row("", 79, seconds(5)), false),
            "    5.0 GiB   1.0 GiB/s"
        );
    }

    #[test]
    fn more_than_there_are_rows_are_counted() {
        let many: Vec<(String, Moving)> = (0..9).map(|number| (format!("b{number}"), moving())).collect();
        let lines = rows(many.iter().map(|(label, moving)| (label, moving)), (79, 4), seconds(10));
        assert_eq!(lines.len(), 4);
        assert_eq!(painted(&lines[3], false), "  and 6 more");
    }

    #[test]
    fn without_a_screen_a_line_comes_once_a_minute() {
        let mut moving = moving();
        assert_eq!(moving.due("b1 ", seconds(59)), None);
        let told = moving.due("b1 ", seconds(60)).unwrap();
        assert!(told.starts_with("   b1 archive data: 1.0 GiB of 4.0 GiB, "), "{told}");
        assert_eq!(moving.due("b1 ", seconds(61)), None);
    }

    #[test]
    fn times_are_told_as_a_clock_does() {
        assert_eq!([42, 723, 3723].map(clock), ["0:42", "12:03", "1:02:03"]);
    }
}
