//! The menu on a pseudo-terminal, with a real cluster. Its header is correct, a backup runs from it, and answering no
//! changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};

use super::{Case, World, nodes};
use crate::terminal::{ENTER, ESC, Terminal};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "the_menu_shows_the_cluster_backs_up_and_a_no_touches_nothing",
        backup_and_no,
    )
    .small(),
    Case::new(
        "a_terminal_shows_how_long_the_cluster_is_down_and_how_far_the_archives_are",
        bars,
    )
    .long(),
];

/// Backups and a restore on terminals with 80 and 40 columns.
fn bars(world: &mut World) -> Result<()> {
    let (program, config) = (world.kbo.program().to_owned(), world.lab.config_path());
    let config = config
        .to_str()
        .context("the path of the configuration is not valid UTF-8")?;
    let folder = world.kbo.scratch().to_owned();
    let told = |why: String| anyhow!(why);
    for (command, phase, columns) in [
        (&["backup", "--cold"][..], "archiving", 80),
        (&["restore", "latest", "--full", "--yes"], "staging", 80),
        (&["backup", "--cold", "--only", "data"], "archiving", 40),
    ] {
        let arguments = [&["--config", config], command].concat();
        let limit = Duration::from_secs(600);
        let size = (24, columns);
        let mut terminal =
            Terminal::start(&program, &arguments, &BTreeMap::new(), &folder, size, limit).map_err(told)?;
        // A backup makes its archives after the window; a restore stages its data before it.
        let down = |terminal: &mut Terminal| terminal.await_text("the cluster is down for ").map(drop);
        if phase == "archiving" {
            down(&mut terminal).map_err(told)?;
        }
        let seen = terminal
            .await_that("a bar", |seen| {
                seen.lines().any(|line| line.starts_with(phase)) && has_bar(seen)
            })
            .map_err(told)?;
        if phase == "staging" {
            down(&mut terminal).map_err(told)?;
        }
        let status = terminal.end().map_err(told)?;
        let left = terminal.seen();
        if status.code() != Some(0) || has_bar(&left) || left.contains("is down for") {
            bail!("{command:?} ended with {status}, leaving:\n{left}\nBefore that, the screen was:\n{seen}");
        }
    }
    Ok(())
}

/// A bar ends in a word such as `14%`. A warning about a disk that is nearly full says `18 %`.
fn has_bar(screen: &str) -> bool {
    screen
        .split_whitespace()
        .any(|word| word.len() > 1 && word.ends_with('%'))
}

/// Time limit for each step: querying the nodes, backing up the configuration, planning a restore.
const LIMIT: Duration = Duration::from_secs(120);

fn backup_and_no(world: &mut World) -> Result<()> {
    let before = nodes::containers(&world.lab)?;
    let (program, config) = (world.kbo.program().to_owned(), world.lab.config_path());
    let config = config
        .to_str()
        .context("the path of the configuration is not valid UTF-8")?
        .to_owned();
    let folder = world.kbo.scratch().to_owned();
    let arguments = ["--config", &config];
    let environment = BTreeMap::new();
    let told = |why: String| anyhow!(why);
    let mut menu = Terminal::start(&program, &arguments, &environment, &folder, (40, 120), LIMIT).map_err(told)?;

    let count = world.lab.nodes().len();
    menu.await_text(&format!("{count} of {count} nodes running"))
        .map_err(told)?;
    menu.choose("Backup").map_err(told)?;
    menu.choose("Back up the configuration").map_err(told)?;
    let done = menu.await_text("done (exit code 0). Enter returns").map_err(told)?;
    if !done.contains("backup --only config") {
        bail!("the menu does not show the command that it runs:\n{done}");
    }
    menu.send(ENTER).map_err(told)?;

    let status = world.kbo.json(&["status"])?;
    let last = super::world::text(&status["data"]["last_backup"], "id")?;
    menu.await_that("the new backup at the top", |seen| {
        let mut lines = seen.lines();
        lines.any(|line| line.starts_with("last backup: ") && line.contains(&last) && line.contains("config"))
    })
    .map_err(told)?;
    menu.send(ESC).map_err(told)?;
    menu.choose("Restore").map_err(told)?;
    menu.choose("Restore a backup").map_err(told)?;
    menu.await_text(&format!("> {last}")).map_err(told)?;
    menu.send(ENTER).map_err(told)?;
    // The backup has only one dataset, so the menu asks nothing more. The restore itself prints its plan and asks for
    // confirmation.
    let plan = menu.await_text("[y/N]").map_err(told)?;
    if !plan.contains("Replace what is on the nodes with") || !plan.contains("swap config") {
        bail!("no plan is shown:\n{plan}");
    }
    menu.send("n\r").map_err(told)?;
    menu.await_text("not confirmed; nothing was touched").map_err(told)?;
    menu.await_text("Enter returns to the menu").map_err(told)?;
    menu.send(ENTER).map_err(told)?;
    menu.await_text("> Restore a backup").map_err(told)?;
    menu.send(ESC).map_err(told)?;
    menu.await_text("Certificates").map_err(told)?;
    menu.send("q").map_err(told)?;
    let status = menu.end().map_err(told)?;
    if status.code() != Some(0) {
        bail!("the menu ended with {status}");
    }
    nodes::untouched(&world.lab, &before)
}
