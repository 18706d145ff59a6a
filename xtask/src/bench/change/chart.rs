//! The chart at the top of docs/performance.md: the three backups of the largest cell, as bars on one scale.

use super::page::STEPS;
use super::results::Results;
use crate::bench::table::amount;
use crate::lab::Kind;

/// Only kbo has a colour, and each bar its name, so that the chart also reads in grey.
const TOOLS: [(&str, &str); 3] = [("kbo", "#1565c0"), ("restic", "#78838c"), ("borg", "#b4bcc2")];

/// Where the bars begin, and the length of the longest, in pixels.
const LEFT: f64 = 215.0;
const LONGEST: f64 = 430.0;

pub(super) fn svg(results: &Results) -> String {
    let measured = results
        .cells()
        .filter(|cell| results.value(*cell, "first.kbo").is_some());
    // restic and borg always read local files, so only Docker compares like with like.
    let cell = measured.max_by_key(|cell| (!cell.without_sha, cell.path == Kind::Docker, cell.mb, cell.replicas));
    let seconds = |step: &str, tool: &str| results.value(cell?, &format!("{step}.{tool}"));
    let all = STEPS
        .iter()
        .flat_map(|(step, _)| TOOLS.map(|(tool, _)| seconds(step, tool)));
    let most = all.flatten().fold(0.0, f64::max);
    let setting = cell.map_or("not measured".to_owned(), |cell| {
        format!("{}, {} MB a broker", cell.name(), cell.mb)
    });
    let machine = results.machine.split(", Linux").next().unwrap_or_default();
    let mut lines = vec![
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="720" height="340" viewBox="0 0 720 340" font-family="sans-serif" font-size="14" fill="#222">"##.to_owned(),
        r#"<rect width="720" height="340" fill="white"/>"#.to_owned(),
        r#"<text x="16" y="28" font-size="17" font-weight="bold">Time of a backup (shorter is better)</text>"#.to_owned(),
        format!(r#"<text x="16" y="50" font-size="13">{setting}; {machine}</text>"#),
    ];
    for ((step, name), top) in STEPS.into_iter().zip([72, 160, 248]) {
        lines.push(format!(
            r#"<text x="16" y="{}" font-weight="bold">{name}</text>"#,
            top + 15
        ));
        for ((tool, colour), y) in TOOLS.into_iter().zip([top, top + 24, top + 48]) {
            let Some(seconds) = seconds(step, tool) else { continue };
            let (width, text, value) = (LONGEST * seconds / most, y + 15, amount(seconds, "s"));
            lines.extend([
                format!(r#"<text x="{}" y="{text}" text-anchor="end">{tool}</text>"#, LEFT - 8.0),
                format!(r#"<rect x="{LEFT}" y="{y}" width="{width:.1}" height="20" fill="{colour}"/>"#),
                format!(r#"<text x="{:.1}" y="{text}">{value}</text>"#, LEFT + width + 6.0),
            ]);
        }
    }
    lines.join("\n") + "\n</svg>\n"
}
