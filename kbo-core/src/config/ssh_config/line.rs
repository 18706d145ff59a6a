//! Splits a line of ssh_config into words.

/// A setting, or the beginning of a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Line {
    /// `line 7 of ~/.ssh/config`
    pub(super) place: String,
    /// In lower case.
    pub(super) keyword: String,
    /// Empty if a quote is not closed.
    pub(super) words: Vec<String>,
    /// The text after the keyword, unchanged.
    pub(super) rest: String,
    /// For an `Include`: the lines of each included file.
    pub(super) included: Vec<Vec<Line>>,
}

impl Line {
    /// Parses a line; `None` for comments and empty lines.
    pub(super) fn read(text: &str, file: &str, number: usize) -> Option<Self> {
        let text = text.trim();
        if text.is_empty() || text.starts_with('#') {
            return None;
        }
        let end = text.find(|c: char| c.is_whitespace() || c == '=');
        let (keyword, rest) = text.split_at(end.unwrap_or(text.len()));
        // An optional equals sign separates keyword and value.
        let rest = rest.trim_start();
        let rest = rest.strip_prefix('=').unwrap_or(rest).trim_start();
        Some(Self {
            place: format!("line {number} of {file}"),
            keyword: keyword.to_ascii_lowercase(),
            words: words(rest).unwrap_or_default(),
            rest: rest.to_owned(),
            included: vec![],
        })
    }
}

/// Splits a text into words like ssh does, with quotes, backslashes and a trailing comment. `None` if a quote is not
/// closed.
pub(super) fn words(text: &str) -> Option<Vec<String>> {
    let mut words = vec![];
    let mut chars = text.chars().peekable();
    loop {
        while chars.next_if(|c| c.is_whitespace()).is_some() {}
        if matches!(chars.peek(), None | Some('#')) {
            return Some(words);
        }
        let mut word = String::new();
        let mut quote = None;
        while let Some(c) = chars.next() {
            match (quote, c) {
                (None, c) if c.is_whitespace() => break,
                (None, '"' | '\'') => quote = Some(c),
                (Some(open), c) if c == open => quote = None,
                (_, '\\') => {
                    let escaped = |next: &char| matches!(next, '"' | '\'' | '\\') || (quote.is_none() && *next == ' ');
                    word.push(chars.next_if(escaped).unwrap_or('\\'));
                }
                (_, c) => word.push(c),
            }
        }
        if quote.is_some() {
            return None;
        }
        words.push(word);
    }
}
