//! What xtask/src/bench/results.md shows of the results. It depends on played.json alone, so that a test can hold the page against that file.

use std::fs;

use anyhow::{Context, Result};

use super::cell::Cell;
use super::chart;
use super::results::Results;
use crate::bench::table::{amount, markdown, of_figures};
use crate::{lab, reliability};

const CHART: &str = "docs/images/performance.svg";

/// The backups of a round, by their keys and names.
pub(super) const STEPS: [(&str, &str); 3] = [
    ("first", "first backup"),
    ("same", "nothing changed"),
    ("more", "1 % more records"),
];

pub(super) fn write(results: &Results) -> Result<()> {
    let path = lab::workspace()?.join(CHART);
    fs::write(&path, chart::svg(results)).with_context(|| format!("cannot write {}", path.display()))?;
    reliability::replace_figures("bench change", &tables(results))
}

pub(super) fn tables(results: &Results) -> String {
    let setting: Vec<_> = std::iter::once(&results.machine)
        .chain(&results.peers)
        .cloned()
        .collect();
    let figures = |word: &str| of_figures(results.figures.values().filter(|figure| figure.name.contains(word)));
    let tables = [
        (
            "### Backups beside restic and borg\n\n\
             Each row is the same backup, taken by each of the three tools. \"Read by kbo\" is the share of the data that kbo had to read.",
            backups(results),
        ),
        (
            "### Restores and resets beside a restart\n\n\
             Each command takes the cluster back by 1 % of its records. The first reset follows the backup directly, and is measured once.",
            restores(results),
        ),
        (
            "### Whole restores, archives, and the backup after a restore\n\n\
             A restore onto empty brokers leaves them stopped. Both it and restic's end when all files are on the disk.",
            others(results),
        ),
        (
            "### Memory of these commands\n\n\
             This is the most memory that any of the backups, restores and resets above has needed. On the central machine kbo starts\n\
             a second process, which reads and writes the store, so the table adds the two up.",
            memory(results),
        ),
        (
            "### Memory with 16 nodes, and with a bucket\n\n\
             This is the most memory for a first backup of a stopped cluster, and for its restore onto empty brokers.",
            figures("memory"),
        ),
        (
            "### A repository with 2,000 backups\n\n\
             The same commands run on a repository with 2,000 backups and on one with 10. Only some rotations include a prune.",
            figures("2,000"),
        ),
        (
            "### The 500th reset\n\n\
             Between the two figures, twenty restores move the producer ids as far as 500 resets do.",
            figures("500th"),
        ),
    ];
    // A part that was not measured has only the two lines of its head.
    let tables = tables.into_iter().filter(|(_, table)| table.lines().count() > 2);
    let mut parts = vec![setting.join(", ")];
    parts.extend(tables.map(|(text, table)| format!("{text}\n\n{table}")));
    parts.push(format!("Measured on commit {}.", results.commit));
    parts.join("\n\n")
}

fn cluster(cell: Cell) -> String {
    format!("{}, {} MB", cell.name(), cell.mb)
}

fn backups(results: &Results) -> String {
    let row = |cell, (step, name): (&str, &str)| {
        let of = |quantity: &str, unit| Some(amount(results.value(cell, &format!("{step}.{quantity}"))?, unit));
        Some([
            name.to_owned(),
            cluster(cell),
            of("kbo", "s")?,
            of("restic", "s")?,
            of("borg", "s")?,
            of("read", "%")?,
            results.value(cell, "backups.rounds")?.to_string(),
        ])
    };
    let rows = STEPS
        .into_iter()
        .flat_map(|step| results.cells().filter_map(move |cell| row(cell, step)));
    let head = [
        "Backup",
        "Cluster, data a broker",
        "kbo",
        "restic",
        "borg",
        "Read by kbo",
        "Rounds",
    ];
    markdown(head, &rows.collect::<Vec<_>>())
}

fn restores(results: &Results) -> String {
    let row = |cell, store: &str| {
        let value = |key: &str| results.value(cell, &format!("{store}.{key}"));
        let of = |key, unit| Some(amount(value(key)?, unit));
        Some([
            store.to_owned(),
            cluster(cell),
            of("restart", "s")?,
            of("restore.kbo", "s")?,
            of("first-reset.kbo", "s")?,
            of("reset.kbo", "s")?,
            of("restore.sent", "%")?,
            of("reset.disk", "%")?,
            value("rounds")?.to_string(),
        ])
    };
    let stores = ["repository", "archives"].into_iter();
    let rows = stores.flat_map(|store| results.cells().filter_map(move |cell| row(cell, store)));
    let head = [
        "From",
        "Cluster, data a broker",
        "Restart",
        "Restore",
        "First reset",
        "Later reset",
        "Sent by a restore",
        "Further disk for a reset",
        "Rounds",
    ];
    markdown(head, &rows.collect::<Vec<_>>())
}

fn others(results: &Results) -> String {
    let steps = [
        ("empty", "restore onto empty brokers", "`restic restore`", "empty.peer"),
        (
            "tar",
            "backup into archives",
            "`ssh node 'tar \\| zstd -1'`",
            "tar.peer",
        ),
        (
            "after",
            "backup after a restore",
            "a backup without a change",
            "same.kbo",
        ),
    ];
    let row = |cell, (step, name, peer, key): (&str, &str, &str, &str)| {
        let seconds = |key: &str| Some(amount(results.value(cell, key)?, "s"));
        let rounds = results.value(cell, &format!("{step}.rounds")).unwrap_or(1.0);
        Some([
            name.to_owned(),
            cluster(cell),
            seconds(&format!("{step}.kbo"))?,
            peer.to_owned(),
            seconds(key)?,
            rounds.to_string(),
        ])
    };
    let rows = steps
        .into_iter()
        .flat_map(|step| results.cells().filter_map(move |cell| row(cell, step)));
    markdown(
        [
            "What",
            "Cluster, data a broker",
            "kbo",
            "Compared with",
            "Its figure",
            "Rounds",
        ],
        &Vec::from_iter(rows),
    )
}

fn memory(results: &Results) -> String {
    let row = |cell| {
        let of = |quantity| Some(amount(results.peak(cell, quantity)?, "MiB"));
        Some([cluster(cell), of("centre")?, of("agent")?])
    };
    let head = ["Cluster, data a broker", "kbo and its store's process", "An agent"];
    markdown(head, &results.cells().filter_map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_and_its_chart_show_what_was_measured() {
        let results = Results::kept().unwrap();
        let read = |name: &str| fs::read_to_string(lab::workspace().unwrap().join(name)).unwrap();
        let block = format!(
            "<!-- cargo xtask bench change -->\n\n{}\n\n<!-- end -->",
            tables(&results)
        );
        let hint = "run `cargo xtask bench change --rewrite`";
        assert!(read("xtask/src/bench/results.md").contains(&block), "{hint}");
        assert_eq!(read(CHART), chart::svg(&results), "{hint}");
    }
}
