//! Folders in a log dir that are not Kafka's, such as the copy of a partition that somebody made before the restore. No backup has them.

use crate::inventory::Dataset;
use crate::orchestrator::facts::Look;
use crate::plan::Previous;
use crate::preflight::Finding;
use crate::text::some_of;

/// Names them, and returns what becomes of the replaced data: unless the user has decided that, they stay, and these folders with them.
pub(super) fn spare(previous: Previous, datasets: &[Dataset], look: &mut Look) -> Previous {
    let mut chosen = previous;
    for (node, facts) in look.facts.reached() {
        for dir in facts.dirs.iter().filter(|dir| datasets.contains(&dir.dataset)) {
            let mut foreign = dir.unknown_dirs.clone();
            foreign.retain(|name| name != "lost+found");
            if foreign.is_empty() {
                continue;
            }
            let fate = if previous == Previous::Discard {
                "--discard-previous deletes them"
            } else {
                chosen = Previous::Keep;
                "all that this run replaces is kept until `kbo previous discard`"
            };
            let (path, foreign) = (&dir.path, some_of(&foreign));
            let text = format!("{path} has folders that are not Kafka's, and that no backup has: {foreign}; {fate}");
            look.findings.push(Finding::warning(text).on(node));
        }
    }
    chosen
}
