//! Overview of the cluster wherever a page has free space: its nodes, its backups, and the results of the last runs.

use jiff::Timestamp;
use kbo::cli::text::{ago, one_line};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span as Piece};
use ratatui::widgets::Paragraph;

use super::header::{NodeOverview, NodeRow, Overview, StoreOverview};
use super::{page, rows};
use crate::paint::{Span, Tone, fitted, state_tone, width};

/// Columns between two tables.
const GAP: usize = 3;
/// Minimum width for tables beside the list.
const NARROWEST: usize = 56;

/// A table with column headings.
struct Table {
    head: Vec<&'static str>,
    rows: Vec<Vec<Span>>,
}

impl Table {
    fn widths(&self) -> Vec<usize> {
        let cell = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            let widest = cells.map(|(_, text)| width(text)).max().unwrap_or(0);
            widest.max(width(self.head[column]))
        };
        (0..self.head.len()).map(cell).collect()
    }

    fn columns(&self) -> usize {
        let taken = self.widths().into_iter().filter(|width| *width > 0);
        taken.map(|width| width + 2).sum::<usize>().saturating_sub(2)
    }

    /// The table with its headings, in at most `height` rows. If rows are left out, the last line gives their number.
    fn lines(&self, (columns, height): (usize, usize)) -> Vec<Vec<Span>> {
        let widths = self.widths();
        let line = |cells: Vec<Span>| {
            let last = cells.iter().rposition(|(_, text)| !text.is_empty()).unwrap_or(0);
            let cells = cells.into_iter().zip(&widths).enumerate().take(last + 1);
            let padded = cells.flat_map(|(column, ((tone, text), wide))| {
                // No trailing spaces.
                let pad = if column == last { 0 } else { wide + 2 - width(&text) };
                [(tone, text), (Tone::Plain, " ".repeat(pad))]
            });
            fitted(padded.collect(), columns)
        };
        let head = self.head.iter().map(|name| (Tone::Faint, (*name).to_owned())).collect();
        let most = height.saturating_sub(1);
        let shown = match self.rows.len() > most {
            true => most.saturating_sub(1),
            false => self.rows.len(),
        };
        let mut lines = vec![line(head)];
        lines.extend(self.rows.iter().take(shown).cloned().map(line));
        if shown < self.rows.len() {
            lines.push(vec![(Tone::Faint, format!("and {} more", self.rows.len() - shown))]);
        }
        lines.truncate(height);
        lines
    }
}

fn plain(text: &str) -> Span {
    (Tone::Plain, one_line(text).into_owned())
}

/// The nodes. `has_reasons` adds a column that tells why a node is unreachable.
fn nodes(seen: &Overview, has_reasons: bool) -> Table {
    let row = |node: &NodeRow| {
        let mut row = vec![plain(&node.name), plain(&node.role), node.seen.word()];
        if let (true, NodeOverview::Unreachable(why)) = (has_reasons, &node.seen) {
            row.push((Tone::Faint, one_line(why).into_owned()));
        }
        row
    };
    Table {
        head: vec!["NODE", "ROLE", "STATE", ""],
        rows: seen.nodes.iter().map(row).collect(),
    }
}

/// The backups, newest first: all columns if they fit, else the three most important ones.
fn backups(seen: &Overview, now: Timestamp, columns: usize) -> Table {
    let ours = match (&seen.store, seen.cluster()) {
        (StoreOverview::Listed(listed), Some(cluster)) => rows::of_cluster(listed, cluster),
        _ => vec![],
    };
    let row = |backup: &&kbo::cli::status::Listed| -> Vec<Span> {
        let cells = rows::row(backup, now).into_iter().enumerate();
        let tone = |column, cell: &str| match column {
            rows::STATE => state_tone(cell),
            _ => Tone::Plain,
        };
        cells
            .map(|(column, cell)| (tone(column, &cell), one_line(&cell).into_owned()))
            .collect()
    };
    let whole = Table {
        head: rows::HEAD.to_vec(),
        rows: ours.iter().map(row).collect(),
    };
    // The remarks may be truncated.
    let remarks = whole.widths().last().copied().unwrap_or(0);
    if whole.columns() - remarks <= columns {
        return whole;
    }
    let few = |row: &Vec<Span>| [0, rows::STATE, 1].map(|column| row[column].clone()).to_vec();
    Table {
        head: [0, rows::STATE, 1].map(|column| rows::HEAD[column]).to_vec(),
        rows: whole.rows.iter().map(few).collect(),
    }
}

fn runs(seen: &Overview, now: Timestamp) -> Table {
    let row = |run: &kbo::cli::types::RunRecord| {
        let tone = if run.outcome.is_done() { Tone::Good } else { Tone::Bad };
        vec![
            plain(run.kind.as_str()),
            plain(&ago(run.ended, now)),
            (tone, run.outcome.as_str().to_owned()),
            plain(&run.verdict),
        ]
    };
    Table {
        head: vec!["LAST RUN", "ENDED", "OUTCOME", ""],
        rows: seen.runs.iter().map(row).collect(),
    }
}

/// First column of the tables beside a list of the given width; `None` if there is not enough room.
pub(super) fn beside(columns: usize, list: usize) -> Option<usize> {
    let from = list + GAP;
    (from + NARROWEST <= columns).then_some(from)
}

/// Draws all tables, one below the other, beside the list.
pub(super) fn draw_beside(frame: &mut Frame<'_>, seen: &Overview, place: Rect) {
    let now = Timestamp::now();
    let (columns, mut left) = (usize::from(place.width), usize::from(place.height));
    let (nodes, runs, backups) = (nodes(seen, true), runs(seen, now), backups(seen, now, columns));
    let mut lines: Vec<Vec<Span>> = vec![];
    for table in [nodes, runs, backups] {
        if table.rows.is_empty() || left < 3 {
            continue;
        }
        let mut shown = table.lines((columns, left));
        shown.push(vec![]);
        left = left.saturating_sub(shown.len());
        lines.extend(shown);
    }
    draw(frame, lines, place);
}

/// Number of rows for the tables above a list, if `spare` rows are free.
pub(super) fn rows_above(seen: &Overview, spare: usize) -> usize {
    let backups = match &seen.store {
        StoreOverview::Listed(listed) => listed.len(),
        _ => 0,
    };
    // Includes the headings and an empty row below.
    let wanted = seen.nodes.len().max(backups.min(seen.nodes.len().max(6))) + 2;
    match seen.nodes.is_empty() || spare < 5 {
        true => 0,
        false => wanted.min(spare),
    }
}

/// Draws the nodes and the backups side by side, above the list.
pub(super) fn draw_above(frame: &mut Frame<'_>, seen: &Overview, place: Rect) {
    let (columns, height) = (usize::from(place.width), usize::from(place.height).saturating_sub(1));
    let nodes = nodes(seen, false);
    let taken = nodes.columns().min(columns);
    draw(frame, nodes.lines((taken, height)), place);
    let from = taken + GAP;
    let Some(left) = columns.checked_sub(from).filter(|left| *left >= 16) else {
        return;
    };
    let backups = backups(seen, Timestamp::now(), left);
    if !backups.rows.is_empty() {
        let x = place.x + u16::try_from(from).unwrap_or(u16::MAX);
        let place = Rect::new(x, place.y, place.right().saturating_sub(x), place.height);
        draw(frame, backups.lines((left, height)), place);
    }
}

fn draw(frame: &mut Frame<'_>, lines: Vec<Vec<Span>>, place: Rect) {
    let piece = |(tone, text): Span| Piece::styled(text, page::style(tone));
    let lines = lines
        .into_iter()
        .map(|line| Line::from_iter(line.into_iter().map(piece)));
    frame.render_widget(
        Paragraph::new(lines.collect::<Vec<_>>()),
        place.intersection(frame.area()),
    );
}
