//! Colours, if the terminal has them and NO_COLOR is not set. They only emphasise words; nothing is expressed by
//! colour alone.

use std::io::IsTerminal;

use ratatui::text::Line;

/// Meaning of a text, shown by its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Tone {
    #[default]
    Plain,
    Strong,
    Good,
    Warning,
    Bad,
    Faint,
}

/// A piece of a line.
pub(crate) type Span = (Tone, String);

/// Tone of a backup's state, which begins with its condition.
pub(crate) fn state_tone(state: &str) -> Tone {
    match state.split(',').next() {
        Some("good") => Tone::Good,
        Some("unclean") => Tone::Warning,
        Some("damaged" | "failed") => Tone::Bad,
        _ => Tone::Plain,
    }
}

/// Whether colours may be written to a stream.
pub(crate) fn has_colours(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && are_wanted()
}

/// Whether the environment allows colours.
pub(crate) fn are_wanted() -> bool {
    let is_refused = std::env::var_os("NO_COLOR").is_some_and(|wanted| !wanted.is_empty());
    !is_refused && !is_monochrome(&std::env::var("TERM").unwrap_or_default())
}

fn is_monochrome(term: &str) -> bool {
    matches!(term, "" | "dumb" | "vt100" | "vt102" | "vt220") || term.ends_with("-m") || term.ends_with("-mono")
}

/// Joins the pieces of a line, with colour codes if wanted. The texts must be printable.
pub(crate) fn painted(spans: &[Span], has_colours: bool) -> String {
    let paint = |(tone, text): &Span| match code(*tone).filter(|_| has_colours && !text.is_empty()) {
        Some(code) => format!("\u{1b}[{code}m{text}\u{1b}[0m"),
        None => text.clone(),
    };
    spans.iter().map(paint).collect()
}

fn code(tone: Tone) -> Option<&'static str> {
    match tone {
        Tone::Plain => None,
        Tone::Strong => Some("1"),
        Tone::Good => Some("32"),
        Tone::Warning => Some("33"),
        Tone::Bad => Some("1;31"),
        Tone::Faint => Some("2"),
    }
}

/// Width of a text in terminal columns.
pub(crate) fn width(text: &str) -> usize {
    Line::raw(text).width()
}

/// Truncates a line to the given width and marks the cut with `…`. Control characters become spaces.
pub(crate) fn cut(text: &str, columns: usize) -> String {
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    match width(&text) <= columns {
        true => text,
        false => begun(&text, columns),
    }
}

/// The beginning of a text that is too long, with `…` at its end.
fn begun(text: &str, columns: usize) -> String {
    let mut short = String::new();
    for c in text.chars() {
        let longer = format!("{short}{c}");
        if width(&longer) + 1 > columns {
            break;
        }
        short = longer;
    }
    if columns > 0 { short + "…" } else { short }
}

/// Like [`cut`], for a line in several pieces.
pub(crate) fn fitted(spans: Vec<Span>, columns: usize) -> Vec<Span> {
    let all: usize = spans.iter().map(|(_, text)| width(text)).sum();
    if all <= columns {
        return spans;
    }
    let (mut left, mut fitted) = (columns, vec![]);
    for (tone, text) in spans {
        let taken = width(&text);
        // The `…` needs a column, too.
        if taken >= left {
            fitted.push((tone, begun(&text, left)));
            break;
        }
        left -= taken;
        fitted.push((tone, text));
    }
    fitted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_where_the_terminal_ends() {
        assert_eq!(cut("state", 5), "state");
        assert_eq!(cut("states", 5), "stat…");
        assert_eq!(cut("日本語", 5), "日本…");
        assert_eq!(cut("a\x1b[2Jb\n", 20), "a [2Jb ");
        assert_eq!(cut("x", 0), "");
    }

    #[test]
    fn a_line_of_pieces_is_cut_as_a_whole_and_painted_only_where_there_are_colours() {
        let line = vec![(Tone::Strong, "stopping".to_owned()), (Tone::Faint, " b1".to_owned())];
        for columns in 0..14 {
            let fitted = fitted(line.clone(), columns);
            let text = painted(&fitted, false);
            assert_eq!(text, cut("stopping b1", columns), "{columns}");
        }
        assert_eq!(painted(&line, true), "\u{1b}[1mstopping\u{1b}[0m\u{1b}[2m b1\u{1b}[0m");
    }

    #[test]
    fn a_terminal_that_says_so_gets_no_colours() {
        assert!(["", "dumb", "vt100", "xterm-mono"].into_iter().all(is_monochrome));
        assert!(
            !["xterm-256color", "screen", "linux", "vte-256color"]
                .into_iter()
                .any(is_monochrome)
        );
    }
}
