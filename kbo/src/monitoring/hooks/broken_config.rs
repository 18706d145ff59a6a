//! Reports the failure of a scheduled backup or copy whose kbo.toml cannot be read. Nobody watches such a run, so hooks and
//! metrics have to tell.
//!
//! Every section that can be read counts, whatever is wrong with the others. The schedule's own files provide the
//! cluster, its store and its textfile. They do not contain hooks, since hooks may hold secrets and everybody can
//! read these files.

use figment::Figment;
use figment::providers::{Format, Toml};
use kbo_core::config::hooks::{RawHooks, hooks, textfile};
use kbo_core::config::raw::Raw;
use kbo_core::orchestrator::Settings;
use kbo_core::run::cancel::Cancel;

use super::{Audience, Job, RunHooks, RunKind};
use crate::monitoring::schedule::Schedules;

impl RunHooks {
    /// Like [`Self::without_cluster`], for a scheduled job whose kbo.toml cannot be loaded. `None` if not even its cluster and store are known.
    #[doc(hidden)]
    pub fn without_config(job: Job) -> Option<Self> {
        let known = Schedules::of(&job.config).named(job.schedule.as_ref()?);
        let text = crate::setup::config::read(&job.config).unwrap_or_default();
        let home = std::env::home_dir();
        let read = |name: &str| section(&text, name).unwrap_or_default();
        let (metrics, cold) = (read("metrics").metrics, read("storage").storage.cold);
        let metrics = textfile(&metrics, home.as_deref()).ok().flatten();
        let cluster = read("cluster").cluster;
        let (cluster_name, store, of_schedule) = match known {
            Some(known) => (known.cluster, known.store, known.metrics),
            None => (cluster.name?.parse().ok()?, cold?, None),
        };
        let commands = hooks(&read("hooks").hooks, home.as_deref()).or_else(|_| hooks(&RawHooks::default(), None));
        let audience = Audience {
            cluster: cluster_name,
            cluster_id: cluster.id.and_then(|id| id.parse().ok()),
            store,
            patience: Settings::default().store_timeout,
            hooks: commands.ok()?,
            storage: None,
            metrics: metrics.or(of_schedule),
            // The fault may be in that section.
            has_second: job.kind == RunKind::Copy || text.lines().any(|line| line.trim().starts_with("[second")),
        };
        Some(Self::in_this_program(job, audience, Cancel::default()))
    }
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
    crate::setup::config::extracted(&Figment::from(Toml::string(&alone))).ok()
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
