//! `kbo show`, and the selection of a backup for other commands.

use kbo::{Backup, Wanted};
use kbo_core::belonging::{Belonging, Identity};
use kbo_core::ids::NodeName;
use kbo_core::manifest::{FenceProof, FileKind, FileRecord, FrozenNode, Manifest};
use kbo_core::ports::store::{BackupStore, Listed, Pin, Place};
use kbo_core::text::{human, one_line};
use serde_json::Value;

use super::rehearsed::{Rehearsals, Rehearsed};
use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::output;
use crate::paint::Tone;

/// Finds the backup that `text` names. If `latest` has skipped newer backups, this is reported on standard error.
pub(super) async fn found(context: &Context, text: &str, wanted: Wanted<'_>) -> Result<Backup, Error> {
    let backup = context.cluster.find(text, wanted).await?;
    if !context.global.quiet && !backup.passed_over.is_empty() {
        backup.lines().iter().for_each(|line| output::error_line(line));
    }
    Ok(backup)
}

pub(super) async fn run(context: &Context, backup: &str, files: bool) -> Ended {
    let id = found(context, backup, Wanted::WholeOrAny).await?.id;
    let store = context.cluster.stores();
    let manifest = store.manifest(&id).await?;
    let mut lists = vec![];
    for archive in manifest.archives.iter().filter(|_| files) {
        lists.push(store.files(&id, &archive.name).await?);
    }
    let mut warnings = super::readers(context).await;
    let rehearsed = Rehearsals::told(context, &mut warnings).await.of(&id);
    if context.global.json {
        let mut answer = Answer::new(Outcome::Done, &document(&manifest, lists));
        if let Some(rehearsed) = &rehearsed {
            answer = answer.with("last_rehearsal", rehearsed);
        }
        return Ok(answer.about(Some(&id)).warnings(warnings));
    }
    let folder = store.folder(&id).await?;
    let listed = context.cluster.backups().await?;
    let identity = context.cluster.identity(&listed).await?;
    let listed = listed.iter().find(|listed| listed.id == id);
    show(&manifest, &folder, listed, &identity, rehearsed.as_ref());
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

/// A node's part in an instant backup.
fn frozen(proof: &FenceProof, name: &NodeName) -> String {
    match proof.nodes.iter().find(|node| node.node == *name) {
        Some(FrozenNode {
            frozen_ms: Some(time),
            frozen,
            thawed,
            ..
        }) => {
            let [from, to] = [frozen, thawed].map(|at| at.strftime("%H:%M:%S%.3f"));
            format!("frozen for {time} ms, reported at {from}, thawed at {to}")
        }
        _ => "was down".to_owned(),
    }
}

fn show(
    manifest: &Manifest,
    folder: &std::path::Path,
    listed: Option<&Listed>,
    identity: &Identity,
    rehearsed: Option<&Rehearsed>,
) {
    output::line(&format!(
        "backup {} ({}) of {}",
        manifest.id, manifest.kind, manifest.cluster
    ));
    let place = listed.map(|listed| listed.place).unwrap_or_default();
    match place {
        Place::Store => output::line(&format!("folder     {}", folder.display())),
        place => output::line(&format!("stored in  {} ({})", place.as_str(), folder.display())),
    }
    if let Some(id) = &manifest.cluster_id {
        let other = match (identity.of(manifest), &identity.id) {
            (Belonging::OtherId(_), Some(ours)) => {
                format!(
                    " (NOT the current id of {}, which is {ours}: `latest` skips this backup, and only kbo rotate --cluster-id rotates it)",
                    identity.name
                )
            }
            _ => String::new(),
        };
        output::line(&format!("cluster.id {id}{other}"));
    }
    output::line(&format!(
        "created    {}, committed {}, by kbo {}",
        manifest.created, manifest.committed, manifest.kbo_version
    ));
    show_consistency(manifest);
    if let Some(window) = &manifest.window {
        output::line(&format!(
            "window     {:.1} s, from {} to {}",
            window.seconds, window.from, window.to
        ));
    }
    let stored = match (place, listed.and_then(Listed::stored_bytes)) {
        (Place::Store, _) => format!("{} stored", human(manifest.stored_bytes())),
        (_, Some(added)) => format!("{} added to the repository", human(added)),
        (_, None) => "deduplicated".to_owned(),
    };
    output::line(&format!("size       {stored} of {}", human(manifest.raw_bytes())));
    if let Some(listed) = listed.filter(|listed| listed.pinned) {
        output::line(&format!("pinned     {}", pinned(listed.pin.as_ref())));
    }
    show_rehearsal(rehearsed);
    if let Some(damage) = listed.and_then(Listed::damage) {
        output::line(&format!("DAMAGED    {damage}"));
    }
    for damage in manifest.source_damage() {
        output::line(&format!("damaged    {damage}"));
    }
    if !manifest.degraded.is_empty() {
        let partitions = kbo_core::text::some_of(&manifest.degraded);
        output::line(&format!("degraded   partitions {partitions}"));
    }
    let told = manifest.source_damage();
    for caveat in manifest
        .caveats
        .iter()
        .filter(|caveat| !told.contains(&caveat.as_str()))
    {
        output::line(&format!("caveat     {caveat}"));
    }
    show_contents(manifest);
}

fn show_rehearsal(rehearsed: Option<&Rehearsed>) {
    let Some(last) = rehearsed else {
        return output::line("rehearsed  never");
    };
    let text = format!("{} at {:.0}; {}", last.result(), last.ended, last.extent());
    output::spans(&[
        (Tone::Plain, "rehearsed  ".to_owned()),
        (last.tone(), one_line(&text).into_owned()),
    ]);
    for finding in &last.found.findings {
        output::line(&format!("finding    {}", one_line(finding)));
    }
}

/// The tables of its nodes and its archives.
fn show_contents(manifest: &Manifest) {
    let nodes = manifest.nodes.iter().map(|node| {
        let proof = match &node.clean_stop {
            Some(proof) if proof.clean => "stopped cleanly".to_owned(),
            Some(_) if node.degraded => "degraded before the backup".to_owned(),
            Some(_) => "NOT STOPPED CLEANLY".to_owned(),
            None => match manifest.consistency.fence() {
                Some(proof) => frozen(proof, &node.name),
                None => "not stopped".to_owned(),
            },
        };
        let id = node.node_id.map_or_else(|| "-".to_owned(), |id| id.to_string());
        let kafka = node.kafka_version.clone().unwrap_or_else(|| "-".to_owned());
        vec![node.name.to_string(), node.role.to_string(), id, kafka, proof]
    });
    let head = ["NODE", "ROLE", "NODE.ID", "KAFKA", "PROOF"]
        .map(str::to_owned)
        .to_vec();
    output::table(&std::iter::once(head).chain(nodes).collect::<Vec<_>>(), &[2]);
    let archives = manifest.archives.iter().map(|archive| {
        vec![
            archive.name.clone(),
            archive.entries.to_string(),
            human(archive.raw_size),
            human(archive.size),
            archive.sha256.to_string(),
        ]
    });
    let head = ["ARCHIVE", "ENTRIES", "DATA", "STORED", "SHA-256"]
        .map(str::to_owned)
        .to_vec();
    output::table(&std::iter::once(head).chain(archives).collect::<Vec<_>>(), &[1, 2, 3]);
}

/// Says in one sentence what kind of state the backup holds. One of configuration alone has none.
fn show_consistency(manifest: &Manifest) {
    if let Some(proof) = manifest.consistency.fence() {
        output::line(&format!(
            "instant    all running nodes frozen at {}, for {} ms at most: the data are from that instant, and Kafka recovers from them as after a crash, with every record that was acknowledged with acks=all",
            proof.barrier,
            proof.longest_ms()
        ));
    } else if manifest.is_unclean() {
        output::line("cold       the nodes were stopped, but not all cleanly: those recover as after a crash");
    } else if manifest.window.is_some() {
        output::line("cold       the nodes were stopped in order: the data are from a cluster at rest");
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
        vec![
            format!("{:04o}", file.mode),
            format!("{}:{}", file.uid, file.gid),
            size,
            digest,
            path.to_owned(),
        ]
    });
    output::table(&rows.collect::<Vec<_>>(), &[2]);
}
