//! Anonymous volumes. The engine makes one for each volume that an image declares and nothing else is mounted at, even below a
//! named one. A new container gets new, empty ones.

use serde_json::{Value, json};

use super::Body;

/// The name of the anonymous volume that a path of the engine's machine is in.
pub fn anonymous_volume(path: &str) -> Option<&str> {
    let mut parts = path.split('/').zip(path.split('/').skip(1));
    parts.find_map(|(name, next)| (next == "_data" && is_anonymous(name)).then_some(name))
}

/// Whether the engine has chosen this name for a volume.
pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|c| c.is_ascii_hexdigit())
}

/// Whether an entry of `HostConfig.Mounts` stands for an anonymous volume: it asks for one, or passes one on, as Compose and kbo do.
pub(super) fn is_anonymous_mount(mount: &Value) -> bool {
    let source = mount["Source"].as_str().unwrap_or_default();
    mount["Type"] == "volume" && (source.is_empty() || is_anonymous(source))
}

impl Body {
    /// The same with the anonymous volumes of the container that it replaces (the engine's inspect), wherever it mounts nothing else.
    #[must_use]
    pub fn with_volumes_of(&self, replaced: &Value) -> Self {
        let host = &self.0["HostConfig"];
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let (binds, mut mounts) = (list(&host["Binds"]), list(&host["Mounts"]));
        let before = mounts.clone();
        for volume in list(&replaced["Mounts"]) {
            let (Some(name), Some(target)) = (volume["Name"].as_str(), volume["Destination"].as_str()) else {
                continue;
            };
            let is_target = |path: Option<&str>| path.is_some_and(|path| path.trim_end_matches('/') == target);
            let mut bound = binds.iter().filter_map(Value::as_str);
            let is_taken = bound.any(|bind| is_target(bind.split(':').nth(1))) || !host["Tmpfs"][target].is_null();
            if is_taken || !is_anonymous(name) {
                continue;
            }
            match mounts.iter_mut().find(|mount| is_target(mount["Target"].as_str())) {
                Some(mount) if is_anonymous_mount(mount) => mount["Source"] = json!(name),
                Some(_) => {}
                None => mounts.push(json!({ "Type": "volume", "Source": name, "Target": target })),
            }
        }
        let mut body = self.0.clone();
        if mounts != before {
            body["HostConfig"]["Mounts"] = json!(mounts);
        }
        Self(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_gets_the_anonymous_volumes_wherever_it_mounts_nothing_else() {
        let name = |digit: &str| digit.repeat(64);
        let volume = |name: String, target: &str| json!({ "Type": "volume", "Name": name, "Destination": target });
        let replaced = json!({ "Mounts": [
            volume(name("a"), "/var/lib/kafka/data"), volume(name("b"), "/etc/kafka/secrets"), volume(name("c"), "/asked"),
            volume(name("d"), "/passed-on"), volume(name("e"), "/named-now"), volume("data".to_owned(), "/var/lib/kafka"),
            { "Type": "bind", "Source": "/srv", "Destination": "/srv" },
        ] });
        let mount = |source: &str, target: &str| json!({ "Type": "volume", "Source": source, "Target": target });
        let body = Body(json!({ "HostConfig": {
            "Binds": ["data:/var/lib/kafka", "/srv/secrets:/etc/kafka/secrets/:ro"],
            "Mounts": [mount("", "/asked"), mount(&name("0"), "/passed-on"), mount("named", "/named-now")],
        } }));
        let expected = json!([
            mount(&name("c"), "/asked"),
            mount(&name("d"), "/passed-on"),
            mount("named", "/named-now"),
            mount(&name("a"), "/var/lib/kafka/data"),
        ]);
        assert_eq!(body.with_volumes_of(&replaced).0["HostConfig"]["Mounts"], expected);
    }
}
