//! The sections of the page, in the order in which they are read.

use std::collections::BTreeSet;

use kbo_core::manifest::BackupKind;
use kbo_core::text::{ago, counted_with_commas, human, with_commas};

use super::super::ProtectionReport;
use super::super::backups::Backup;
use super::super::contents::{Contents, Topic};
use super::super::runs::{Pause, Unit, typical};
use super::html::{Html, tag};
use super::{capitalised, list, moment, plot};

/// How many rows of a table, and how many events, are seen before the reader asks for more.
const ROWS: usize = 10;
const EVENTS: usize = 4;

pub(super) fn protected(report: &ProtectionReport) -> Html {
    const TITLE: &str = "What is protected";
    let Some(backup) = &report.protected else {
        return section(
            TITLE,
            vec![tag("p").of("Nothing: there is no good backup of the cluster's data.")],
        );
    };
    let what = if backup.kind == BackupKind::Data {
        "data"
    } else {
        "data and configuration"
    };
    let how = if backup.instant {
        "frozen for an instant"
    } else {
        "stopped"
    };
    let lead = format!(
        "Backup {} holds the {what}: {}. The cluster was {how} for it.",
        backup.id,
        backup.extent()
    );
    let topics = match &backup.topics {
        Some(topics) => by_topic(topics),
        None => note("There is no index of its topics to read. The command kbo topics finds them in the data."),
    };
    let left_out = backup
        .left_out()
        .map(|paths| format!(" Mounts that Kafka may need are left out: {paths}."));
    let lead = lead + &left_out.unwrap_or_default();
    section(TITLE, vec![tag("p").of(lead), topics, nodes(backup)])
}

fn by_topic(topics: &[Topic]) -> Html {
    let Some(largest) = topics.first() else {
        return Html::default();
    };
    let rows = topics.iter().map(|topic| {
        vec![
            vec![topic.name.as_str().into(), plot::bar(topic.bytes, largest.bytes)].into(),
            topic.partitions.to_string().into(),
            with_commas(topic.records).into(),
            human(topic.bytes).into(),
        ]
    });
    let table = table(
        "topics",
        &["Topic", "Partitions", "Records", "Size"],
        rows.collect(),
        "smaller topic",
    );
    vec![
        table,
        note("A topic's size counts one replica of each partition. Kafka's own topics are backed up too."),
    ]
    .into()
}

fn nodes(backup: &Contents) -> Html {
    let names: Vec<String> = backup
        .nodes
        .iter()
        .map(|node| format!("{} ({})", node.name, node.role))
        .collect();
    let versions: BTreeSet<&str> = backup
        .nodes
        .iter()
        .filter_map(|node| node.kafka_version.as_deref())
        .collect();
    let versions = match versions.is_empty() {
        true => String::new(),
        false => format!(", with Kafka {}", Vec::from_iter(versions).join(", ")),
    };
    let companions = (backup.companion_list()).map_or_else(String::new, |list| format!(" Companions: {list}."));
    note(&format!("Nodes: {}{versions}.{companions}", names.join(", ")))
}

pub(super) fn pauses(report: &ProtectionReport) -> Html {
    let figure = |title: &str, pauses: &[Pause], unit: Unit| {
        let typical = capitalised(&typical(pauses, unit)?);
        let plot = plot::pauses(pauses, unit, &format!("{title}. {typical}."));
        let caption = tag("figcaption").of(vec![tag("h3").of(title), note(&typical)]);
        Some(tag("figure").of(vec![caption, plot]))
    };
    let figures = [
        figure(
            "Cold backups: cluster down",
            &report.pauses.windows_seconds,
            Unit::Seconds,
        ),
        figure(
            "Instant backups: cluster frozen",
            &report.pauses.freezes_ms,
            Unit::Milliseconds,
        ),
    ];
    let figures: Vec<Html> = figures.into_iter().flatten().collect();
    let content = match figures.is_empty() {
        true => tag("p").of("No backup has stopped or frozen the cluster."),
        false => tag("div").class("plots").of(figures),
    };
    section("How long backups paused the cluster", vec![content])
}

pub(super) fn rehearsals(report: &ProtectionReport) -> Html {
    let lead =
        note("A rehearsal starts a backup in throwaway containers, and compares what Kafka serves with the backup.");
    let events = report.rehearsals.iter().map(|one| {
        let class = if one.passed { "badge good" } else { "badge bad" };
        let title = vec![
            tag("span").class(class).of(capitalised(one.result())),
            format!(" Backup {}", one.backup).into(),
        ];
        let details = format!(
            "{}. The rehearsal took {:.0} s, with kbo {}.",
            one.extent(),
            one.duration_seconds,
            one.found.kbo_version
        );
        event(
            title,
            &moment(one.ended),
            vec![note(&details), list(one.found.findings.iter().cloned())],
        )
    });
    let events = events_or(events.collect(), "No backup was rehearsed yet.", "earlier rehearsal");
    section("Rehearsals", vec![lead, events])
}

pub(super) fn failures(report: &ProtectionReport) -> Html {
    let events = report.failures.iter().map(|failure| {
        let when = match failure.times {
            1 => moment(failure.last),
            times => format!("{times} times, {} to {}", moment(failure.first), moment(failure.last)),
        };
        event(
            capitalised(&failure.title()),
            &when,
            list(failure.reasons.iter().cloned()),
        )
    });
    let events = events_or(
        events.collect(),
        "No recorded run was refused or has failed.",
        "earlier failure",
    );
    section("What was refused or failed", vec![events])
}

pub(super) fn backups(report: &ProtectionReport) -> Html {
    const TITLE: &str = "Backups that are kept";
    let Some(oldest) = report.backups.last() else {
        return section(TITLE, vec![tag("p").of("There is no backup yet.")]);
    };
    let (all, since) = (
        counted_with_commas(report.backups.len(), "backup"),
        moment(oldest.created),
    );
    let mut lead = format!("{all}, back to {since}.");
    if let Some(packs) = report.space.repository_bytes {
        lead += &format!(
            " The repository takes {}. It stores equal data once, so a backup there counts with what it added.",
            human(packs)
        );
        if let Some(archives) = report.space.archive_bytes.filter(|bytes| *bytes > 0) {
            lead += &format!(" Archives beside it take {}.", human(archives));
        }
    }
    let rows = report.backups.iter().map(backup).collect();
    let table = table(
        "backups",
        &["Backup", "Kind", "Pause", "Data", "Stored"],
        rows,
        "older backup",
    );
    section(TITLE, vec![tag("p").of(lead), table])
}

fn backup(backup: &Backup) -> Vec<Html> {
    let badge = |class, text: &str| Html::from(vec![" ".into(), tag("span").class(class).of(text)]);
    let mut first = vec![
        tag("time")
            .set("title", &backup.id)
            .set("datetime", format!("{:.0}", backup.created))
            .of(moment(backup.created)),
    ];
    first.extend((!backup.is_good()).then(|| badge("badge bad", &capitalised(backup.state))));
    first.extend(backup.last_rehearsal.as_ref().map(|last| match last.passed {
        true => badge("badge good", "Rehearsed"),
        false => badge("badge bad", "Rehearsal FAILED"),
    }));
    first.extend(backup.pinned.then(|| badge("badge", "Pinned")));
    let pause = match (backup.window_seconds, backup.frozen_ms) {
        (Some(seconds), _) => Unit::Seconds.of(seconds),
        (None, Some(frozen)) => format!("{frozen} ms"),
        (None, None) => "–".to_owned(),
    };
    let size = |bytes: Option<u64>| bytes.map_or_else(|| "–".to_owned(), human).into();
    vec![
        first.into(),
        backup.kind.as_str().into(),
        pause.into(),
        size(backup.raw_bytes),
        size(backup.stored_bytes),
    ]
}

pub(super) fn second(report: &ProtectionReport) -> Html {
    let Some(second) = &report.second else {
        return Html::default();
    };
    let place = second.repository.display();
    let held = match second.backups.as_deref() {
        None => format!("{place} cannot be listed."),
        Some([]) => format!("{place} has no backup."),
        Some(all @ [.., newest]) => {
            format!(
                "{place} has {}, the newest from {}.",
                counted_with_commas(all.len(), "backup"),
                moment(newest.time())
            )
        }
    };
    let pending = match second.pending.as_deref() {
        None => String::new(),
        Some([]) => " It is up to date.".to_owned(),
        Some(pending) => format!(" It still lacks {}.", counted_with_commas(pending.len(), "backup")),
    };
    let copied = second.last_successful_copy.as_ref();
    let copied = copied.map(|run| format!(" The last good copy ended {}.", ago(run.ended, report.generated)));
    section(
        "Second repository",
        vec![tag("p").of(held + &pending + &copied.unwrap_or_default())],
    )
}

fn section(title: &str, content: Vec<Html>) -> Html {
    tag("section").of(vec![tag("h2").of(title), content.into()])
}

fn note(text: &str) -> Html {
    tag("p").class("quiet").of(text)
}

fn event(title: impl Into<Html>, when: &str, details: impl Into<Html>) -> Html {
    let head = tag("div").class("head").of(vec![tag("h3").of(title), note(when)]);
    tag("article").of(vec![head, details.into()])
}

fn events_or(events: Vec<Html>, none: &str, noun: &str) -> Html {
    match events.is_empty() {
        true => tag("p").of(none),
        false => folded(events, EVENTS, noun, Html::from),
    }
}

/// A table whose cells know their heading, since a phone shows a row as a card.
fn table(class: &'static str, head: &[&str], rows: Vec<Vec<Html>>, noun: &str) -> Html {
    let row = |cells: Vec<Html>| {
        let cells = cells
            .into_iter()
            .zip(head)
            .map(|(cell, label)| tag("td").set("data-label", label).of(cell));
        tag("tr").of(cells.collect::<Html>())
    };
    folded(rows.into_iter().map(row).collect(), ROWS, noun, |rows| {
        let head: Html = head.iter().map(|label| tag("th").of(*label)).collect();
        tag("table")
            .class(class)
            .of(vec![tag("thead").of(tag("tr").of(head)), tag("tbody").of(rows)])
    })
}

/// The first items, and the others behind a line that opens them. `whole` puts each of the two groups together.
fn folded(mut items: Vec<Html>, seen: usize, noun: &str, whole: impl Fn(Vec<Html>) -> Html) -> Html {
    if items.len() <= seen {
        return whole(items);
    }
    let rest = items.split_off(seen);
    let summary = tag("summary").of(counted_with_commas(rest.len(), noun));
    vec![whole(items), tag("details").of(vec![summary, whole(rest)])].into()
}
