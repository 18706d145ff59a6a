//! `kbo export`, `kbo import`

use std::io::{self, IsTerminal};
use std::path::Path;

use kbo::Wanted;
use kbo::cli::backups::Endpoint;
use kbo::cli::new_pin;
use kbo::cli::text::{counted, human};
use kbo::cli::types::Belonging;
use kbo::types::{Listed, Manifest};
use serde_json::json;

use super::capture::verdict;
use super::source::{Reading, Source};
use super::{Context, Ended, Error, Outcome, show};
use crate::args::{ExportArgs, ImportArgs};
use crate::output;
use kbo::cli::seed::is_folder_name;

pub(super) async fn export(reading: &Reading<'_>, args: &ExportArgs) -> Ended {
    if is_folder_name(&args.file) {
        return unpack(reading, args).await;
    }
    let refuse = |why| Err(Error::new(Outcome::Usage, why));
    let to = if args.file != Path::new("-") {
        Endpoint::File(&args.file)
    } else if reading.global.json {
        return refuse("--json and the exported file cannot both go to standard output");
    } else if io::stdout().is_terminal() {
        return refuse("standard output is a terminal; redirect it to a file or a pipe");
    } else {
        Endpoint::Stream(Box::new(io::stdout()) as _)
    };
    match &reading.source {
        Source::Cluster(context, text) => {
            let backup = show::found(context, text, Wanted::WholeOrAny).await?;
            let manifest = context.catalog().export(&backup, to, args.force).await?;
            answer(&manifest, &args.file, false, "exported", "")
        }
        Source::Seed(seed) => {
            let (bytes, file) = (seed.pack(to, args.force).await?, args.file.display().to_string());
            let answer = show::done(
                &json!({ "file": file, "stored_bytes": bytes }),
                format!("{seed} packed into {file}: {}", human(bytes)),
            )?;
            Ok(if file == "-" { answer.aside() } else { answer })
        }
    }
}

async fn unpack(reading: &Reading<'_>, args: &ExportArgs) -> Ended {
    let (contents, folder) = (reading.contents("export").await?, args.file.display().to_string());
    let (id, is_made_up) = (contents.id.clone(), contents.backup.manifest().is_made_up());
    let task = reading.progress.task(format!("writing {folder}"), 0);
    let unpacked = contents.unpack(&args.file, args.force, &reading.cancel).await?;
    drop(task);
    output::warnings(&unpacked.warnings);
    let counts = [unpacked.topics.len(), unpacked.groups.len(), unpacked.schemas];
    let verdict = verdict(&args.file, counts, unpacked.bytes, Some(unpacked.undecoded), is_made_up);
    let answer = show::done(&unpacked, verdict)?.with("file", &folder);
    Ok(answer.about(Some(&id)).warnings(unpacked.warnings))
}

pub(super) async fn import(context: &Context, args: &ImportArgs) -> Ended {
    let pin = args.pin.then(|| new_pin(&args.reason)).transpose()?;
    let from = if args.file == Path::new("-") {
        Endpoint::Stream(Box::new(io::stdin()) as _)
    } else {
        Endpoint::File(&args.file)
    };
    let (cluster, to) = (&context.cluster, args.to.map(Into::into));
    let manifest = context.catalog().import(from, to, pin.as_ref()).await?;
    let listed = cluster.overview().await?;
    let belonging = cluster.identity(&listed).await?.of(&manifest);
    let id = &manifest.id;
    let copies = || listed.iter().filter(|backup| backup.id == *id);
    let (name, is_pinned) = (copies().find_map(Listed::name), copies().any(|backup| backup.pinned));
    let what = match &belonging {
        Belonging::Own => "imported".to_owned(),
        Belonging::OtherId(id) => format!("of another cluster id ({id}) imported"),
        Belonging::OtherName(name) => format!("of the cluster {name}, not of {} imported", cluster.name()),
    };
    let remark = match name {
        Some(name) => format!("; the name {name} now means this backup"),
        None if is_pinned && !args.pin => {
            format!("; it is pinned, because it would expire at its age; `kbo unpin {id}` lets it expire")
        }
        None => String::new(),
    };
    Ok(answer(&manifest, &args.file, is_pinned, &what, &remark)?.named(name))
}

fn answer(manifest: &Manifest, path: &Path, pinned: bool, what: &str, remark: &str) -> Ended {
    let (id, file, bytes) = (&manifest.id, path.display().to_string(), manifest.stored_bytes());
    let data = json!({ "cluster": manifest.cluster, "file": file, "stored_bytes": bytes, "pinned": pinned });
    let size = format!("{}, {}", counted(manifest.archives.len(), "archive"), human(bytes));
    let verdict = format!("backup {id} {what}: {size}, all matching the manifest{remark}");
    let answer = show::done(&data, verdict)?.about(Some(id));
    // Standard output may carry the exported backup.
    Ok(if path == Path::new("-") { answer.aside() } else { answer })
}
