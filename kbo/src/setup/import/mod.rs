//! `kbo import-config` converts the configuration of the older Bash tool, a `config.ini` or an Ansible inventory, into
//! a kbo.toml.
//!
//! [`import()`] works on texts, [`import_files`] reads them.
//! Each key that is read is reported: either where it went, or why it is not carried over.

mod ansible;
mod classic;
mod cluster;
mod companions;
mod files;
mod finish;
mod ini;
mod inventory;
mod keys;
mod reasons;
mod services;
mod template;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_companions;
#[cfg(test)]
mod tests_pair;
mod values;
pub(crate) mod yaml;

pub(crate) use ansible::truth;
pub use files::import_files;
use ini::{IniLine, Unreadable};
use kbo_core::flaw::Invalid;
use serde::Serialize;
use yaml::Value;

use super::draft::{Commented, DraftCompanion, DraftNode, Line};

/// A file to import.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Source {
    /// Name of the file, for messages.
    pub name: String,
    /// The whole file, not parsed yet.
    pub text: String,
    /// The group or host to which its variables belong.
    pub scope: Scope,
}

impl Source {
    /// A file with this name and text.
    pub fn new(name: impl Into<String>, text: impl Into<String>, scope: Scope) -> Self {
        Self {
            name: name.into(),
            text: kbo_disk::regular::plain(text.into()),
            scope,
        }
    }
}

/// Role of a file in its folder.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// config.ini or an inventory.
    Main,
    /// `group_vars/NAME.yml`, or a file in `group_vars/NAME/`.
    Group(String),
    /// `host_vars/NAME.yml`, or a file in `host_vars/NAME/`.
    Host(String),
}

/// Values set by the operator on the command line.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Overrides {
    /// `cluster.name`; `None` takes it from the files, or else assumes `kafka`.
    pub name: Option<String>,
    /// Root directory of the store.
    pub cold: Option<String>,
}

/// A key that was carried over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Carried {
    /// The file that contains it.
    pub file: String,
    /// Line number in that file.
    pub line: usize,
    /// The section, group or host that contains it.
    pub place: String,
    /// The key as the older tool names it.
    pub key: String,
    /// The corresponding key in kbo.toml.
    pub to: String,
}

/// A key that was not carried over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Left {
    /// The file that contains it.
    pub file: String,
    /// Line number in that file.
    pub line: usize,
    /// The section, group or host that contains it.
    pub place: String,
    /// The key as the older tool names it.
    pub key: String,
    /// Why it was not carried over.
    pub why: String,
}

/// A value that kbo.toml requires but the files lack, or one that was guessed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Assumed {
    /// The key in kbo.toml.
    pub key: String,
    /// The assumed value.
    pub value: String,
    /// Why a value had to be assumed, or why this one.
    pub why: String,
}

/// Result of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Imported {
    /// Content of the new kbo.toml.
    pub toml: String,
    /// Detected formats of the files.
    pub formats: Vec<&'static str>,
    /// Keys that were carried over.
    pub carried: Vec<Carried>,
    /// The keys that were not carried over.
    #[serde(rename = "not_carried")]
    pub left: Vec<Left>,
    /// Values that were assumed.
    pub assumed: Vec<Assumed>,
}

/// An import that failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}{}: {why}", line.map(|line| format!(", line {line}")).unwrap_or_default())]
#[non_exhaustive]
pub struct ImportError {
    /// The file that cannot be imported.
    pub file: String,
    /// The line, if the error is in one line.
    pub line: Option<usize>,
    /// What is wrong.
    pub why: String,
    /// What to do.
    pub hint: String,
}

impl ImportError {
    fn new(file: &str, line: Option<usize>, why: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line,
            why: why.into(),
            hint: hint.into(),
        }
    }

    fn unreadable(file: &str, error: Unreadable) -> Self {
        Self::new(
            file,
            Some(error.line),
            error.why,
            "correct the line, or comment it out with #",
        )
    }
}

/// Converts the files into a kbo.toml.
///
/// # Errors
/// Fails if a line cannot be parsed or the files define no node.
pub fn import(sources: &[Source], overrides: &Overrides) -> Result<Imported, ImportError> {
    let mut ledger = Ledger::default();
    let mut parts = Parts::default();
    let mut formats = vec![];
    let mut inventory = inventory::Inventory::default();
    // Read inventories before files of variables, since these refer to their groups and hosts.
    let (main, variables): (Vec<&Source>, Vec<&Source>) =
        sources.iter().partition(|source| source.scope == Scope::Main);
    for source in main.into_iter().chain(variables) {
        let format = match &source.scope {
            Scope::Main => detect(source)?,
            Scope::Group(_) | Scope::Host(_) => Format::Variables,
        };
        match format {
            Format::Classic => classic::read(source, &mut ledger, &mut parts)?,
            Format::IniInventory => inventory::ini(source, &mut ledger, &mut inventory)?,
            Format::YamlInventory => inventory::yaml(source, &mut ledger, &mut inventory)?,
            Format::Variables => inventory::variables(source, &mut ledger, &mut inventory)?,
        }
        if !formats.contains(&format.name()) {
            formats.push(format.name());
        }
    }
    if inventory.is_empty() {
        classic::defaults(&mut ledger, &mut parts);
    } else {
        ansible::map(&inventory, &mut ledger, &mut parts)?;
    }
    classic::images(&mut ledger, &mut parts);
    finish::startup(&mut ledger, &parts);
    reasons::give(&mut ledger);
    let file = sources.first().map_or("", |source| source.name.as_str());
    let (toml, assumed) = finish::finish(file, overrides, parts)?;
    let (carried, left) = ledger.lists();
    Ok(Imported {
        toml,
        formats,
        carried,
        left,
        assumed,
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Classic,
    IniInventory,
    YamlInventory,
    Variables,
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Format::Classic => "config.ini",
            Format::IniInventory => "Ansible inventory (INI)",
            Format::YamlInventory => "Ansible inventory (YAML)",
            Format::Variables => "Ansible variables",
        }
    }
}

/// The sections of config.ini.
const SECTIONS: [&str; 6] = ["general", "ssh", "storage", "cluster", "nodes", "order"];

/// Detects the format of a file from its content.
fn detect(source: &Source) -> Result<Format, ImportError> {
    let nothing = |line| {
        let hint = "use the config.ini of the Bash tool, an Ansible inventory (INI or YAML), or the folder of one";
        ImportError::new(&source.name, line, "neither a config.ini nor an inventory", hint)
    };
    let text = &source.text;
    if text.starts_with("$ANSIBLE_VAULT") {
        let hint = "decrypt the file first, for example with `ansible-vault view`";
        let why = "encrypted by ansible-vault: kbo does not read secrets";
        return Err(ImportError::new(&source.name, None, why, hint));
    }
    let first = text.lines().map(str::trim_end).find(|line| {
        let line = line.trim_start();
        !line.is_empty() && !line.starts_with(['#', ';'])
    });
    let first = first.ok_or_else(|| {
        let hint = "is it the right file?";
        ImportError::new(&source.name, None, "the file has no content", hint)
    })?;
    // Matches `all:`, but not `host:22` or `[nodes:vars]`.
    let key = first.split(": ").next().unwrap_or(first).trim_end_matches(':');
    let is_key = key.len() < first.len() && !key.contains(['[', '=', ' ', '{']);
    if first == "---" || first.starts_with("--- ") || first.starts_with('%') || is_key {
        return Ok(Format::YamlInventory);
    }
    let lines = ini::lines(text).map_err(|error| ImportError::unreadable(&source.name, error))?;
    let mut section = String::new();
    let mut known = false;
    let mut plain = true;
    for (_, line) in &lines {
        match *line {
            IniLine::Section(name) => {
                // [Nodes] is not a valid section but obviously meant to be one. The reader of config.ini reports it.
                section = name.to_ascii_lowercase();
                known |= SECTIONS.contains(&section.as_str());
                if name.contains(':') {
                    return Ok(Format::IniInventory);
                }
            }
            // A host, with or without variables.
            IniLine::Text(line) => {
                let is_host = line.split_whitespace().any(|word| word.starts_with("ansible_"));
                let is_setting = ini::setting(line).is_some();
                if is_host {
                    return Ok(Format::IniInventory);
                }
                plain &= is_setting || !["nodes", "cluster"].contains(&section.as_str());
            }
        }
    }
    // An inventory without variables may have groups with the same names as sections. In that case no line is a
    // setting.
    let settings = lines
        .iter()
        .filter(|(_, line)| matches!(line, IniLine::Text(line) if ini::setting(line).is_some()));
    match (known, settings.count()) {
        (true, 1..) => Ok(Format::Classic),
        (true, 0) if plain => Ok(Format::Classic),
        _ if lines.iter().any(|(_, line)| matches!(line, IniLine::Section(_))) => Ok(Format::IniInventory),
        _ => Err(nothing(lines.first().map(|(number, _)| *number))),
    }
}

/// The parts from which kbo.toml is built.
#[derive(Default)]
struct Parts {
    name: Option<String>,
    id: Option<String>,
    cold: Option<String>,
    warn_free_percent: Option<u8>,
    retention: Vec<(String, u32)>,
    log_file: Option<String>,
    containers: Vec<(String, Vec<Line>)>,
    nodes: Vec<DraftNode>,
    companions: Vec<(companions::Kind, DraftCompanion)>,
    /// Values that files of the Bash tool set for all nodes. Nodes may override them.
    defaults: Vec<classic::Defaults>,
    /// Whether nodes of one role have different images, which a default must not hide.
    images_differ: bool,
    /// Names in start order with the index of their key, if a file sets an order.
    startup: Option<(usize, Vec<String>)>,
    /// Values that were assumed.
    assumed: Vec<Assumed>,
}

impl Parts {
    /// Records the start order. If there are several, one takes precedence. Where it went is reported once all nodes
    /// are known.
    fn start_order(&mut self, ledger: &mut Ledger, id: usize, names: Vec<String>) {
        match &self.startup {
            Some((_, known)) if *known == names => ledger.carry(id, "the order of [[node]]"),
            Some(_) => ledger.leave(id, "another key sets a different order, which takes precedence"),
            None => self.startup = Some((id, names)),
        }
    }
}

/// A key of a file.
#[derive(Debug, Clone)]
struct Setting {
    file: String,
    line: usize,
    place: String,
    key: String,
    value: Value,
    fate: Option<Fate>,
    /// Nodes that lose the key, with the reason. Others may have it.
    lost: Vec<(String, String)>,
    /// Keys whose values contain this one.
    used_in: Vec<String>,
}

#[derive(Debug, Clone)]
enum Fate {
    Carried(String),
    Left(String),
}

/// All keys with what became of them.
#[derive(Default)]
struct Ledger {
    settings: Vec<Setting>,
}

impl Ledger {
    fn add(&mut self, source: &Source, line: usize, place: &str, key: &str, value: Value) -> usize {
        self.settings.push(Setting {
            file: source.name.clone(),
            line,
            place: place.to_owned(),
            key: key.to_owned(),
            value,
            fate: None,
            lost: vec![],
            used_in: vec![],
        });
        self.settings.len() - 1
    }

    /// Records where a key went. It may go to several places.
    fn carry(&mut self, id: usize, to: impl Into<String>) {
        let to = to.into();
        let fate = match self.settings[id].fate.take() {
            Some(Fate::Carried(before)) if before.split(", ").any(|known| known == to) => before,
            Some(Fate::Carried(before)) => format!("{before}, {to}"),
            _ => to,
        };
        self.settings[id].fate = Some(Fate::Carried(fate));
    }

    /// Records why a key is not carried over, unless it already was.
    fn leave(&mut self, id: usize, why: impl Into<String>) {
        let setting = &mut self.settings[id];
        if setting.fate.is_none() {
            setting.fate = Some(Fate::Left(why.into()));
        }
    }

    /// Records that one node loses a key. Others may have it.
    fn leave_for(&mut self, id: usize, node: &str, why: impl Into<String>) {
        let why = why.into();
        let lost = &mut self.settings[id].lost;
        if !lost.iter().any(|(known, _)| known == node) {
            lost.push((node.to_owned(), why.clone()));
        }
        self.leave(id, why);
    }

    /// Sets a value of the whole cluster. If several values exist, one takes precedence, and the others are reported.
    /// So is a value that is not valid.
    fn once<T: PartialEq>(&mut self, place: &mut Option<T>, id: usize, value: Result<T, Invalid>, to: &str) {
        match value {
            Err(why) => self.leave(id, why),
            Ok(value) if place.as_ref().is_some_and(|known| *known != value) => {
                self.leave(id, format!("another key sets a different {to}, which takes precedence"))
            }
            Ok(value) => {
                self.carry(id, to);
                *place = Some(value);
            }
        }
    }

    fn error(&self, id: usize, why: impl Into<String>, hint: impl Into<String>) -> ImportError {
        let setting = &self.settings[id];
        ImportError::new(&setting.file, Some(setting.line), why, hint)
    }

    fn lists(self) -> (Vec<Carried>, Vec<Left>) {
        let (mut carried, mut left) = (vec![], vec![]);
        for setting in self.settings {
            let Setting {
                file, line, place, key, ..
            } = setting;
            match setting.fate {
                Some(Fate::Carried(to)) => carried.push(Carried {
                    file,
                    line,
                    place,
                    key,
                    to: to + &but_not(&setting.lost),
                }),
                fate => left.push(Left {
                    file,
                    line,
                    place,
                    key,
                    why: match fate {
                        Some(Fate::Left(why)) => why,
                        _ => "kbo has no such setting".to_owned(),
                    },
                }),
            }
        }
        (carried, left)
    }
}

/// A line in a container table.
fn line(key: &str, value: String) -> Line {
    (key.to_owned(), Commented::plain(value))
}

/// Lists the nodes that lose a key, grouped by reason.
fn but_not(lost: &[(String, String)]) -> String {
    let mut reasons: Vec<(&str, Vec<&str>)> = vec![];
    for (node, why) in lost {
        match reasons.iter_mut().find(|(known, _)| known == why) {
            Some((_, nodes)) => nodes.push(node),
            None => reasons.push((why, vec![node])),
        }
    }
    let reasons = reasons.iter();
    reasons
        .map(|(why, nodes)| format!(" (but not for {}: {why})", nodes.join(", ")))
        .collect()
}
