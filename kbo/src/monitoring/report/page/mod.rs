//! The report as one page that needs nothing else: no script, and no font or image from elsewhere.

mod html;
mod plot;
mod sections;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use html::{Html, tag};
use jiff::Timestamp;
use kbo_core::text::{ago, counted_with_commas, human};
use sha2::{Digest, Sha256};

use super::ProtectionReport;
use super::verdict::Level;

const STYLE: &str = include_str!("style.css");

pub(super) fn of(report: &ProtectionReport) -> String {
    let title = format!("Backups of Kafka cluster {}", report.cluster);
    let body = tag("main").of(vec![
        header(report, &title),
        figures(report),
        sections::protected(report),
        sections::pauses(report),
        sections::rehearsals(report),
        sections::failures(report),
        sections::backups(report),
        sections::second(report),
        footer(report),
    ]);
    // The policy is a second defence, after the escaping: the browser applies this style sheet, and loads and runs nothing.
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'sha256-{digest}'; base-uri 'none'; form-action 'none'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         {title}\n<style>{STYLE}</style>\n</head>\n<body>\n{body}\n</body>\n</html>\n",
        digest = STANDARD.encode(Sha256::digest(STYLE)),
        title = tag("title").of(title),
    )
}

/// The verdict, and the concerns that led to it.
fn header(report: &ProtectionReport, title: &str) -> Html {
    let verdict = &report.verdict;
    let class = match verdict.level {
        Level::Protected => "verdict good",
        Level::Attention => "verdict warning",
        Level::AtRisk => "verdict bad",
    };
    let concerns = verdict.concerns.iter().map(|concern| capitalised(concern));
    tag("header").of(vec![
        tag("p")
            .class("quiet")
            .of(format!("{title}, as of {} UTC", moment(report.generated))),
        tag("div")
            .class(class)
            .of(vec![tag("h1").of(format!("{}.", verdict.sentence)), list(concerns)]),
    ])
}

/// The four numbers that most readers come for.
fn figures(report: &ProtectionReport) -> Html {
    let figure = |label: &str, value: String, class: &'static str, note: String| {
        tag("div").of(vec![
            tag("dt").of(label),
            tag("dd").of(tag("strong").class(class).of(value)),
            tag("dd").class("quiet").of(note),
        ])
    };
    let (now, protected) = (report.generated, report.protected.as_ref());
    let newest = match protected {
        Some(backup) => figure("Last good backup", ago(backup.created, now), "", moment(backup.created)),
        None => figure("Last good backup", "None".to_owned(), "bad", String::new()),
    };
    let size = human(protected.map_or(0, |backup| backup.raw_bytes));
    let nodes = protected.map(|backup| {
        format!(
            "on {}, with all replicas",
            counted_with_commas(backup.nodes.len(), "node")
        )
    });
    let stored = report.space.stored_bytes.map_or_else(|| "Unknown".to_owned(), human);
    let kept = format!(
        "for {} of {}",
        counted_with_commas(report.backups.len(), "backup"),
        human(report.space.raw_bytes).replace(' ', "\u{a0}")
    );
    let rehearsed = match report.rehearsals.first() {
        Some(last) => {
            let class = if last.passed { "good" } else { "bad" };
            figure(
                "Last rehearsal",
                capitalised(last.result()),
                class,
                ago(last.ended, now),
            )
        }
        None => figure("Last rehearsal", "Never".to_owned(), "warning", String::new()),
    };
    tag("dl").class("figures").of(vec![
        newest,
        figure("Data protected", size, "", nodes.unwrap_or_default()),
        figure("Space used", stored, "", kept),
        rehearsed,
    ])
}

fn footer(report: &ProtectionReport) -> Html {
    let id = report.cluster_id.as_ref().map(|id| format!(" Cluster id {id}."));
    tag("footer").class("quiet").of(format!(
        "Made by kbo {} from its store; no node was asked, and no backup was verified for it. Times are UTC.{}",
        env!("CARGO_PKG_VERSION"),
        id.unwrap_or_default()
    ))
}

/// Nothing if there are no items.
fn list(items: impl Iterator<Item = String>) -> Html {
    let items: Vec<Html> = items.map(|item| tag("li").of(item)).collect();
    if items.is_empty() {
        Html::default()
    } else {
        tag("ul").of(items)
    }
}

fn moment(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%M").to_string()
}

fn capitalised(text: &str) -> String {
    let mut rest = text.chars();
    rest.next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(rest)
        .collect()
}
