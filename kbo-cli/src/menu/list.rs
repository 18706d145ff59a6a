//! A list in which one or several rows can be chosen.

use std::collections::BTreeSet;

use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::{Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::Paragraph;

use super::header::Overview;
use super::page::{self, Wanted};
use super::screen::{Gone, Key, Screen};
use crate::paint::{Tone, cut, width};

/// The contents of a list page.
#[derive(Debug, Clone, Default)]
pub(super) struct List {
    /// The title above the list.
    pub(super) title: String,
    /// Column headings.
    pub(super) head: Option<String>,
    pub(super) rows: Vec<String>,
    /// What Esc does here, for the key line: `back` or `quit`.
    pub(super) back: &'static str,
    /// A message about the previous action, shown beside the title.
    pub(super) note: Option<String>,
}

/// The operator's choice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Chosen {
    /// The row with this index.
    Row(usize),
    /// Esc: back.
    Back,
    /// Refresh the state of the cluster.
    Refresh,
}

/// The position in a list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The selected row.
    pub(super) at: usize,
    /// The first row shown.
    top: usize,
    /// The marked rows, if several can be chosen.
    marked: BTreeSet<usize>,
}

impl Place {
    pub(super) fn at(at: usize) -> Self {
        Self { at, ..Self::default() }
    }

    /// Moves the selection.
    fn go(&mut self, key: Key, rows: usize, page: usize) {
        let last = rows.saturating_sub(1);
        self.at = match key {
            // The selection wraps around.
            Key::Up | Key::Char('k') if self.at == 0 => last,
            Key::Up | Key::Char('k') => self.at - 1,
            Key::Down | Key::Char('j') if self.at >= last => 0,
            Key::Down | Key::Char('j') => self.at + 1,
            Key::PageUp => self.at.saturating_sub(page.max(1)),
            Key::PageDown => (self.at + page.max(1)).min(last),
            Key::Home | Key::Char('g') => 0,
            Key::End | Key::Char('G') => last,
            Key::Char(digit @ '1'..='9') => {
                let number = usize::from(digit as u8 - b'1');
                if number <= last { number } else { self.at }
            }
            _ => self.at,
        };
    }

    /// Scrolls just far enough to show the selected row.
    fn scroll(&mut self, rows: usize, page: usize) {
        let page = page.max(1);
        self.at = self.at.min(rows.saturating_sub(1));
        self.top = self.top.min(self.at).max((self.at + 1).saturating_sub(page));
        self.top = self.top.min(rows.saturating_sub(page));
    }
}

/// Lets the operator choose one row. `place` holds the selection and keeps it for the next call.
pub(super) fn choose(
    screen: &mut Screen,
    list: &List,
    place: &mut Place,
    mut seen: impl FnMut() -> Overview,
) -> Result<Chosen, Gone> {
    loop {
        let keys = format!("↑↓ move  Enter choose  r refresh  Esc {}  Ctrl-C quit", list.back);
        let page = shown(screen, list, place, &seen(), &keys, false)?;
        match screen.key()? {
            Some(Key::Enter | Key::Right) if !list.rows.is_empty() => return Ok(Chosen::Row(place.at)),
            Some(Key::Back | Key::Left | Key::Char('q')) => return Ok(Chosen::Back),
            Some(Key::Char('r')) => return Ok(Chosen::Refresh),
            Some(key) => place.go(key, list.rows.len(), page),
            None => {}
        }
    }
}

/// Lets the operator mark several rows. None are marked at first, and at least one is required. Returns `None` if Esc
/// was pressed.
pub(super) fn choose_several(
    screen: &mut Screen,
    list: &mut List,
    mut seen: impl FnMut() -> Overview,
) -> Result<Option<BTreeSet<usize>>, Gone> {
    let mut place = Place::default();
    loop {
        let keys = format!(
            "↑↓ move  Space mark  a all  Enter continue  Esc {}  Ctrl-C quit",
            list.back
        );
        let page = shown(screen, list, &mut place, &seen(), &keys, true)?;
        match screen.key()? {
            Some(Key::Enter) if place.marked.is_empty() => {
                list.note = Some("mark nodes with Space first".to_owned());
            }
            Some(Key::Enter) => return Ok(Some(place.marked)),
            Some(Key::Back | Key::Left | Key::Char('q')) => return Ok(None),
            Some(Key::Char(' ')) => {
                list.note = None;
                if !place.marked.remove(&place.at) {
                    place.marked.insert(place.at);
                }
            }
            Some(Key::Char('a')) => {
                place.marked = match place.marked.len() == list.rows.len() {
                    true => BTreeSet::new(),
                    false => (0..list.rows.len()).collect(),
                };
            }
            Some(key) => place.go(key, list.rows.len(), page),
            None => {}
        }
    }
}

/// Draws the list. Returns the number of rows that fit.
fn shown(
    screen: &mut Screen,
    list: &List,
    place: &mut Place,
    seen: &Overview,
    keys: &str,
    several: bool,
) -> Result<usize, Gone> {
    let mut page = 1;
    screen.draw(|frame| page = draw(frame, list, place, seen, keys, several))?;
    Ok(page)
}

fn draw(frame: &mut Frame<'_>, list: &List, place: &mut Place, seen: &Overview, keys: &str, several: bool) -> usize {
    let above = usize::from(list.head.is_some());
    let wanted = list.rows.len().max(1) + above;
    let title = match &list.note {
        Some(note) => format!("{}: {note}", list.title),
        None => list.title.clone(),
    };
    // Only the layout tells whether rows are hidden. If so, the title shows the position.
    let height = usize::from(frame.area().height);
    let head = seen.lines(jiff::Timestamp::now()).len();
    let fits = page::shares(height, head, wanted).body.saturating_sub(above);
    let title = match list.rows.len() > fits {
        true => format!("{title}  ({} of {})", place.at + 1, list.rows.len()),
        false => title,
    };
    let longest = list
        .rows
        .iter()
        .chain(&list.head)
        .map(|row| width(row))
        .max()
        .unwrap_or(0);
    // Includes the selection bar and the marks.
    let columns = longest + if several { 6 } else { 2 };
    let wanted = Wanted { rows: wanted, columns };
    let body = page::frame(frame, seen, &title, keys, wanted);
    let columns = usize::from(body.width);
    let mut lines: Vec<(String, Style)> = vec![];
    // A single row is used for the selected entry, not for the headings.
    let above = above.min(usize::from(body.height).saturating_sub(1));
    if above == 1 {
        let head = list.head.as_deref().unwrap_or_default();
        lines.push((format!("  {head}"), page::style(Tone::Faint)));
    }
    let rows = usize::from(body.height).saturating_sub(above);
    place.scroll(list.rows.len(), rows);
    for (number, row) in list.rows.iter().enumerate().skip(place.top).take(rows) {
        let bar = if number == place.at { ">" } else { " " };
        let mark = match (several, place.marked.contains(&number)) {
            (false, _) => "",
            (true, true) => "[x] ",
            (true, false) => "[ ] ",
        };
        let style = match number == place.at {
            true => Style::default().add_modifier(Modifier::REVERSED),
            false => Style::default(),
        };
        lines.push((format!("{bar} {mark}{row}"), style));
    }
    if list.rows.is_empty() {
        lines.push(("  nothing here".to_owned(), Style::default()));
    }
    for (y, (text, style)) in (body.y..).zip(lines) {
        let place = Rect::new(0, y, body.width, 1).intersection(body);
        frame.render_widget(Paragraph::new(Line::styled(cut(&text, columns), style)), place);
    }
    rows
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn list(rows: usize) -> List {
        List {
            title: "Title".to_owned(),
            rows: (1..=rows).map(|number| format!("row {number}")).collect(),
            back: "back",
            ..List::default()
        }
    }

    /// The lines on a terminal of this size.
    fn drawn(list: &List, place: &mut Place, size: (u16, u16)) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).unwrap();
        terminal
            .draw(|frame| _ = draw(frame, list, place, &Overview::default(), "keys", false))
            .unwrap();
        let buffer = terminal.backend().buffer();
        let cells = buffer.content().chunks(usize::from(size.0).max(1));
        cells
            .map(|row| {
                row.iter()
                    .map(ratatui::buffer::Cell::symbol)
                    .collect::<String>()
                    .trim_end()
                    .to_owned()
            })
            .collect()
    }

    #[test]
    fn a_list_longer_than_the_terminal_scrolls_and_says_where_one_is() {
        let list = list(40);
        let mut place = Place::default();
        let first = drawn(&list, &mut place, (40, 10));
        assert!(first.contains(&"> row 1".to_owned()), "{first:?}");
        assert!(first.iter().any(|line| line.contains("(1 of 40)")), "{first:?}");
        for _ in 0..39 {
            place.go(Key::Down, 40, 5);
            let now = drawn(&list, &mut place, (40, 10));
            assert!(now.contains(&format!("> row {}", place.at + 1)), "{now:?}");
        }
        assert_eq!(place.at, 39);
        place.go(Key::Down, 40, 5);
        assert_eq!(place.at, 0, "round");
        place.go(Key::Up, 40, 5);
        assert_eq!(place.at, 39);
        for (key, at) in [
            (Key::PageUp, 34),
            (Key::Home, 0),
            (Key::PageDown, 5),
            (Key::End, 39),
            (Key::Char('3'), 2),
        ] {
            place.go(key, 40, 5);
            assert_eq!(place.at, at, "{key:?}");
        }
    }

    #[test]
    fn the_chosen_row_is_seen_on_any_terminal_that_has_a_row() {
        for height in 1..12 {
            for width in [1, 2, 20, 300] {
                let mut place = Place::at(7);
                let seen = drawn(&list(9), &mut place, (width, height));
                assert!(
                    seen.iter().any(|line| line.starts_with('>') || width < 2),
                    "{height}x{width}: {seen:?}"
                );
            }
        }
    }

    #[test]
    fn a_list_that_got_shorter_keeps_the_bar_inside() {
        let mut place = Place::at(30);
        let seen = drawn(&list(2), &mut place, (20, 8));
        assert_eq!(place.at, 1);
        assert!(seen.contains(&"> row 2".to_owned()), "{seen:?}");
        let seen = drawn(&list(0), &mut place, (20, 8));
        assert!(seen.contains(&"  nothing here".to_owned()), "{seen:?}");
    }
}
