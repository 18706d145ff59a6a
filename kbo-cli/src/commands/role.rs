//! `kbo role`

use kbo::cli::kubernetes::{Rights, role};
use kbo::discovery::{Choice, locate};

use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::Global;
use crate::output;

pub(super) async fn run(is_instant: bool, global: &Global) -> Ended {
    let namespace = match global.choice() {
        // Before the Role exists, there may be no right to look for pods.
        Choice::Namespace(pods) => Some(pods.place()?),
        Choice::Here if !kbo::cli::config::is_anywhere(None) => None,
        choice => locate(&choice)
            .await?
            .config
            .pods()
            .next()
            .map(|(_, pod)| pod.namespace.clone()),
    };
    let namespace = namespace
        .ok_or_else(|| Error::new(Outcome::Usage, "a Role belongs to a namespace").hint("name it with --namespace"))?;
    let yaml = role(&namespace, if is_instant { Rights::WithoutStops } else { Rights::All });
    if !global.json {
        output::line(yaml.trim_end());
    }
    Ok(Answer::new(Outcome::Done, &serde_json::json!({ "yaml": yaml })))
}
