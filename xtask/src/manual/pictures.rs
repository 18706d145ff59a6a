//! The pictures of the README: a terminal with the session of a page, and the report as a browser shows it.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::page::Page;
use crate::lab::{self, Machine};

/// The page whose commands of kbo the terminal shows, and the picture.
const TERMINAL: (&str, &str) = ("docs/tutorial.md", "docs/images/session.svg");
/// The commands that fit into it.
const COMMANDS: [&str; 6] = [
    "kbo pin",
    "kbo backup",
    "kafka topics --delete",
    "kbo diff",
    "kbo restore",
    "kbo reset",
];

/// Draws what belongs to a page that has just run.
pub(super) fn draw(name: &str, page: &Page, machine: &Machine) -> Result<()> {
    if name == TERMINAL.0 {
        fs::write(lab::workspace()?.join(TERMINAL.1), terminal(page)).context("cannot write the picture")?;
    } else if name == "docs/monitoring.md" {
        report(&machine.sh("cat ~me/shop/backups.html")?)?;
    }
    Ok(())
}

fn terminal(page: &Page) -> String {
    let mut rows = vec![];
    for (command, output) in page.shown() {
        if COMMANDS.iter().any(|start| command.starts_with(start)) {
            rows.push(("#ffffff", format!("$ {command}")));
            let is_result = |line: &str| line.contains(" done, ") || line.contains("restored and served");
            rows.extend(
                output
                    .lines()
                    .map(|line| (if is_result(line) { "#7ee787" } else { "#9da7b3" }, line.to_owned())),
            );
        }
    }
    let columns = rows.iter().map(|(_, line)| line.chars().count()).max().unwrap_or(0);
    let (width, height) = (8 * columns + 32, 18 * rows.len() + 28);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"DejaVu Sans Mono, Menlo, Consolas, monospace\" font-size=\"13\">\n\
         <rect width=\"{width}\" height=\"{height}\" rx=\"8\" fill=\"#161b22\"/>\n"
    );
    for (row, (colour, line)) in rows.iter().enumerate() {
        let (y, line) = (26 + 18 * row, line.replace('&', "&amp;").replace('<', "&lt;"));
        svg += &format!("<text x=\"16\" y=\"{y}\" fill=\"{colour}\" xml:space=\"preserve\">{line}</text>\n");
    }
    svg + "</svg>\n"
}

fn report(html: &str) -> Result<()> {
    lab::install(&[("chromium", "chromium")])?;
    let folder = crate::target_dir()?.join("manual");
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("report.html"), html)?;
    let picture = lab::workspace()?.join("docs/images/report.png");
    let ran = Command::new("chromium")
        // The lab runs as root, for whom Chromium has no sandbox.
        .args([
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--hide-scrollbars",
            "--window-size=1000,900",
        ])
        .args([
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
        ])
        .arg(format!("--user-data-dir={}", folder.join("profile").display()))
        .arg(format!("--screenshot={}", picture.display()))
        .arg(folder.join("report.html"))
        .output()
        .context("cannot run chromium")?;
    ensure!(
        ran.status.success(),
        "chromium: {}",
        String::from_utf8_lossy(&ran.stderr)
    );
    Ok(())
}

#[test]
fn the_terminal_shows_what_its_page_has() -> Result<()> {
    let drawn = terminal(&Page::parse(&super::read(TERMINAL.0)?));
    ensure!(
        drawn == super::read(TERMINAL.1)?,
        "{} is not the picture of {}",
        TERMINAL.1,
        TERMINAL.0
    );
    Ok(())
}
