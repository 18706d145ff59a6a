//! What the nodes of a rehearsal leave in their folders: whether they have ended, and why.

#[cfg(target_os = "linux")]
pub(crate) mod of_nodes;

use std::collections::VecDeque;
use std::io::BufRead;

use kbo_core::text::{clip, one_line};

pub(crate) fn last_errors(log: impl BufRead) -> Option<String> {
    const LINES: usize = 4;
    let (mut kept, mut is_error) = (VecDeque::new(), true);
    for line in log.split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        // Entries begin with their time. Other lines belong to the entry before them, or are from Java itself.
        let entry = line
            .strip_prefix("[2")
            .and_then(|rest| rest.split_once("] "))
            .map(|(_, entry)| entry);
        if let Some(entry) = entry {
            // Nodes that start at once on a busy machine log these, whatever their data.
            let is_usual = entry.contains("Exceptionally slow") || entry.contains("apiKey=CONTROLLER_REGISTRATION");
            is_error = !is_usual && (entry.starts_with("ERROR") || entry.starts_with("FATAL"));
        }
        let text = entry.unwrap_or(&line);
        let is_told = is_error || text.starts_with("Exception in thread");
        let text = clip(&one_line(text), 300).into_owned();
        if is_told && !line.is_empty() && !line.starts_with(['\t', ' ']) && !kept.contains(&text) {
            kept.push_back(text);
            kept.drain(..kept.len().saturating_sub(LINES));
        }
    }
    (!kept.is_empty()).then(|| Vec::from(kept).join("; "))
}
