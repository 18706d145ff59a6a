//! `kbo branches`

use std::collections::BTreeSet;

use kbo::branch::BranchInfo;
use kbo::cli::branch::{BranchList, BranchState, Branches};
use kbo::cli::text::{ago, counted, human, one_line, some_of};
use kbo::cli::types::now;
use serde_json::json;

use super::Ended;
use super::show::{done, or_dash, table};
use crate::args::{BranchesAction, BranchesArgs, Global};
use crate::output;

pub(super) async fn run(args: &BranchesArgs, global: &Global) -> Ended {
    let branches = Branches::chosen(&global.choice()).await?;
    match &args.action {
        None => {
            let list = branches.list().await?;
            if !global.json && !list.branches.is_empty() {
                let head = [
                    "NAME",
                    "ADDRESS",
                    "CLUSTER",
                    "BACKUP",
                    "STATE",
                    "EXPIRES",
                    "FAILED TEST",
                ];
                let columns = head.len() - usize::from(list.branches.iter().all(|branch| branch.test.is_none()));
                table(
                    &head[..columns],
                    list.branches.iter().map(|branch| row(branch)[..columns].to_vec()),
                    &[],
                );
            }
            let warning = |host| {
                format!(
                    "the container {host} does not answer, so its branches are not listed; \
                     `docker rm --force --volumes {host}` removes it with them"
                )
            };
            let rejections = list.branches.iter().filter_map(BranchInfo::rejection);
            let warnings = Vec::from_iter(list.silent.iter().map(warning).chain(rejections));
            output::warnings(&warnings);
            let (elsewhere, mut verdict) = (branches.elsewhere().await?, summary(&branches, &list));
            let folders = BTreeSet::from_iter(elsewhere.iter().filter_map(|branch| branch.folder.clone()));
            if !folders.is_empty() {
                let (count, folders) = (
                    counted(elsewhere.len(), "branch|branches"),
                    some_of(&Vec::from_iter(folders)),
                );
                verdict += &format!(
                    "; other folders have {count} of seeds, which `kbo branches` lists there: {}",
                    one_line(&folders)
                );
            }
            Ok(done(&list, verdict)?.warnings(warnings))
        }
        Some(BranchesAction::Reset { name }) => {
            let info = branches.reset(name).await?;
            done(
                &info,
                format!(
                    "branch {} at {} serves {} again; create its clients again",
                    info.name, info.address, info.served
                ),
            )
        }
        Some(BranchesAction::Remove { all: true, .. }) => {
            let list = branches.remove_all().await?;
            let names = Vec::from_iter(list.branches.iter().map(|branch| &branch.name));
            let warning =
                |host| format!("the container {host} did not answer; it is removed, but its branches are not counted");
            let warnings = Vec::from_iter(list.silent.iter().map(warning));
            output::warnings(&warnings);
            let verdict = format!("removed {}", summary(&branches, &list));
            Ok(done(&json!({ "removed": names }), verdict)?.warnings(warnings))
        }
        Some(BranchesAction::Remove { names, .. }) => {
            // One name that is wrong does not keep the others.
            let mut removed = Ok(());
            for name in names {
                removed = removed.and(branches.remove(name).await);
            }
            removed?;
            done(
                &json!({ "removed": names }),
                format!("removed {}", counted(names.len(), "branch|branches")),
            )
        }
    }
}

fn row(branch: &BranchInfo) -> Vec<String> {
    let expires = match branch.expires {
        Some(time) if time.duration_since(now()).as_secs() < 120 => {
            format!("in {} s", time.duration_since(now()).as_secs().max(0))
        }
        Some(time) => ago(time, now()),
        None if branch.kept => "never".to_owned(),
        None => "with its process".to_owned(),
    };
    let network = branch
        .network
        .as_ref()
        .map(|name| format!(" on {name}"))
        .or(branch
            .alias
            .as_ref()
            .map(|alias| format!(", {} on {}", alias.address(), alias.network)))
        .unwrap_or_default();
    let state = if branch.state == BranchState::Running {
        "running"
    } else {
        "lost"
    };
    vec![
        branch.name.clone(),
        format!("{}{network}", branch.address),
        // A seed that is no exported backup has this in the place of a name.
        or_dash(Some(&branch.cluster).filter(|name| branch.seed.is_none() || name.as_str() != "capture")),
        branch
            .seed
            .as_deref()
            .map_or_else(|| branch.backup.to_string(), |seed| one_line(seed).into_owned()),
        state.to_owned(),
        expires,
        or_dash(branch.test.as_ref()),
    ]
}

fn summary(branches: &Branches, list: &BranchList) -> String {
    let whose = match (branches.cluster(), branches.new_project()) {
        (Some(name), _) => format!("of {name}"),
        (None, Some(folder)) => format!("of the Compose project in {}", folder.display()),
        (None, None) if branches.is_of_files() => "of files in this folder".to_owned(),
        (None, None) => "of clusters on this engine".to_owned(),
    };
    let bytes = human(list.templates.iter().map(|template| template.bytes).sum());
    let (count, templates) = (
        counted(list.branches.len(), "branch|branches"),
        counted(list.templates.len(), "template"),
    );
    format!("{count} {whose}, and {templates} with {bytes}")
}
