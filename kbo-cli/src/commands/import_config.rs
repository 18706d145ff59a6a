//! `kbo import-config`: converts the older tool's configuration into a kbo.toml.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use kbo::config;
use kbo::import::{Assumed, Carried, ImportError, Imported, Left, Overrides, Scope, Source, import};
use serde::Serialize;

use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{Global, ImportConfigArgs};
use crate::{output, written};

#[derive(Serialize)]
struct ImportConfigOutput<'a> {
    formats: &'a [&'static str],
    carried: &'a [Carried],
    not_carried: &'a [Left],
    assumed: &'a [Assumed],
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    written: bool,
    toml: &'a str,
}

/// Usual file names of inventories in a directory.
const INVENTORIES: [&str; 10] = [
    "hosts.yml",
    "hosts.yaml",
    "inventory.yml",
    "inventory.yaml",
    "hosts",
    "inventory",
    "hosts.ini",
    "inventory.ini",
    "inventory.cfg",
    "config.ini",
];
/// Size limit of an imported file, in bytes.
const LARGEST: u64 = 4 * 1024 * 1024;

pub(super) fn run(args: &ImportConfigArgs, global: &Global) -> Ended {
    let mut sources = vec![];
    for path in &args.files {
        gather(path, &mut sources)?;
    }
    let mut overrides = Overrides::default();
    (overrides.name, overrides.cold) = (args.name.clone(), args.cold.clone());
    let imported = import(&sources, &overrides).map_err(refused)?;
    config::parse(&imported.toml).map_err(|error| {
        Error::new(Outcome::Usage, format!("the converted kbo.toml is not valid: {error}"))
            .hint("correct the imported file; nothing was written")
    })?;
    if let Some(out) = args.out.as_ref().filter(|_| !args.dry_run) {
        written::to(out, &imported.toml, args.force)?;
    }
    Ok(answer(args, global, &imported))
}

fn refused(error: ImportError) -> Error {
    let hint = error.hint.clone();
    Error::new(Outcome::Usage, error.to_string()).hint(hint)
}

fn answer(args: &ImportConfigArgs, global: &Global, imported: &Imported) -> Answer {
    let counts = format!(
        "{} keys carried over, {} not, {} values assumed",
        imported.carried.len(),
        imported.left.len(),
        imported.assumed.len()
    );
    let is_written = args.out.is_some() && !args.dry_run;
    let verdict = match &args.out {
        Some(out) if is_written => format!("{} written: {counts}; next: kbo ssh-setup, kbo check", out.display()),
        _ if args.dry_run => format!("dry run, nothing written: {counts}"),
        _ => counts,
    };
    if !global.json && !is_written && !args.dry_run {
        output::line(imported.toml.trim_end());
    }
    if !global.quiet {
        let place = |file: &str, line: usize, place: &str, key: &str| format!("{file}:{line} {place} {key}");
        for key in &imported.carried {
            let from = place(&key.file, key.line, &key.place, &key.key);
            output::error_line(&format!("carried over: {from} -> {}", key.to));
        }
        for key in &imported.left {
            let from = place(&key.file, key.line, &key.place, &key.key);
            output::error_line(&format!("not carried over: {from}: {}", key.why));
        }
        for assumed in &imported.assumed {
            output::error_line(&format!(
                "assumed: {} = {}: {}",
                assumed.key, assumed.value, assumed.why
            ));
        }
    }
    let data = ImportConfigOutput {
        formats: &imported.formats,
        carried: &imported.carried,
        not_carried: &imported.left,
        assumed: &imported.assumed,
        file: args.out.as_ref().map(|out| out.display().to_string()),
        written: is_written,
        toml: &imported.toml,
    };
    Answer::new(Outcome::Done, &data).verdict(verdict).aside()
}

/// Reads a file, or the inventory in a directory, with its group_vars and host_vars.
fn gather(path: &Path, sources: &mut Vec<Source>) -> Result<(), Error> {
    let unreadable = |error: std::io::Error| {
        Error::new(Outcome::Usage, format!("cannot read {}: {error}", path.display()))
            .hint("give a config.ini, an inventory, or the directory of an inventory")
    };
    let is_folder = fs::metadata(path).map_err(unreadable)?.is_dir();
    let file = if is_folder {
        let found = INVENTORIES
            .iter()
            .map(|name| path.join(name))
            .find(|file| file.is_file());
        found.ok_or_else(|| {
            let text = format!("{} has no inventory and no config.ini", path.display());
            Error::new(Outcome::Usage, text).hint(format!("looked for {}", INVENTORIES.join(", ")))
        })?
    } else {
        path.to_owned()
    };
    sources.push(read(&file, Scope::Main)?);
    let folder = file.parent().unwrap_or(Path::new("."));
    // The older tool's config.ini has no variable files.
    if file.file_name().is_some_and(|name| name == "config.ini") {
        return Ok(());
    }
    for (name, scope) in [
        ("group_vars", Scope::Group as fn(String) -> Scope),
        ("host_vars", Scope::Host as fn(String) -> Scope),
    ] {
        for entry in entries(&folder.join(name)) {
            let name = entry.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if entry.is_dir() {
                let has_ending = |file: &Path| file.extension().is_none_or(|_| without_ending(file).is_some());
                let files = entries(&entry).into_iter();
                for file in files.filter(|file| is_variables(file) && has_ending(file)) {
                    sources.push(read(&file, scope(name.clone()))?);
                }
            } else if is_variables(&entry) {
                let owner = without_ending(&entry).unwrap_or(name);
                sources.push(read(&entry, scope(owner))?);
            }
        }
    }
    Ok(())
}

/// The file name without one of the extensions that Ansible knows, which is the name of the group or host.
fn without_ending(file: &Path) -> Option<String> {
    let is_known = file
        .extension()
        .is_some_and(|ending| ["yml", "yaml", "json"].iter().any(|known| ending == *known));
    is_known.then(|| file.file_stem().unwrap_or_default().to_string_lossy().into_owned())
}

/// Whether Ansible would read the file: with one of its extensions, or without any. Host names contain dots, so what
/// looks like an unknown extension (`c1.example.org`, `10.0.0.2`) is part of the name, except for the usual backup
/// and temporary files.
fn is_variables(file: &Path) -> bool {
    const OTHERS: [&str; 12] = [
        "bak", "txt", "orig", "rej", "swp", "swo", "tmp", "old", "retry", "j2", "pyc", "sample",
    ];
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_other = file
        .extension()
        .is_some_and(|ending| OTHERS.iter().any(|other| ending.eq_ignore_ascii_case(other)));
    let is_readme = name.to_ascii_lowercase().split('.').next() == Some("readme");
    file.is_file() && !name.starts_with('.') && !name.ends_with('~') && !is_other && !is_readme
}

/// The entries of a directory, sorted by name. Empty if there is no such directory.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<PathBuf> = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    entries.sort();
    entries
}

fn read(file: &Path, scope: Scope) -> Result<Source, Error> {
    let wrong = |what: String| Error::new(Outcome::Usage, format!("cannot read {}: {what}", file.display()));
    let mut bytes = vec![];
    kbo_archive::regular::open_given(file)
        .and_then(|file| file.take(LARGEST + 1).read_to_end(&mut bytes))
        .map_err(|error| wrong(error.to_string()))?;
    if bytes.len() as u64 > LARGEST {
        return Err(wrong("it is too large for a configuration file".to_owned()));
    }
    let text = String::from_utf8(bytes).map_err(|_| wrong("it is not UTF-8 text".to_owned()))?;
    Ok(Source::new(file.display().to_string(), text, scope))
}
