//! `cargo xtask test --near`: what a change touches, and nothing else.
//!
//! Everything is built with the features of the whole workspace, of which cargo compiles what has changed. Of the test programs that come
//! of it those run that have to do with the change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{lab, say, tidy, unit};

/// Sources, and the cases on a real cluster that show best whether they still do what they should: parts of their names. A file has the
/// cases of the longest path that it begins with.
const CASES: &[(&str, &[&str])] = &[
    ("kbo/", &["examples_of_the_library"]),
    ("kbo/src/sandboxes/branch/", &["branches_serve_the_backup"]),
    ("kbo-sandbox/src/branch/", &["branches_serve_the_backup"]),
    ("packaging/languages/", &["packages_give"]),
    ("kbo/src/sandboxes/seed/", &["captures_serve"]),
    ("kbo/src/sandboxes/seed/folder/", &["seeds_of_text"]),
    ("kbo-schemas/", &["seeds_give_each"]),
    ("kbo-archive/src/store/capture/", &["captures_serve"]),
    ("kbo/src/sandboxes/drill/", &["a_rehearsal_passes_a_sound"]),
    ("kbo-sandbox/src/", &["a_rehearsal_passes_a_sound"]),
    ("kbo/src/runs/onto/", &["a_copy_serves_clients"]),
    ("kbo/src/records/replay/", &["replayed_topics"]),
    ("kbo-disk/src/", &["tar_zstd_and_sha256sum", "a_backup_under_load"]),
    (
        "kbo-kafka/src/files/",
        &["tar_zstd_and_sha256sum", "a_backup_under_load"],
    ),
    ("kbo-node/src/data/", &["tar_zstd_and_sha256sum", "a_backup_under_load"]),
    (
        "kbo-node/src/agent/",
        &["undone_by_the_nodes_themselves", "frozen_for_longer_than_the_grace"],
    ),
    ("kbo-archive/src/", &["tar_zstd_and_sha256sum", "a_backup_under_load"]),
    (
        "kbo-core/src/orchestrator/restore/",
        &["restore_killed_in_the_window", "two_resets", "a_reused_segment"],
    ),
    ("kbo-node/src/data/snapshot/fence.rs", &["an_instant_backup"]),
    (
        "kbo-archive/src/store/",
        &["one_flipped_byte", "a_store_that_may_have_no_room"],
    ),
    ("kbo-certs/src/", &["a_renewed_secured_set"]),
    ("kbo/src/setup/certs/", &["a_renewed_secured_set"]),
    ("kbo/src/setup/init/", &["init_through_the_engine"]),
    (
        "kbo/src/monitoring/schedule/",
        &["cron_takes", "timers_and_their_sandbox"],
    ),
    ("kbo-node/src/local/runner/service/", &["a_service_is_found"]),
    ("kbo-node/src/local/runner/pod/", &["a_statefulset"]),
    ("kbo-transport/src/kubernetes/", &["a_statefulset"]),
    ("kbo-transport/src/carriers/kubernetes/", &["a_statefulset"]),
    ("kbo-node/src/survey.rs", &["a_service_is_found"]),
    ("kbo-transport/src/engine_api/", &["the_docker_of_debian_13"]),
    ("kbo-cli/src/layout.rs", &["the_docker_of_debian_13"]),
    ("xtask/src/manual/", &["the_docker_of_debian_13"]),
    ("kbo-cli/src/menu/", &["the_menu"]),
    ("kbo-cli/src/progress/", &["a_terminal_shows"]),
    ("kbo-core/src/rehearsal/", &["a_rehearsal_passes_a_sound"]),
    (
        "kbo-core/src/agent/",
        &["undone_by_the_nodes_themselves", "frozen_for_longer_than_the_grace"],
    ),
    ("kbo-core/src/container/", &["removed_containers", "does_not_come_up"]),
    (
        "kbo-core/src/run/machine.rs",
        &["a_backup_under_load", "restore_killed_in_the_window"],
    ),
    (
        "kbo-core/src/orchestrator/",
        &["a_backup_under_load", "restore_killed_in_the_window"],
    ),
    (
        "kbo-core/src/orchestrator/containers/",
        &["removed_containers", "does_not_come_up"],
    ),
    ("kbo-core/src/orchestrator/backup/fence.rs", &["an_instant_backup"]),
    (
        "kbo-core/src/plan/",
        &["a_backup_under_load", "restore_killed_in_the_window"],
    ),
    ("kbo-core/src/preflight/", &["check_and_status", "a_wrong_cluster_id"]),
    ("kbo-core/src/backups/retention.rs", &["old_backups_go"]),
    ("kbo-core/src/config/ssh_config/", &["only_a_jump_host"]),
    ("kbo-core/src/run/undo.rs", &["restore_killed_in_the_window", "ctrl_c"]),
    (
        "kbo-transport/src/agent/",
        &["undone_by_the_nodes_themselves", "frozen_for_longer_than_the_grace"],
    ),
    (
        "kbo-repository/src/",
        &["backups_into_a_repository", "incremental_backups"],
    ),
    ("kbo-transport/src/carriers/docker/", &["through_the_engine"]),
    ("kbo-kafka/src/", &["every_mechanism"]),
    (
        "kbo-kafka/src/client/admin/",
        &["replayed_topics", "single_topics_come_back_exactly"],
    ),
    ("kbo-kafka/src/remote/", &["replayed_topics"]),
    (
        "kbo-node/src/local/",
        &["removed_containers", "a_stopped_node_stays_stopped"],
    ),
    ("kbo-node/src/local/companion/", &["a_stack_goes_back"]),
    ("kbo-core/src/plan/companions.rs", &["a_stack_goes_back"]),
    (
        "kbo-transport/src/carriers/ssh/",
        &["an_unknown_host_key", "only_a_jump_host"],
    ),
    ("kbo-transport/src/survey/", &["init_through_the_engine"]),
];

/// A crate of the workspace.
struct Package {
    /// Its folder, relative to that of the workspace.
    folder: String,
    /// The crates of the workspace that it uses, in its tests as well.
    uses: BTreeSet<String>,
}

/// What a change has to do with.
pub(super) struct Near {
    /// Files that differ.
    files: Vec<String>,
    /// Crates that have some of them: all of their tests run.
    changed: BTreeSet<String>,
    /// Crates that use one of those: their unit tests run.
    users: BTreeSet<String>,
    /// Parts of the names of cases.
    pub(super) cases: Vec<String>,
}

impl Near {
    /// Looks at what differs from `base`, or rather from where this branch has left it, and at what is not committed.
    pub(super) fn of(base: &str) -> Result<Self> {
        let root = lab::workspace()?;
        let since = git(&root, &["merge-base", "HEAD", base])?;
        let since = since.first().context("git names no commit")?;
        let mut files = git(&root, &["diff", "--name-only", since])?;
        files.extend(git(&root, &["ls-files", "--others", "--exclude-standard"])?);
        Ok(Self::touched(files, &packages(&tidy::metadata(&root)?, &root)))
    }

    fn touched(files: Vec<String>, packages: &BTreeMap<String, Package>) -> Self {
        // Versions, features and flags are everybody's.
        let is_everybodys = |file: &&String| file.starts_with("Cargo.") || file.starts_with(".cargo/");
        let is_of = |package: &Package| {
            files
                .iter()
                .any(|file| file.starts_with(&format!("{}/", package.folder)))
        };
        let all = files.iter().any(|file| is_everybodys(&file));
        let changed: BTreeSet<String> = (packages.iter())
            .filter(|(_, package)| all || is_of(package))
            .map(|(name, _)| name.clone())
            .collect();
        let mut touched = changed.clone();
        loop {
            let more: Vec<String> = (packages.iter())
                .filter(|(name, package)| !touched.contains(*name) && !package.uses.is_disjoint(&touched))
                .map(|(name, _)| name.clone())
                .collect();
            if more.is_empty() {
                break;
            }
            touched.extend(more);
        }
        let cases: BTreeSet<&str> = files.iter().flat_map(|file| cases_of(file)).copied().collect();
        Self {
            users: touched.difference(&changed).cloned().collect(),
            cases: cases.into_iter().map(str::to_owned).collect(),
            changed,
            files,
        }
    }

    /// Says what will run, and why.
    pub(super) fn explain(&self, base: &str) {
        let listed = |names: &BTreeSet<String>| names.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        say(&format!("{} files differ from {base}", self.files.len()));
        if !self.changed.is_empty() {
            say(&format!("all tests of what has changed: {}", listed(&self.changed)));
        }
        if !self.users.is_empty() {
            say(&format!("unit tests of what uses that:  {}", listed(&self.users)));
        }
        if !self.cases.is_empty() {
            say(&format!("cases on a real cluster:       {}", self.cases.join(", ")));
        }
    }

    /// Builds all test programs, and runs those of the crates that are touched.
    pub(super) fn run(&self, left_out: &mut Vec<String>) -> Result<()> {
        let mut programs = unit::built()?;
        programs.retain(|program| {
            self.changed.contains(&program.package) || program.is_unit && self.users.contains(&program.package)
        });
        unit::run(&programs, left_out)
    }
}

fn cases_of(file: &str) -> &'static [&'static str] {
    let fitting = CASES.iter().filter(|(path, _)| file.starts_with(path));
    fitting
        .max_by_key(|(path, _)| path.len())
        .map_or(&[], |(_, cases)| *cases)
}

/// The lines that git prints.
fn git(root: &Path, arguments: &[&str]) -> Result<Vec<String>> {
    let output = Command::new("git").args(arguments).current_dir(root).output();
    let output = output.context("cannot run git")?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        bail!("git {}: {}", arguments.join(" "), why.trim());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().map(str::to_owned).collect())
}

fn packages(metadata: &Value, root: &Path) -> BTreeMap<String, Package> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = list(&metadata["packages"]);
    let ours: BTreeSet<String> = all.iter().map(|package| text(&package["name"])).collect();
    let package = |package: &Value| {
        let manifest = PathBuf::from(text(&package["manifest_path"]));
        let folder = manifest.parent().and_then(|folder| folder.strip_prefix(root).ok());
        let uses = list(&package["dependencies"])
            .into_iter()
            .map(|used| text(&used["name"]));
        Package {
            folder: folder.unwrap_or(Path::new("")).display().to_string(),
            uses: uses.filter(|name| ours.contains(name)).collect(),
        }
    };
    all.iter().map(|one| (text(&one["name"]), package(one))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn near(files: &[&str]) -> Near {
        let package = |name: &str, uses: &[&str]| {
            let uses: Vec<Value> = uses.iter().map(|used| json!({ "name": used })).collect();
            json!({ "name": name, "manifest_path": format!("/root/{name}/Cargo.toml"), "dependencies": uses })
        };
        let metadata = json!({ "packages": [
            package("kbo-core", &["serde"]),
            package("kbo-archive", &["kbo-core"]),
            package("kbo", &["kbo-archive"]),
            package("xtask", &["clap"]),
        ]});
        let files = files.iter().map(|file| (*file).to_owned()).collect();
        Near::touched(files, &packages(&metadata, Path::new("/root")))
    }

    fn names(set: &BTreeSet<String>) -> Vec<&str> {
        set.iter().map(String::as_str).collect()
    }

    #[test]
    fn a_change_touches_its_crate_and_all_that_are_built_on_it() {
        let found = near(&["kbo-core/src/run/undo.rs", "docs/limits.md"]);
        assert_eq!(names(&found.changed), ["kbo-core"]);
        assert_eq!(names(&found.users), ["kbo", "kbo-archive"]);
        assert_eq!(found.cases, ["ctrl_c", "restore_killed_in_the_window"]);
        let found = near(&["kbo/src/lib.rs"]);
        assert_eq!((names(&found.changed), found.users.len()), (vec!["kbo"], 0));
        let found = near(&["docs/limits.md"]);
        assert!(found.changed.is_empty() && found.cases.is_empty());
        assert_eq!(near(&["Cargo.lock"]).changed.len(), 4);
    }

    #[test]
    fn a_file_has_the_cases_of_the_longest_path() {
        assert_eq!(
            cases_of("kbo-core/src/orchestrator/backup/fence.rs"),
            ["an_instant_backup"]
        );
        assert!(cases_of("kbo-core/src/orchestrator/run.rs").contains(&"a_backup_under_load"));
        assert!(cases_of("xtask/src/main.rs").is_empty());
    }

    #[test]
    fn every_path_is_there_and_every_case_has_its_name() {
        let root = lab::workspace().unwrap();
        let names = crate::e2e::names();
        for (path, cases) in CASES {
            assert!(root.join(path).exists(), "{path}");
            for case in *cases {
                assert!(names.iter().any(|name| name.contains(case)), "no case is named {case}");
            }
        }
    }
}
