//! Finds and reads the files to import, as Ansible would.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use super::{Imported, Overrides, Scope, Source, import};
use crate::Error;
use crate::setup::config;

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

/// Converts a config.ini, inventories or their directories into a kbo.toml. The group_vars and host_vars beside them are read too.
///
/// # Errors
/// Fails if a file cannot be read or converted, or if kbo could not load the result.
pub fn import_files(paths: &[PathBuf], overrides: &Overrides) -> Result<Imported, Error> {
    let mut sources = vec![];
    for path in paths {
        gather(path, &mut sources)?;
    }
    let imported = import(&sources, overrides).map_err(|error| Error::usage(error.to_string()).hint(error.hint))?;
    config::parse(&imported.toml).map_err(|error| {
        Error::usage(format!("the converted kbo.toml is not valid: {error}"))
            .hint("correct the imported file; nothing was written")
    })?;
    Ok(imported)
}

/// Reads a file, or the inventory in a directory, with its group_vars and host_vars.
fn gather(path: &Path, sources: &mut Vec<Source>) -> Result<(), Error> {
    let unreadable = |error: std::io::Error| {
        Error::usage(format!("cannot read {}: {error}", path.display()))
            .caused_by(error)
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
            Error::usage(text).hint(format!("looked for {}", INVENTORIES.join(", ")))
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
    let wrong = |what: String| Error::usage(format!("cannot read {}: {what}", file.display()));
    let mut bytes = vec![];
    kbo_disk::regular::open_given(file)
        .and_then(|file| file.take(LARGEST + 1).read_to_end(&mut bytes))
        .map_err(|error| wrong(error.to_string()))?;
    if bytes.len() as u64 > LARGEST {
        return Err(wrong("it is too large for a configuration file".to_owned()));
    }
    let text = String::from_utf8(bytes).map_err(|_| wrong("it is not UTF-8 text".to_owned()))?;
    Ok(Source::new(file.display().to_string(), text, scope))
}
