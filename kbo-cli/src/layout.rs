//! Breaks a long message into a short first line, with its details and hints on lines below.
//!
//! A message is one string everywhere else, as in `--json`, hooks and logs. Its details are separated by `; `, and a cause follows `: `.

/// The longest line, unless the terminal is narrower or `COLUMNS` says otherwise.
const USUAL: usize = 100;
/// Below this, the lines would be harder to read than the terminal's own wrapping.
const NARROWEST: usize = 40;
/// A label is shorter than this, and a remark that gets a line of its own is longer.
const SHORT: usize = 30;
/// The fewest words on a line: `warning:` or the name of a node alone says nothing.
const FEWEST: usize = 4;

/// How the commands in hints begin.
const PROGRAMS: [&str; 8] = [
    "kbo ",
    "sudo ",
    "docker ",
    "systemctl ",
    "ssh",
    "openssl ",
    "chmod ",
    "chown ",
];

/// The width of messages in this process.
pub(crate) fn width() -> usize {
    let set = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok());
    let terminal = rustix::termios::tcgetwinsize(std::io::stderr()).ok();
    let terminal = terminal
        .map(|size| usize::from(size.ws_col))
        .filter(|columns| *columns > 0);
    set.or(terminal.map(|columns| USUAL.min(columns - 1)))
        .map_or(USUAL, |width| width.max(NARROWEST))
}

/// A text with its hint on a line below.
pub(crate) fn with_hint(text: String, hint: Option<&str>) -> String {
    match hint {
        Some(hint) => format!("{text}\n  hint: {hint}"),
        None => text,
    }
}

/// Breaks the lines that are longer than `width`. Paths and commands stay whole, even if they are longer.
pub(crate) fn broken(text: &str, width: usize) -> String {
    let mut lines = vec![];
    for line in text.split('\n') {
        if length(line) <= width {
            lines.push(line.to_owned());
            continue;
        }
        let words = line.trim_start_matches(' ');
        let margin = line.len() - words.len();
        // What follows a label in a column of its own stays in that column.
        let label = words.find("  ").filter(|at| *at < SHORT);
        let below = margin + label.map_or(2, |at| length(words) - length(words[at..].trim_start()));
        let mut start = 0;
        let ends = gaps(words).filter(|(at, depth)| *depth == 0 && words[..*at].ends_with(';'));
        for end in ends.map(|(at, _)| at - 1).chain([words.len()]) {
            let indents = if start == 0 {
                (margin, below)
            } else {
                (below, below + 2)
            };
            wrap(&words[start..end], indents, width, &mut lines);
            start = end + 2;
        }
    }
    lines.join("\n")
}

/// Adds one detail, on as many lines as it needs. `indent` is that of its first line, and `hanging` that of the others.
fn wrap(detail: &str, (mut indent, hanging): (usize, usize), width: usize, lines: &mut Vec<String>) {
    let mut rest = detail;
    while let Some(at) = end_of_line(rest, width.saturating_sub(indent)) {
        lines.push(format!("{:indent$}{}", "", &rest[..at]));
        (rest, indent) = (&rest[at + 1..], hanging);
    }
    lines.push(format!("{:indent$}{rest}", ""));
}

/// The space at which to end the first line: before a cause, a remark or a sentence if there is one, else as late as possible.
fn end_of_line(text: &str, room: usize) -> Option<usize> {
    let (limit, _) = text.char_indices().nth(room)?;
    if is_command(text) {
        return None;
    }
    let all = || {
        gaps(text).enumerate().filter_map(|(before, gap)| {
            (before + 1 >= FEWEST || gap.0 >= SHORT || is_command(&text[gap.0 + 1..])).then_some(gap)
        })
    };
    let fitting: Vec<_> = all().take_while(|(at, _)| *at <= limit).collect();
    let is_pause = |(at, depth): &&(usize, usize)| {
        let (before, behind) = (&text[..*at], &text[at + 1..]);
        *depth == 0
            && (before.ends_with([':', '.'])
                || behind.starts_with('(') && behind.len() > SHORT && is_one_remark(behind))
    };
    let is_comma = |(at, depth): &&(usize, usize)| *depth == 0 && text[..*at].ends_with(',') && 2 * at > room;
    let best = fitting.iter().find(is_pause).or(fitting.iter().rfind(is_comma));
    best.or(fitting.last())
        .copied()
        .or_else(|| all().next())
        .map(|(at, _)| at)
}

/// Whether the text is a command without backticks, as some hints end with.
fn is_command(text: &str) -> bool {
    PROGRAMS.iter().any(|program| text.starts_with(program))
        && (text.contains(" -") || text.contains(" /"))
        && !text.contains(['`', ','])
}

fn is_one_remark(text: &str) -> bool {
    text.ends_with(')') && gaps(text).all(|(_, depth)| depth > 0)
}

/// The spaces between words outside of quotes, each with the number of parentheses around it. Padding does not count.
fn gaps(text: &str) -> impl Iterator<Item = (usize, usize)> {
    let (mut depth, mut quote) = (0usize, None);
    text.char_indices().filter_map(move |(at, c)| {
        match (c, quote) {
            (_, Some(mark)) => quote = (c != mark).then_some(mark),
            ('`' | '"', None) if text[at + 1..].contains(c) => quote = Some(c),
            ('\'', None) if text[..at].ends_with([' ', '=']) && text[at + 1..].contains(c) => quote = Some(c),
            ('(', None) => depth += 1,
            (')', None) => depth = depth.saturating_sub(1),
            (' ', None) if !text[..at].ends_with(c) && !text[at + 1..].starts_with(c) => return Some((at, depth)),
            _ => {}
        }
        None
    })
}

fn length(text: &str) -> usize {
    text.chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_result_has_its_details_causes_and_hints_below() {
        let hint = "see `docker logs kafka` for the reason, then run `kbo start kafka`";
        let text = String::from(
            "backup 20261122T030000Z failed and THE CLUSTER NEEDS MANUAL INTERVENTION: start kafka: its container has exited again; \
             down: kafka; run `kbo status`, then `kbo recover`",
        );
        assert_eq!(
            broken(&with_hint(text.clone(), Some(hint)), 100),
            "backup 20261122T030000Z failed and THE CLUSTER NEEDS MANUAL INTERVENTION:\n  \
             start kafka: its container has exited again\n  \
             down: kafka\n  \
             run `kbo status`, then `kbo recover`\n  \
             hint: see `docker logs kafka` for the reason, then run `kbo start kafka`"
        );
        assert_eq!(broken(&text, 1000), text);
    }

    #[test]
    fn commands_stay_whole_and_no_word_is_lost() {
        let command = "kbo restore latest --topic a --topic b --until '2026-11-22 03:00; or so'";
        for text in [
            format!("the backup has them, unless the topic was cut since, ü (and then; more): `{command}`; ünd"),
            format!(
                "you have to make the backup first, and afterwards: {}",
                command.replace(';', "")
            ),
        ] {
            for width in NARROWEST..120 {
                let lines = broken(&text, width);
                let words = |text: &str| Vec::from_iter(text.split_whitespace().map(|word| word.replace(';', "")));
                assert_eq!(words(&lines), words(&text));
                assert!(
                    lines.contains(command) || lines.contains(&command.replace(';', "")),
                    "{lines}"
                );
                assert!(
                    lines.lines().all(|line| length(line) <= width || line.contains("kbo")),
                    "{lines}"
                );
            }
        }
    }

    #[test]
    fn a_path_stays_whole_and_behind_its_label() {
        for text in [
            "folder     /a/path/that/is/longer/than/the/whole/line/may/be",
            "this file cannot be read: '/my backups/a; b/and some more'",
        ] {
            let path = &text[text.find(['/', '\'']).unwrap()..];
            assert!(
                broken(text, NARROWEST).contains(path) && !broken(text, NARROWEST).contains(" \n"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_value_stays_in_the_column_behind_its_label() {
        let lines = broken(
            "instant    all running nodes were frozen at once: the data are from that instant",
            60,
        );
        assert_eq!(
            lines,
            "instant    all running nodes were frozen at once:\n           the data are from that instant"
        );
    }
}
