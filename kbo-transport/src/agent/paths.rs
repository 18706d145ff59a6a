//! Translates paths in a node's container to local ones.

use std::path::{Component, Path, PathBuf};

use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{DirFacts, LinkProbe, Mount, NodeError, NodeErrorKind};

use super::spec::NodeSpec;

/// Translates a path in the container to the engine's machine, using the container's mounts. `None` if it is in no
/// mount, is not absolute, or contains `..`.
///
/// Symbolic links are not resolved, because they may have a different target inside the container.
pub fn on_node(mounts: &[Mount], path_in_container: &str) -> Option<PathBuf> {
    let path = normal(Path::new(path_in_container))?;
    let mount = innermost(mounts, &path)?;
    let rest = path.strip_prefix(&mount.destination).ok()?;
    let source = normal(Path::new(&mount.source))?;
    // `join` with an empty path would add a trailing slash.
    Some(source.components().chain(rest.components()).collect())
}

/// The mount that a path of the container is in.
pub fn innermost<'a>(mounts: &'a [Mount], path: &Path) -> Option<&'a Mount> {
    let around = mounts
        .iter()
        .filter(|mount| mount.destination.starts_with('/') && path.starts_with(&mount.destination));
    around.max_by_key(|mount| Path::new(&mount.destination).components().count())
}

/// Removes `.`, duplicate slashes and trailing slashes.
fn normal(path: &Path) -> Option<PathBuf> {
    let is_plain = |part: &Component<'_>| matches!(part, Component::RootDir | Component::Normal(_));
    let is_clean = path.is_absolute() && path.components().all(|part| is_plain(&part));
    is_clean.then(|| path.components().collect())
}

impl NodeSpec {
    /// Translates a path on the engine's machine to a local one; `None` if it is not accessible here.
    pub fn seen_here(&self, path: &Path) -> Option<PathBuf> {
        if self.engine_paths.is_empty() {
            return Some(path.to_owned());
        }
        let found = self.engine_paths.iter().filter_map(|(seen, there)| {
            let rest = path.strip_prefix(there).ok()?;
            Some((Path::new(there).components().count(), Path::new(seen).join(rest)))
        });
        found.max_by_key(|(depth, _)| *depth).map(|(_, path)| path)
    }

    /// The directory with its path on the engine's machine as its label. What is kept beside a volume has no path in the container.
    pub fn on_the_host(&self, dir: &DirSpec) -> DirSpec {
        let mut paths = self.engine_paths.iter();
        let there = paths.find_map(|(seen, there)| Some(Path::new(there).join(dir.path.strip_prefix(seen).ok()?)));
        let label = there.map_or_else(|| dir.label.clone(), |path| path.display().to_string());
        DirSpec { label, ..dir.clone() }
    }

    /// A message with the user's paths in place of a helper's. Docker Desktop has the host's folders in `/host_mnt`.
    pub fn retold(&self, text: &str) -> String {
        // Backwards, because /kbo/m10 begins like /kbo/m1.
        self.engine_paths
            .iter()
            .rev()
            .fold(text.to_owned(), |text, (seen, there)| {
                let there = there
                    .strip_prefix("/host_mnt")
                    .filter(|rest| rest.starts_with('/'))
                    .unwrap_or(there);
                let below = format!("{}/", there.trim_end_matches('/'));
                text.replace(&format!("{seen}/"), &below).replace(seen, there)
            })
    }

    pub fn retold_error(&self, mut error: NodeError) -> NodeError {
        error.message = self.retold(&error.message);
        error.hint = error.hint.map(|hint| self.retold(&hint));
        error
    }

    pub fn retell_facts(&self, dir: &mut DirFacts) {
        let link = match &mut dir.link {
            LinkProbe::NoFolder(why) | LinkProbe::Fails(why) => Some(why),
            _ => None,
        };
        let texts = [
            dir.error.as_mut(),
            dir.irreplaceable.as_mut(),
            dir.resolved.as_mut(),
            link,
        ];
        texts.into_iter().flatten().for_each(|text| *text = self.retold(text));
    }

    /// Translates a directory from kbo.toml to a local path.
    ///
    /// # Errors
    /// Fails if the directory is not accessible here.
    pub fn reach(&self, dir: &str) -> Result<PathBuf, NodeError> {
        if self.seen_paths.is_empty() {
            return Ok(PathBuf::from(dir));
        }
        let found = self.seen_paths.iter().filter_map(|(configured, here)| {
            let rest = Path::new(dir).strip_prefix(configured).ok()?;
            // `join` with an empty path would add a trailing slash.
            let here = Path::new(here)
                .components()
                .chain(rest.components())
                .collect::<PathBuf>();
            Some((Path::new(configured).components().count(), here))
        });
        let deepest = found.max_by_key(|(depth, _)| *depth);
        deepest.map(|(_, path)| path).ok_or_else(|| {
            let text = format!("{dir} is not mounted in container {}", self.container);
            NodeError::new(NodeErrorKind::State, text)
                .hint("take a backup, mount a directory of the node there, and use its path in the container")
        })
    }

    /// Translates a path in the node's container to a local one, using the container's mounts.
    pub fn in_container(&self, mounts: &[Mount], path: &str) -> Option<PathBuf> {
        self.seen_here(&on_node(mounts, path)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(source: &str, destination: &str) -> Mount {
        Mount {
            source: source.into(),
            destination: destination.into(),
            writable: false,
            by_engine: None,
            other_kind: None,
        }
    }

    #[test]
    fn a_path_of_the_container_is_found_in_its_longest_mount() {
        let mounts = [
            mount("/srv", "/"),
            mount("/srv/outer", "/etc/kafka"),
            mount("/data/cluster/certificates", "/etc/kafka/certs/"),
            mount("/wrong", "/etc/kafka/cert"),
        ];
        let found = |path: &str| on_node(&mounts, path).map(|path| path.to_string_lossy().into_owned());
        assert_eq!(
            found("/etc/kafka/certs/k.p12").as_deref(),
            Some("/data/cluster/certificates/k.p12")
        );
        assert_eq!(found("/etc/kafka/certs").as_deref(), Some("/data/cluster/certificates"));
        assert_eq!(found("//etc/./kafka/x/").as_deref(), Some("/srv/outer/x"));
        assert_eq!(found("/etc/kafka/certs2").as_deref(), Some("/srv/outer/certs2"));
        assert_eq!(found("/opt/x").as_deref(), Some("/srv/opt/x"));
        for path in ["", "etc/kafka", "/etc/kafka/../shadow"] {
            assert_eq!(found(path), None, "{path}");
        }
        assert_eq!(on_node(&mounts[1..], "/opt/x"), None);
    }

    #[test]
    fn a_helper_sees_what_is_mounted_into_it() {
        let node = kbo_testing::Shape::SINGLE.cluster().start_order()[0].clone();
        let mut spec = NodeSpec::of(&node);
        let mounts = [mount("/srv/k/certs", "/certs"), mount("/opt", "/opt")];
        assert_eq!(spec.in_container(&mounts, "/certs/a"), Some("/srv/k/certs/a".into()));
        spec.engine_paths = vec![("/kbo/m0".into(), "/srv".into()), ("/kbo/m1".into(), "/srv/k".into())];
        assert_eq!(spec.in_container(&mounts, "/certs/a"), Some("/kbo/m1/certs/a".into()));
        assert_eq!(spec.in_container(&mounts, "/opt/a"), None);
        spec.engine_paths[0].1 = "/host_mnt/home/me".into();
        assert_eq!(spec.retold("/kbo/m0/a is not /kbo/m1"), "/home/me/a is not /srv/k");
    }

    #[test]
    fn a_directory_is_reached_as_written_unless_it_is_mounted_elsewhere() {
        let node = kbo_testing::Shape::SINGLE.cluster().start_order()[0].clone();
        let spec = NodeSpec::of(&node);
        assert_eq!(spec.reach("/certs").unwrap(), Path::new("/certs"));
        let seen = |path: &str| (format!("/{path}"), format!("/kbo/m0/{path}"));
        let spec = spec.seen_from(&[seen("etc"), seen("etc/certs"), seen("data")], None);
        assert_eq!(spec.reach("/etc/certs/").unwrap().to_str(), Some("/kbo/m0/etc/certs"));
        assert_eq!(spec.reach("/etc/ssl").unwrap().to_str(), Some("/kbo/m0/etc/ssl"));
        let error = spec.reach("/certs").unwrap_err();
        assert!(error.message.contains("/certs") && error.hint.is_some(), "{error:?}");
    }
}
