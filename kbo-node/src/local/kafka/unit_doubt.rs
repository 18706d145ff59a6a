//! The unit through which kbo restarts a container has commands of its own. They run on the machine, and so reach all of kbo's files.

use std::cell::RefCell;
use std::time::SystemTime;

use kbo_core::ports::node::NodeError;
use kbo_core::run::hazard::{Doubt, Suspicion};
use kbo_kafka::settings::launch::Premises;

use crate::local::runner::service::{Status, text};
use crate::local::{LocalNode, blocking};

const ENGINES: [&str; 5] = ["docker", "docker-compose", "podman", "podman-compose", "nerdctl"];

pub(in crate::local) struct UnitDoubt {
    pub(in crate::local) doubt: Doubt,
    /// When the unit or one of its scripts was last written.
    pub(in crate::local) edited: Option<SystemTime>,
}

impl LocalNode {
    pub(in crate::local) async fn unit_doubt(&self) -> Option<UnitDoubt> {
        let unit = self.spec.unit.as_ref().filter(|_| !self.is_companion())?;
        // A systemd that does not answer restarts nothing either.
        let status = Status::of(self.systemctl, unit).await.ok()?;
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
    for (path, _) in files
        .iter()
        .filter(|(_, text)| text.replace("\\\n", " ").lines().any(may_empty_volumes))
    {
        doubts.push(Doubt::new(
            Suspicion::Removal,
            format!("a command of the engine in {path}"),
        ));
    }
    let of_variables = status.environment_files().into_iter().map(|(path, _)| path);
    let paths = files.into_iter().map(|(path, _)| path).chain(of_variables);
    let times = paths.filter_map(|path| std::fs::metadata(path).ok()?.modified().ok());
    Some(UnitDoubt {
        doubt: Doubt::gravest(doubts)?,
        edited: times.max(),
    })
}

fn may_empty_volumes(line: &str) -> bool {
    let words = Vec::from_iter(
        line.split([' ', '\t', '"', '\'', ';'])
            .take_while(|word| !word.starts_with('#')),
    );
    let follows = |verb: &str, later: &[&str]| {
        let mut rest = words.iter().skip_while(|word| **word != verb);
        rest.any(|word| later.contains(word))
    };
    follows("down", &["-v", "--volumes"])
        || follows("prune", &["--volumes"])
        || follows("volume", &["rm", "remove", "prune"])
        || !line.starts_with("ExecStart=") && follows("run", &["rm", "find", "mv"])
}
