//! The unit through which kbo restarts a container has commands of its own. They run on the machine, and so reach all of kbo's files.

use std::cell::RefCell;
use std::time::SystemTime;

use kbo_core::hazard::{Doubt, Suspicion};
use kbo_core::ports::node::NodeError;

use crate::kafka::Premises;
use crate::node::service::{Status, text};
use crate::node::{LocalNode, blocking};

const ENGINES: [&str; 5] = ["docker", "docker-compose", "podman", "podman-compose", "nerdctl"];
/// Words with which an engine's command removes named volumes.
const REMOVALS: [&str; 4] = ["volume rm", "volume prune", "down -v", " --volumes"];

pub(in crate::node) struct UnitDoubt {
    pub(in crate::node) doubt: Doubt,
    /// When the unit or one of its scripts was last written.
    pub(in crate::node) edited: Option<SystemTime>,
}

impl LocalNode {
    pub(in crate::node) async fn unit_doubt(&self) -> Option<UnitDoubt> {
        // A systemd that does not answer restarts nothing either.
        let status = Status::of(self.systemctl, self.spec.unit.as_ref()?).await.ok()?;
        let log_dirs = Vec::from_iter(self.spec.log_dirs().iter().map(|dir| dir.path.display().to_string()));
        blocking(move || Ok::<_, NodeError>(read(&status, &log_dirs)))
            .await
            .ok()?
    }
}

fn read(status: &Status, log_dirs: &[String]) -> Option<UnitDoubt> {
    let files = RefCell::new(status.files());
    let file = |path: &str| {
        if path.rsplit('/').next().is_some_and(|name| ENGINES.contains(&name)) {
            return Some(String::new());
        }
        text(path).inspect(|text| files.borrow_mut().push((path.to_owned(), text.clone())))
    };
    let premises = Premises {
        environment: &status.environment(),
        has_hidden_variables: false,
        log_dirs,
        mounts: &[],
        compares_ids: true,
        file: &file,
    };
    let mut commands = status.others("/root", false);
    commands.push(("ExecStart", status.process("/root", false), true));
    let mut doubts = Vec::from_iter(
        commands
            .iter()
            .filter_map(|(setting, process, _)| premises.doubt(&format!("its unit's {setting}="), process)),
    );
    let files = files.into_inner();
    for (path, text) in &files {
        let removal = REMOVALS.iter().find(|words| text.contains(*words));
        doubts.extend(removal.map(|words| Doubt::new(Suspicion::Removal, format!("`{}` in {path}", words.trim()))));
    }
    let times = files
        .iter()
        .filter_map(|(path, _)| std::fs::metadata(path).ok()?.modified().ok());
    Some(UnitDoubt {
        doubt: Doubt::gravest(doubts)?,
        edited: times.max(),
    })
}
