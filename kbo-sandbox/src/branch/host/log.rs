//! What a JVM logs, and which of its Kafkas has logged it.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;

use kbo_core::text::clip;

use crate::drill::logs::last_errors;

/// Lines that are kept for messages: of the JVM, and of each branch. The container's log has more.
const LINES: usize = 400;
const LINES_OF_A_BRANCH: usize = 40;

#[derive(Default)]
pub(crate) struct Log {
    all: VecDeque<String>,
    /// The name and the lines of each branch, by the file of its properties.
    branches: BTreeMap<String, (String, VecDeque<String>)>,
}

fn keep(lines: &mut VecDeque<String>, line: String, most: usize) {
    lines.push_back(line);
    lines.drain(..lines.len().saturating_sub(most));
}

impl Log {
    /// `file` is that of the Kafka whose thread has written the line.
    pub(crate) fn note(&mut self, file: &str, line: &str) {
        let mut label = String::new();
        if let Some((name, lines)) = self.branches.get_mut(file) {
            label = format!("{name}: ");
            // The frames of a stack say nothing about the test.
            if !line.is_empty() && !line.starts_with(['\t', ' ']) {
                keep(lines, clip(line, 1000).into_owned(), LINES_OF_A_BRANCH);
            }
        }
        let _ = writeln!(std::io::stdout(), "{label}{line}");
        keep(&mut self.all, format!("{line}\n"), LINES);
    }

    pub(crate) fn begin(&mut self, file: String, name: &str) {
        self.branches.insert(file, (name.to_owned(), VecDeque::new()));
    }

    pub(crate) fn end(&mut self, file: &str) {
        self.branches.remove(file);
    }

    pub(crate) fn of(&self, file: &str) -> Vec<String> {
        self.branches
            .get(file)
            .map(|(_, lines)| lines.clone().into())
            .unwrap_or_default()
    }

    pub(crate) fn errors(&self) -> String {
        last_errors(String::from_iter(self.all.iter().cloned()).as_bytes())
            .unwrap_or_else(|| "its log has no error".to_owned())
    }
}
