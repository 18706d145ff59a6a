//! A real cron makes a scheduled backup of the configuration. Its hooks run, and kbo reports the result.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::kbo::Kbo;
use super::world::text;
use super::{Case, World, nodes};

pub(super) const CASES: &[Case] = &[Case::new(
    "cron_takes_a_backup_of_the_configuration_and_its_outcome_is_shown",
    by_cron,
)
.small()];

/// cron starts jobs at the beginning of a minute. The rest is for the backup.
const LIMIT: Duration = Duration::from_secs(130);

/// Name of the schedule, which must not clash with others on the machine.
const NAME: &str = "e2e-cron";

/// cron running in the foreground, killed when dropped.
struct Cron(Child);

impl Drop for Cron {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn by_cron(world: &mut World) -> Result<()> {
    let before = nodes::containers(&world.lab)?;
    let folder = world.kbo.scratch().join("schedule");
    fs::create_dir_all(&folder)?;
    let (marker, textfile) = (folder.join("hook.json"), folder.join("kbo.prom"));
    let hook = format!("cat > {}", marker.display());
    let config = folder.join("kbo.toml");
    let lab = fs::read_to_string(world.lab.config_path())?;
    fs::write(
        &config,
        format!("{lab}\n[hooks]\nafter_success = [{hook:?}]\n\n[metrics]\ntextfile = {textfile:?}\n"),
    )?;
    let kbo = world.kbo.configured(config);
    let outcome = scheduled(&kbo, || {
        let shown = kbo.json(&["schedule", "show"])?;
        let run = shown["data"]["schedules"][0]["last_run"].clone();
        // Without this check, the last run might belong to an earlier case.
        let is_ours = run["schedule"] == NAME;
        // The hook comes after the record of the run and after the metrics.
        let has_told = fs::read(&marker).is_ok_and(|told| serde_json::from_slice::<Value>(&told).is_ok());
        Ok((is_ours && (has_told || run["outcome"] != "done")).then_some(shown))
    });
    let removed = kbo.run(&["schedule", "remove", NAME])?;
    let shown = outcome?;
    removed.expect(0)?;
    nodes::untouched(&world.lab, &before).context("a scheduled configuration backup restarted a node")?;

    let schedule = &shown["data"]["schedules"][0];
    if schedule["last_run"]["outcome"] != "done" || schedule["late"] != false || schedule["next_run"].is_null() {
        bail!("unexpected state of the schedule: {schedule}");
    }
    let id = text(&schedule["last_run"], "id")?;
    world.kbo.expect(0, &["verify", &id])?;
    let told: Value = serde_json::from_slice(&fs::read(&marker).context("the hook did not run")?)?;
    if told["id"] != id || told["outcome"] != "done" || told["schedule"] != NAME {
        bail!("unexpected input for the hook: {told}");
    }
    let metrics = fs::read_to_string(&textfile).context("there is no metrics textfile")?;
    if !metrics.contains("kbo_backup_last_run_exit_code{cluster=\"lab-ssh\",kind=\"config\"} 0\n") {
        bail!("unexpected metrics:\n{metrics}");
    }
    let left = world.kbo.json(&["schedule", "show"])?;
    if left["data"]["schedules"]
        .as_array()
        .is_none_or(|schedules| !schedules.is_empty())
    {
        bail!("the removed schedule is still shown: {left}");
    }
    Ok(())
}

/// Installs the schedule and starts cron. Waits until `seen` returns a result.
fn scheduled(kbo: &Kbo, seen: impl Fn() -> Result<Option<Value>>) -> Result<Value> {
    let install = [
        "schedule",
        "install",
        "--kind",
        "config",
        "--cron",
        "* * * * *",
        "--name",
        NAME,
        "--scheduler",
        "cron",
    ];
    kbo.expect(0, &install)?;
    let cron = Command::new("cron").arg("-f").stdin(Stdio::null()).spawn();
    let _cron = Cron(cron.context("cannot start cron")?);
    let begun = Instant::now();
    while begun.elapsed() < LIMIT {
        if let Some(shown) = seen()? {
            return Ok(shown);
        }
        std::thread::sleep(Duration::from_secs(2));
    }
    bail!(
        "cron did not make a backup and run its hook within {} s",
        LIMIT.as_secs()
    )
}
