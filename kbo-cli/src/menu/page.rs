//! Layout of a page: the state of the cluster on top, then a title, the list or field, and the keys.

use jiff::Timestamp;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::Paragraph;

use super::glance;
use super::header::Overview;
use crate::paint::{Tone, cut};

/// Minimum width of a list, so that the layout does not change with every page.
const LEAST_COLUMNS: usize = 60;

/// How the rows of the terminal are divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shares {
    /// Rows for the state, without the empty row below it.
    pub(super) head: usize,
    /// Whether there is an empty row between state and title.
    pub(super) gap: bool,
    /// Whether there is a row for the title.
    pub(super) title: bool,
    /// Rows for the list or field.
    pub(super) body: usize,
    /// Whether there is a row for the keys.
    pub(super) foot: bool,
}

impl Shares {
    /// Number of rows in use.
    fn all(&self) -> usize {
        let one_each = [self.gap, self.title, self.foot].into_iter().filter(|has| *has);
        self.head + self.body + one_each.count()
    }
}

/// Divides `height` rows by priority: one row each for the body, the state and the title, then a minimal body, the
/// keys, and the rest.
pub(super) fn shares(height: usize, head: usize, body: usize) -> Shares {
    const LEAST: usize = 4;
    let mut left = height;
    let mut take = |wanted: usize| {
        let taken = wanted.min(left);
        left -= taken;
        taken
    };
    let mut body_gets = take(body.min(1));
    let mut head_gets = take(head.min(1));
    let title = take(1) == 1;
    body_gets += take(body.min(LEAST) - body.min(1));
    let foot = take(1) == 1;
    let gap = take(1) == 1;
    // The state gets up to half of the remaining rows while the list still needs some, and all rows that the list
    // does not need.
    let wanted = body - body_gets;
    let half = left / 2;
    let more = (head - head_gets).min(half.max(left.saturating_sub(wanted)));
    left -= more;
    head_gets += more;
    body_gets += wanted.min(left);
    Shares {
        head: head_gets,
        gap,
        title,
        body: body_gets,
        foot,
    }
}

/// The size that a body needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) rows: usize,
    pub(super) columns: usize,
}

/// Draws everything except the body. Returns the area of the body. Free space shows an overview of the cluster:
/// beside the body if the terminal is wide enough, else above it.
pub(super) fn frame(frame: &mut Frame<'_>, seen: &Overview, title: &str, keys: &str, body: Wanted) -> Rect {
    let area = frame.area();
    let (width, height) = (usize::from(area.width), usize::from(area.height));
    let head = seen.lines(Timestamp::now());
    let shares = shares(height, head.len(), body.rows);
    let mut y = 0;
    let mut row = |frame: &mut Frame<'_>, text: &str, style: Style| {
        let place = Rect::new(0, y, area.width, 1).intersection(area);
        frame.render_widget(Paragraph::new(Line::styled(cut(text, width), style)), place);
        y += 1;
    };
    for (tone, text) in head.iter().take(shares.head) {
        row(frame, text, style(*tone));
    }
    if shares.gap {
        row(frame, "", Style::default());
    }
    let spare = height.saturating_sub(shares.all());
    let beside = glance::beside(width, body.columns.max(LEAST_COLUMNS)).filter(|_| shares.body + spare >= 8);
    let mut columns = area.width;
    if let Some(from) = beside {
        let from = u16::try_from(from).unwrap_or(u16::MAX);
        let rows = u16::try_from(shares.body + spare).unwrap_or(u16::MAX);
        glance::draw_beside(frame, seen, Rect::new(from, y, area.width - from, rows));
        columns = from - 1;
    } else {
        let rows = u16::try_from(glance::rows_above(seen, spare)).unwrap_or(u16::MAX);
        if rows > 0 {
            glance::draw_above(frame, seen, Rect::new(0, y, area.width, rows));
            y += rows;
        }
    }
    if shares.title {
        let place = Rect::new(0, y, columns, 1).intersection(area);
        let title = cut(title, usize::from(columns));
        let style = Style::default().add_modifier(Modifier::BOLD);
        frame.render_widget(Paragraph::new(Line::styled(title, style)), place);
        y += 1;
    }
    let rows = u16::try_from(shares.body).unwrap_or(u16::MAX);
    let body = Rect::new(0, y, columns, rows).intersection(area);
    if shares.foot {
        let last = Rect::new(0, area.height.saturating_sub(1), area.width, 1).intersection(area);
        frame.render_widget(Paragraph::new(Line::styled(cut(keys, width), style(Tone::Faint))), last);
    }
    body
}

/// Style of a tone. The words always express the same.
pub(super) fn style(tone: Tone) -> Style {
    // crossterm honours NO_COLOR but still emits colour resets, so no colours are set at all.
    let colour = |colour| match crate::paint::are_wanted() {
        false => Style::default(),
        true => Style::default().fg(colour),
    };
    match tone {
        Tone::Plain => Style::default(),
        Tone::Strong => Style::default().add_modifier(Modifier::BOLD),
        Tone::Good => colour(Color::Green),
        Tone::Warning => colour(Color::Yellow),
        Tone::Bad => colour(Color::Red).add_modifier(Modifier::BOLD),
        Tone::Faint => Style::default().add_modifier(Modifier::DIM),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_go_to_what_matters_most() {
        for height in 0..60 {
            for (head, body) in [(1, 1), (1, 8), (9, 8), (30, 41), (0, 0), (3, 100)] {
                let shares = shares(height, head, body);
                assert!(shares.all() <= height, "{height} {head} {body}: {shares:?}");
                assert!(shares.head <= head && shares.body <= body, "{shares:?}");
                if height >= 5 && head > 0 && body >= 2 {
                    assert!(
                        shares.head >= 1 && shares.body >= 2 && shares.title,
                        "{height}: {shares:?}"
                    );
                }
            }
        }
        let all = shares(24, 4, 8);
        assert_eq!((all.head, all.body, all.foot, all.gap), (4, 8, true, true));
    }
}
