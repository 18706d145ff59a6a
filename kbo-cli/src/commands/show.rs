//! `kbo show`, and what the commands for backups share.

use kbo::backups::{BackupEvent, Backups};
use kbo::cli::backups::RehearsalRecord;
use kbo::cli::text::{counted, human, one_line, some_of};
use kbo::cli::types::{Belonging, FenceProof, FileKind, FileRecord, Place};
use kbo::types::{Listed, Manifest, NodeName, Pin};
use kbo::{Backup, Wanted};
use parking_lot::Mutex;
use serde_json::Value;

use super::source::Named;
use super::{Context, Ended, Error, Needs, Outcome, show_seed};
use crate::answer::Answer;
use crate::args::Cli;
use crate::output;
use crate::paint::Tone;
use kbo::seed::Seed;

impl Context {
    /// The cluster's backups, with their events on the terminal.
    pub(super) fn catalog(&self) -> Backups {
        let (progress, quiet, json) = (self.progress.clone(), self.global.quiet, self.global.json);
        let tasks = Mutex::new(vec![]);
        self.cluster.catalog().on_event(move |event| {
            let tasks = || tasks.lock();
            match event {
                BackupEvent::Begin(title, bytes) => tasks().push(progress.task(title, bytes)),
                BackupEvent::Title(title) => tasks().last().iter().for_each(|task| task.is_now(title.to_owned())),
                BackupEvent::Bytes(part, done) => progress.moved(part, done),
                BackupEvent::End => drop(tasks().pop()),
                BackupEvent::Notice(text) => output::error_line(text),
                _ if quiet => {}
                BackupEvent::Fallback(backup) => backup.lines().iter().for_each(|line| output::error_line(line)),
                BackupEvent::Verified(report) if !json => {
                    let intact = format!("intact, {}", counted(report.archives.len(), "archive"));
                    let verdict = if report.is_ok() { &intact } else { "DAMAGED" };
                    output::message(&format!("{}  {verdict}", report.id));
                }
                _ => {}
            }
        })
    }
}

/// Finds the backup that `text` names. If `latest` has skipped newer backups, this is reported on standard error.
pub(super) async fn found(context: &Context, text: &str, wanted: Wanted<'_>) -> Result<Backup, Error> {
    context.catalog().find(text, wanted).await
}

/// The answer of a command that has succeeded.
pub(super) fn done(data: &impl serde::Serialize, verdict: impl Into<String>) -> Ended {
    Ok(Answer::new(Outcome::Done, data).verdict(verdict))
}

pub(super) fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>, right: &[usize]) {
    let head = head.iter().map(|cell| (*cell).to_owned()).collect();
    output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), right);
}

/// A cell of a table.
pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(super) async fn run(cli: &Cli, text: &str, files: bool) -> Ended {
    match Named::by(text, &cli.global).await? {
        Named::Backup => super::on(cli, Needs::Store, async |context| stored(context, text, files).await).await,
        _ if files => {
            Err(Error::new(Outcome::Usage, "--files is for a backup in a store")
                .hint("`kbo topics` shows what a seed has"))
        }
        Named::Path => show_seed::seed(&Seed::open(text).await?, &cli.global).await,
        Named::Branch(branch) => show_seed::branch(&branch, &cli.global).await,
    }
}

async fn stored(context: &Context, backup: &str, files: bool) -> Ended {
    let backups = context.catalog();
    let Backup { id, name, .. } = backups.find(backup, Wanted::WholeOrAny).await?;
    let manifest = backups.manifest(&id).await?;
    let mut lists = vec![];
    for archive in manifest.archives.iter().filter(|_| files) {
        lists.push(backups.files(&id, &archive.name).await?);
    }
    let (readers, mut warnings) = (super::readers(context).await, vec![]);
    let rehearsed = backups.rehearsals(&mut warnings).await.of(&id);
    output::warnings(&warnings);
    if context.global.json {
        let mut answer = Answer::new(Outcome::Done, &document(&manifest, lists)).named(name.as_ref());
        if let Some(rehearsed) = &rehearsed {
            answer = answer.with("last_rehearsal", rehearsed);
        }
        return Ok(answer.about(Some(&id)).warnings([readers, warnings].concat()));
    }
    show(context, &manifest, rehearsed.as_ref()).await?;
    for (archive, files) in manifest.archives.iter().zip(&lists) {
        show_files(&archive.name, files);
    }
    Ok(Answer::silent(Outcome::Done))
}

/// The manifest, with the file lists of its archives if requested.
fn document(manifest: &Manifest, lists: Vec<Vec<FileRecord>>) -> Value {
    let mut document = serde_json::to_value(manifest).unwrap_or_default();
    let archives = document["archives"].as_array_mut().into_iter().flatten();
    for (archive, files) in archives.zip(lists) {
        archive["files"] = serde_json::to_value(files).unwrap_or_default();
    }
    document
}

fn pinned(pin: Option<&Pin>) -> String {
    let Some(pin) = pin else { return "by hand".to_owned() };
    let by = pin.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
    let why = pin.reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    format!("since {}{by}{why}", pin.since)
}

/// A node's part in an instant backup; `None` if it was down.
fn frozen(proof: &FenceProof, name: &NodeName) -> Option<String> {
    let node = proof.nodes.iter().find(|node| node.node == *name)?;
    let time = node.frozen_ms?;
    let [from, to] = [node.frozen, node.thawed].map(|at| at.strftime("%H:%M:%S%.3f"));
    Some(format!("frozen for {time} ms, reported at {from}, thawed at {to}"))
}

/// Prints a line with this label for each value.
pub(super) fn fields(label: &str, values: impl IntoIterator<Item = impl std::fmt::Display>) {
    for value in values {
        output::message(&format!("{label:<10} {value}"));
    }
}

async fn show(context: &Context, manifest: &Manifest, rehearsed: Option<&RehearsalRecord>) -> Result<(), Error> {
    let Manifest { id, kind, cluster, .. } = manifest;
    let folder = context.catalog().folder(id).await?;
    let listed = context.cluster.overview().await?;
    let identity = context.cluster.identity(&listed).await?;
    let listed = listed.iter().find(|listed| listed.id == *id);
    output::message(&format!("backup {id} ({kind}) of {cluster}"));
    fields("name", listed.and_then(Listed::name));
    let place = listed.map(|listed| listed.place).unwrap_or_default();
    match place {
        Place::Store => output::message(&format!("folder     {}", folder.display())),
        place => output::message(&format!("stored in  {} ({})", place.as_str(), folder.display())),
    }
    let other = match (identity.of(manifest), &identity.id) {
        (Belonging::OtherId(_), Some(ours)) => format!(
            " (NOT the current id of {}, which is {ours}: `latest` skips this backup, and only kbo rotate --cluster-id rotates it)",
            identity.name
        ),
        _ => String::new(),
    };
    fields(
        "cluster.id",
        manifest.cluster_id.iter().map(|id| format!("{id}{other}")),
    );
    let times = format!("{}, committed {}", manifest.created, manifest.committed);
    fields("created", [format!("{times}, by kbo {}", manifest.kbo_version)]);
    show_consistency(manifest);
    if let Some(window) = &manifest.window {
        let (seconds, from, to) = (window.seconds, window.from, window.to);
        fields("window", [format!("{seconds:.1} s, from {from} to {to}")]);
    }
    let stored = match (place, listed.and_then(Listed::stored_bytes)) {
        (Place::Store, _) => format!("{} stored", human(manifest.stored_bytes())),
        (_, Some(added)) => format!("{} added to the repository", human(added)),
        (_, None) => "deduplicated".to_owned(),
    };
    output::message(&format!("size       {stored} of {}", human(manifest.raw_bytes())));
    let pin = listed.filter(|listed| listed.pinned).map(|listed| listed.pin.as_ref());
    fields("pinned", pin.map(pinned));
    show_rehearsal(rehearsed);
    fields("DAMAGED", listed.and_then(Listed::damage));
    let damage = manifest.source_damage();
    fields("damaged", &damage);
    if !manifest.degraded.is_empty() {
        fields("degraded", [format!("partitions {}", some_of(&manifest.degraded))]);
    }
    let caveats = manifest.caveats.iter();
    fields("caveat", caveats.filter(|caveat| !damage.contains(&caveat.as_str())));
    show_contents(manifest);
    Ok(())
}

fn show_rehearsal(rehearsed: Option<&RehearsalRecord>) {
    let Some(last) = rehearsed else {
        return output::message("rehearsed  never");
    };
    let text = format!("{} at {:.0}; {}", last.result(), last.ended, last.extent());
    let tone = if last.passed { Tone::Good } else { Tone::Bad };
    output::spans(&output::laid_out(&[
        (Tone::Plain, "rehearsed  ".into()),
        (tone, one_line(&text).into()),
    ]));
    fields("finding", last.found.findings.iter().map(|finding| one_line(finding)));
}

/// The tables of its nodes and its archives.
fn show_contents(manifest: &Manifest) {
    for node in &manifest.nodes {
        let files = node
            .container
            .iter()
            .filter_map(|record| record["Service"]["Files"].as_object());
        let paths = files.flat_map(|files| files.keys());
        fields("unit", paths.map(|path| format!("{} of {}", one_line(path), node.name)));
    }
    let nodes = manifest.nodes.iter().map(|node| {
        let proof = match &node.clean_stop {
            Some(proof) if proof.clean => "stopped cleanly".to_owned(),
            Some(_) if node.degraded => "degraded before the backup".to_owned(),
            Some(_) => "NOT STOPPED CLEANLY".to_owned(),
            None => match manifest.consistency.fence() {
                Some(proof) => frozen(proof, &node.name).unwrap_or_else(|| "was down".to_owned()),
                None => "not stopped".to_owned(),
            },
        };
        let (id, kafka) = (or_dash(node.node_id), or_dash(node.kafka_version.as_ref()));
        vec![node.name.to_string(), node.role.to_string(), id, kafka, proof]
    });
    table(&["NODE", "ROLE", "NODE.ID", "KAFKA", "AT THE SNAPSHOT"], nodes, &[2]);
    let companions = manifest.companions.iter().map(|companion| {
        let state = match manifest.consistency.fence() {
            Some(proof) => frozen(proof, &companion.name).unwrap_or_else(|| "was down".to_owned()),
            None if companion.killed => "KILLED".to_owned(),
            None => "stopped".to_owned(),
        };
        let archives = manifest
            .archives
            .iter()
            .filter(|archive| archive.node == companion.name);
        let dirs: Vec<&str> = archives
            .flat_map(|archive| &archive.dirs)
            .map(|dir| dir.path.as_str())
            .collect();
        let cells = [companion.name.as_str(), &companion.image, &dirs.join(", "), &state];
        cells.map(|cell| one_line(cell).into_owned()).into()
    });
    if !manifest.companions.is_empty() {
        table(&["COMPANION", "IMAGE", "DATA", "STATE"], companions, &[]);
    }
    let archives = manifest.archives.iter().map(|archive| {
        vec![
            archive.name.clone(),
            archive.entries.to_string(),
            human(archive.raw_size),
            human(archive.size),
            archive.sha256.to_string(),
        ]
    });
    let head = ["ARCHIVE", "ENTRIES", "DATA", "STORED", "SHA-256"];
    table(&head, archives, &[1, 2, 3]);
}

/// Says in one sentence what kind of state the backup holds. One of configuration alone has none.
fn show_consistency(manifest: &Manifest) {
    if let Some(proof) = manifest.consistency.fence() {
        output::message(&format!(
            "instant    all running nodes frozen at {}, for {} ms at most: the data are from that instant, and Kafka recovers from them as after a crash, with every record that was acknowledged with acks=all",
            proof.barrier,
            proof.longest_ms()
        ));
    } else if manifest.is_unclean() {
        output::message("cold       the nodes were stopped, but not all cleanly: those recover as after a crash");
    } else if manifest.window.is_some() {
        output::message("cold       the nodes were stopped in order: the data are from a cluster at rest");
    }
}

fn show_files(archive: &str, files: &[FileRecord]) {
    output::line(&format!("{archive}:"));
    let rows = files.iter().map(|file| {
        let (size, digest) = match &file.kind {
            FileKind::File { size, sha256 } => {
                let digest = sha256.map_or_else(|| "in chunks".to_owned(), |sha256| sha256.to_string());
                (size.to_string(), digest)
            }
            FileKind::Dir => ("-".to_owned(), "directory".to_owned()),
            FileKind::Symlink { target } => ("-".to_owned(), format!("-> {target}")),
        };
        let path = match file.path.as_str() {
            "" => ".",
            path => path,
        };
        let (mode, owner) = (format!("{:04o}", file.mode), format!("{}:{}", file.uid, file.gid));
        vec![mode, owner, size, digest, path.to_owned()]
    });
    output::table(&rows.collect::<Vec<_>>(), &[2]);
}
