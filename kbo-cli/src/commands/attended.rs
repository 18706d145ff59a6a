//! A bridge for `kbo copy`, until it uses [`kbo::hooks`] itself.

use kbo::hooks::{Job, RunHooks, RunKind};
use kbo::{Cancel, Error, Outcome};
use kbo_core::config::Config;

use crate::args::{CopyArgs, Global};

pub(super) struct Attended(std::cell::Cell<Option<RunHooks>>);

impl Attended {
    pub(super) fn copy(config: &Config, file: &std::path::Path, _: &Global, cancel: Cancel, args: &CopyArgs) -> Self {
        let job = Job::new(RunKind::Copy, file).schedule(args.schedule.clone());
        Self(Some(RunHooks::without_cluster(job, config, cancel)).into())
    }

    pub(super) async fn failed(&self, error: Error) -> crate::answer::Answer {
        super::hooks::failed(self.0.take(), error).await
    }

    pub(super) async fn copied(self, outcome: Outcome, verdict: String, uncopied: usize) -> Vec<String> {
        let Some(hooks) = self.0.take() else { return vec![] };
        let warnings = hooks.after_copy(outcome, verdict, uncopied).await.warnings;
        crate::output::warnings(&warnings);
        warnings
    }
}
