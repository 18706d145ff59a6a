//! What the containers of a copy mount.

use std::collections::BTreeMap;
use std::path::Path;

use kbo_core::container::{Source, anonymous_volume};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::pair;
use kbo_core::preflight::Finding;
use serde_json::{Value, json};

use super::container::strings;
use super::original::Original;
use super::pairs::Pair;

/// A directory or a named volume in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mount {
    /// A path on the machine, or the name of a volume, followed by `/SUBPATH` if only that is mounted.
    pub(super) source: String,
    pub(super) target: String,
    /// As in `--volume`, such as `ro,z`.
    options: String,
}

impl Mount {
    fn new(source: &str, target: &str, options: &str) -> Self {
        Self {
            source: source.trim_end_matches('/').to_owned(),
            target: target.trim_end_matches('/').to_owned(),
            options: options.to_owned(),
        }
    }

    /// The volume and its part, if only that is mounted.
    fn subpath(&self) -> Option<(&str, &str)> {
        self.source.split_once('/').filter(|(volume, _)| !volume.is_empty())
    }

    fn is_writable(&self) -> bool {
        !self.options.split(',').any(|option| option == "ro")
    }

    /// `SOURCE:TARGET[:OPTIONS]`
    pub(super) fn bind(&self) -> String {
        // Only a volume may have that option, and `[map.volumes]` may have made a directory of it.
        let is_moot = self.options == "nocopy" && self.source.starts_with('/');
        let bind = format!(
            "{}:{}:{}",
            self.source,
            self.target,
            if is_moot { "" } else { &self.options }
        );
        bind.trim_end_matches(':').to_owned()
    }
}

/// The mounts of a container's definition. `Binds` and `Mounts` are two notations for them.
pub(super) fn mounts_of(body: &Value) -> Vec<Mount> {
    let host = &body["HostConfig"];
    let binds = strings(&host["Binds"]).filter_map(|bind| {
        let mut parts = bind.splitn(3, ':');
        Some(Mount::new(
            parts.next()?,
            parts.next()?,
            parts.next().unwrap_or_default(),
        ))
    });
    let others = host["Mounts"].as_array().into_iter().flatten().filter_map(|mount| {
        let options = if mount["ReadOnly"] == true { "ro" } else { "" };
        let subpath = mount["VolumeOptions"]["Subpath"].as_str().unwrap_or_default();
        let source = format!("{}/{}", source_of(mount)?, subpath.trim_matches('/'));
        Some(Mount::new(&source, mount["Target"].as_str()?, options))
    });
    binds.chain(others).collect()
}

fn source_of(mount: &Value) -> Option<&str> {
    mount["Source"]
        .as_str()
        .filter(|source| !source.is_empty() && mount["Type"] != "image")
}

/// Puts mounts into a definition. The options of a volume's driver are dropped: they may name the original's disk.
pub(super) fn set_mounts(body: &mut Value, mounts: &[Mount]) {
    let host = &mut body["HostConfig"];
    let whole = mounts.iter().filter(|mount| mount.subpath().is_none());
    host["Binds"] = json!(whole.map(Mount::bind).collect::<Vec<_>>());
    if let Some(others) = host.get_mut("Mounts").and_then(Value::as_array_mut) {
        let is_free = |other: &Value| !mounts.iter().any(|mount| other["Target"] == mount.target.as_str());
        others.retain(|other| source_of(other).is_none() && is_free(other));
        others.extend(mounts.iter().filter_map(|mount| {
            let ((volume, subpath), is_read_only) = (mount.subpath()?, !mount.is_writable());
            let options = json!({ "Subpath": subpath });
            Some(json!({ "Type": "volume", "Source": volume, "Target": mount.target, "ReadOnly": is_read_only, "VolumeOptions": options }))
        }));
    }
}

/// The mounts of a node of the copy. `volumes` is `[map.volumes]`.
pub(super) fn mounts(pair: &Pair, volumes: &BTreeMap<String, String>, findings: &mut Vec<Finding>) -> Vec<Mount> {
    let dirs = dirs(pair, findings);
    let mut mounts = mounts_of(&pair.original.body);
    for mount in &mut mounts {
        let holds_dir = dirs
            .iter()
            .any(|dir| dir.inner.as_ref().is_some_and(|inner| overlap(inner, &mount.target)));
        let on_nodes = !pair.has_inner_paths && !pair.original.has_inner_paths;
        let by_dir = dirs
            .iter()
            .filter(|_| on_nodes)
            .find_map(|dir| moved(&mount.source, &dir.old, &dir.new));
        let is_own = holds_dir || mount.is_writable();
        // The longest key comes last.
        let by_map = volumes.iter().rev().find_map(|(old, new)| {
            let below = moved(&mount.source, old, "")?;
            let below = if is_own { renamed(pair, &below) } else { below };
            Some(format!("{}{below}", new.trim_end_matches('/')))
        });
        let by_name = is_own.then(|| match mount.subpath() {
            Some(_) => format!("{}-{}", pair.node.container, mount.source),
            None => renamed(pair, &mount.source),
        });
        if let Some(source) = by_dir.or(by_map).or(by_name) {
            mount.source = source;
        }
        // An engine creates no subpath, so the copy gets a volume for that part alone.
        if is_own && mount.subpath().is_some() {
            mount.source = mount
                .source
                .replace(|c: char| !c.is_ascii_alphanumeric() && !"_.".contains(c), "-");
        }
    }
    // The node's directories are where Kafka's configuration expects them.
    for Dir {
        inner, new, dataset, ..
    } in dirs.iter().filter(|_| !pair.has_inner_paths)
    {
        if let Some(inner) = inner
            .as_ref()
            .filter(|inner| behind(&mounts, inner).as_ref() != Some(new))
        {
            let options = if *dataset == Dataset::Config { "ro" } else { "" };
            put(&mut mounts, Mount::new(new, inner, options));
        }
    }
    for volume in &pair.stated.values.volumes {
        let (Source::Path(source) | Source::Volume(source)) = &volume.source;
        put(
            &mut mounts,
            Mount::new(source, &volume.target, if volume.read_only { "ro" } else { "" }),
        );
    }
    findings.extend(dirs.iter().filter_map(|dir| misplaced(pair, dir, &mounts)));
    mounts
}

/// A directory of the backup.
struct Dir {
    dataset: Dataset,
    /// Its path in the original's kbo.toml, and in the copy's.
    old: String,
    new: String,
    /// Its path in the containers, if it is mounted as a whole.
    inner: Option<String>,
}

fn dirs(of: &Pair, findings: &mut Vec<Finding>) -> Vec<Dir> {
    let mut dirs = vec![];
    for dataset in [Dataset::Config, Dataset::Data] {
        let held = of.original.dirs.get(&dataset).map(Vec::as_slice).unwrap_or_default();
        match pair(held, &of.node.dir_names(dataset)) {
            Err(mismatch) => {
                let refusal = Finding::refusal(format!("{dataset}: {mismatch}"));
                findings.push(refusal.on(&of.node.name).hint(mismatch.hint()));
            }
            Ok(places) => dirs.extend(of.node.dirs(dataset).into_iter().zip(places).filter_map(|(new, at)| {
                let old = held.get(at?)?.path.clone();
                // kbo.toml names a log dir without a volume by its path in the container.
                let is_unmounted = dataset == Dataset::Data
                    && anonymous_volume(&old).is_none()
                    && !mounts_of(&of.original.body).iter().any(Mount::is_writable);
                let inner = inner_path(&of.original, &old).or_else(|| is_unmounted.then(|| old.clone()));
                Some(Dir {
                    dataset,
                    old,
                    new,
                    inner,
                })
            })),
        }
    }
    dirs
}

/// Where the original's container has one of its directories.
fn inner_path(original: &Original, dir: &str) -> Option<String> {
    if original.has_inner_paths || original.of_service.is_some() {
        return Some(dir.to_owned());
    }
    let mounts = mounts_of(&original.body);
    let folder = |mount: &Mount| match mount.subpath() {
        Some((volume, subpath)) => format!("/volumes/{volume}/_data/{subpath}"),
        None => format!("/volumes/{}/_data", mount.source),
    };
    let leads = |mount: &Mount| match dir.split_once(&folder(mount)) {
        Some((_, rest)) => Some(format!("{}{rest}", mount.target)),
        None => moved(dir, &mount.source, &mount.target),
    };
    let found = mounts
        .iter()
        .filter_map(|mount| Some((mount.source.len(), leads(mount)?)));
    found.max().map(|(_, inner)| inner)
}

/// A refusal if Kafka would not find a restored directory.
fn misplaced(pair: &Pair, dir: &Dir, mounts: &[Mount]) -> Option<Finding> {
    let (Dir { dataset, new, .. }, inner) = (dir, dir.inner.as_ref()?);
    let (text, hint) = match (pair.has_inner_paths, behind(mounts, inner)) {
        (true, _) if new != inner => (
            format!("`{dataset}` is {new}, but Kafka has that directory at {inner}"),
            format!("with transport = \"docker\", `{dataset}` is the path in the container"),
        ),
        (true, None) => (
            format!("{inner} is in no named volume or directory of its machine"),
            format!(
                "mounts = [\"{}-{dataset}:{inner}\"] in its container's table",
                pair.node.container
            ),
        ),
        (false, Some(source)) if source != *new => (
            format!("`{dataset}` is {new}, but its container mounts {source} at {inner}"),
            "remove that entry from `mounts`".to_owned(),
        ),
        _ => return None,
    };
    Some(Finding::refusal(text).on(&pair.node.name).hint(hint))
}

/// The volumes and directories that kbo or Kafka write to. `certificates` is `certs.dir`.
pub(super) fn written(pair: &Pair, mounts: &[Mount], certificates: Option<&String>) -> Vec<String> {
    let dirs = pair.node.all_dirs().into_iter().chain(certificates.cloned());
    let dirs = dirs.filter_map(|dir| {
        if pair.has_inner_paths {
            behind(mounts, &dir)
        } else {
            Some(dir)
        }
    });
    let writable = mounts.iter().filter(|mount| mount.is_writable());
    let mut written: Vec<String> = dirs.chain(writable.map(|mount| mount.source.clone())).collect();
    written.sort();
    written.dedup();
    written
}

/// Whether one of two paths is the other, or contains it.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    let contains = |outer: &str, inner: &str| !outer.is_empty() && Path::new(inner).starts_with(outer);
    contains(one, other) || contains(other, one)
}

/// The source of a path in the container.
fn behind(mounts: &[Mount], inner: &str) -> Option<String> {
    let found = mounts
        .iter()
        .filter_map(|mount| Some((mount.target.len(), moved(inner, &mount.target, &mount.source)?)));
    found.max().map(|(_, source)| source)
}

/// A path in or at `old`, when that has become `new`.
fn moved(path: &str, old: &str, new: &str) -> Option<String> {
    let rest = path.strip_prefix(old.trim_end_matches('/'))?;
    (rest.is_empty() || rest.starts_with('/')).then(|| format!("{}{rest}", new.trim_end_matches('/')))
}

fn put(mounts: &mut Vec<Mount>, new: Mount) {
    mounts.retain(|mount| mount.target != new.target);
    mounts.push(new);
}

/// A source with the copy's name in the last place where it has the original's.
fn renamed(pair: &Pair, source: &str) -> String {
    let (old, new) = (&pair.original.node, &pair.node);
    let names = [
        (old.container.as_str(), new.container.as_str()),
        (old.name.as_str(), new.name.as_str()),
    ];
    let renamed = names.into_iter().find_map(|(old, new)| {
        let mut places = source
            .rmatch_indices(old)
            .map(|(at, _)| (&source[..at], &source[at + old.len()..]));
        let (before, after) = places.find(|(before, after)| {
            !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
        })?;
        Some(format!("{before}{new}{after}"))
    });
    renamed.unwrap_or_else(|| source.to_owned())
}
