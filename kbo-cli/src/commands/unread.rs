//! Reports the failure of a scheduled backup or copy whose kbo.toml cannot be read. Nobody watches such a run, so hooks and
//! metrics have to tell.
//!
//! Every section that can be read counts, whatever is wrong with the others. The schedule's own files provide the
//! cluster, its store and its textfile. They do not contain hooks, since hooks may hold secrets and everybody can
//! read these files.

use figment::Figment;
use figment::providers::{Format, Toml};
use kbo_core::cancel::Cancel;
use kbo_core::config::hooks::{RawHooks, hooks, textfile};
use kbo_core::config::raw::Raw;
use kbo_core::orchestrator::Settings;

use super::Error;
use super::attended::{Attended, Audience};
use crate::answer::Answer;
use crate::args::{Cli, Command};
use crate::logging;
use crate::scheduler::Place;

/// Reports the failure of a scheduled backup. Errors while doing so are noted in the answer.
pub(super) async fn report_failure(cli: &Cli, error: Error) -> Answer {
    let schedule = match &cli.command {
        Command::Backup(args) if !args.dry_run => args.schedule.as_ref(),
        Command::Copy(args) => args.schedule.as_ref(),
        Command::Drill(args) => args.schedule.as_ref(),
        _ => None,
    };
    let (Some(schedule), Some(file)) = (schedule, &cli.global.config) else {
        return error.into();
    };
    let known = Place::of_environment().scheduled(schedule, file);
    let text = kbo::config::read(file).unwrap_or_default();
    let home = std::env::home_dir();
    let read = |name: &str| section(&text, name).unwrap_or_default();
    let (metrics, cold) = (read("metrics").metrics, read("storage").storage.cold);
    let metrics = textfile(&metrics, home.as_deref()).ok().flatten();
    let cluster = read("cluster").cluster;
    let (cluster_name, store, of_schedule) = match known {
        Some(known) => (Some(known.cluster), Some(known.store), known.metrics),
        None => (cluster.name.and_then(|name| name.parse().ok()), cold, None),
    };
    let commands = hooks(&read("hooks").hooks, home.as_deref()).or_else(|_| hooks(&RawHooks::default(), None));
    let (Some(cluster_name), Some(store), Ok(hooks)) = (cluster_name, store, commands) else {
        return error.into();
    };
    // Errors while reporting go to standard error.
    if logging::start(cli.global.verbose, cli.global.quiet, None).is_err() {
        return error.into();
    }
    let audience = Audience {
        cluster: cluster_name,
        cluster_id: cluster.id.and_then(|id| id.parse().ok()),
        store,
        patience: Settings::default().store_timeout,
        hooks,
        storage: None,
        metrics: metrics.or(of_schedule),
        // The fault may be in that section.
        has_second: matches!(cli.command, Command::Copy(_))
            || text.lines().any(|line| line.trim().starts_with("[second")),
    };
    let attended = match &cli.command {
        Command::Backup(args) => Attended::backup(audience, file, &cli.global, Cancel::default(), args),
        Command::Copy(args) => Attended::copy(audience, file, &cli.global, Cancel::default(), args),
        Command::Drill(args) => Attended::drill(audience, file, &cli.global, Cancel::default(), args.schedule.clone()),
        _ => return error.into(),
    };
    attended.failed(error).await
}

/// Parses a single section of a kbo.toml.
fn section(text: &str, name: &str) -> Option<Raw> {
    let heading = |line: &&str| {
        let name = line.trim().strip_prefix('[')?.split_once(']')?.0.trim();
        // In a multi-line array, an element at the beginning of a line is a quoted string or another array.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
        (!name.is_empty() && name.chars().all(is_plain)).then(|| name.to_owned())
    };
    let is_other = |line: &&str| line.trim().starts_with("[[") && !line.contains(['"', '\'', ',']);
    let mut lines = text.lines().skip_while(|line| heading(line).as_deref() != Some(name));
    let first = lines.next()?;
    let rest = lines.take_while(|line| heading(line).is_none() && !is_other(line));
    let alone = std::iter::once(first).chain(rest).collect::<Vec<_>>().join("\n");
    Figment::from(Toml::string(&alone)).extract().ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_section_is_read_whatever_is_wrong_with_the_others() {
        let text = "[cluster\nname = \n[ssh]\nuzer = 1\n [hooks] # who is told\non_failure = [\n  [\"mail\", \"x\"],\n  \"echo [a]\",\n]\n\
                    [[node]]\nname = 7\n[metrics]\ntextfile = \"/x.prom\"\n";
        let hooks = section(text, "hooks").unwrap().hooks;
        assert_eq!(hooks.on_failure.unwrap().len(), 2);
        assert_eq!(
            section(text, "metrics").unwrap().metrics.textfile.unwrap(),
            Path::new("/x.prom")
        );
        assert!(section(text, "ssh").is_none() && section(text, "storage").is_none());
    }
}
