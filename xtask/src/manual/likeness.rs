//! What may differ between two runs of a session: ids, times, sizes, and where a line is broken.

use std::sync::LazyLock;

use regex_lite::{Captures, Regex};

/// Lines that only a slow run prints.
const PASSING: &str = r"(?m)^ +waiting for [^(]*\(\d+ s so far\)\n|^ +that took \d+ s\n|^waiting up to \d+ s: .*\n(  .*\n)*|^ +.*B/s.*\n|^ +\S+ its broker waited in vain[\s\S]*?that\s+wait\n";

/// What varies, in the order in which it is masked. A group named `kept` only says where.
const VARYING: [&str; 12] = [
    // A partition's leader epoch counts the restarts that earlier pages caused.
    r"(?<kept>EPOCH START END HIGH WATERMARK RECORDS SIZE (\S+ ){5})\d+",
    r"\d{8}T\d{6}Z(-\d+)?",
    r"\d{4}[-/]\d\d[-/]\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z| UTC)?)?|\d\d:\d\d:\d\d\.\d+",
    // The versions of kbo, Kafka and Docker, but no address.
    r" \d+\.\d+\.\d+(\+\w+)?([ :]|$)",
    // The port of a branch.
    r"127\.0\.0\.1:\d{5}",
    // The ids of Kafka, but no name of a metric.
    r"[\w-]{22,}",
    // Other ids, and milliseconds since 1970.
    r"\b[0-9a-f]{8,}\b",
    r"just now|(in )?\b\d+(\.\d+)? (ms|s|min|h|d)\b( \d+ (min|h)\b)?( ago)?",
    r"\b\d+(\.\d+)? ([KMG]i)?B\b",
    // The number of files before two sizes in a table: it depends on what Kafka has flushed.
    r"\b\d+ # #",
    // What a repository needs, and what a rehearsal reads with Kafka's own topics.
    r"\b\d+ (files|chunks?|packs?|writes?|listings?|reads?|removals?)\b|\d+ records in \d+ partitions",
    // A result leaves out the sizes that say nothing.
    r"#(, # (read|sent|reused))+",
];

#[expect(clippy::expect_used, reason = "the patterns are constants")]
fn compiled(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Output as a page shows it.
pub(super) fn shown(output: &str) -> String {
    static SKIPPED: LazyLock<Regex> = LazyLock::new(|| compiled(PASSING));
    let output = SKIPPED.replace_all(output, "");
    output.lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// The words of an output that are the same in every run.
pub(super) fn essence(output: &str) -> Vec<String> {
    static MASKS: LazyLock<[Regex; VARYING.len()]> = LazyLock::new(|| VARYING.map(compiled));
    let text = Vec::from_iter(output.split_whitespace()).join(" ");
    let masked = |found: &Captures<'_>| {
        if found[0].starts_with("kbo_") {
            found[0].to_owned()
        } else {
            format!("{}#", found.name("kept").map_or("", |kept| kept.as_str()))
        }
    };
    let masked = MASKS
        .iter()
        .fold(text, |text, mask| mask.replace_all(&text, masked).into_owned());
    // kbo drops the semicolon where it breaks a line.
    masked.replace(';', "").split(' ').map(str::to_owned).collect()
}

#[test]
fn ids_times_and_sizes_may_differ_and_words_and_counts_may_not() {
    let one =
        "restore of 20261122T030000Z done, cluster down 5.1 s, 900 B sent; served: 2 topics, 1,200 records, just now\n";
    let other = "restore of 20270101T000000Z done, cluster down 12.0 s, 1.2 KiB sent\n  served: 2 topics, 1,200 records, 1 min ago\n";
    assert_eq!(essence(one), essence(other));
    for (word, changed) in [("done", "failed"), ("1,200", "1,199"), ("2 topics", "1 topics")] {
        assert_ne!(essence(one), essence(&one.replace(word, changed)));
    }
}
