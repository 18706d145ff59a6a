//! Kafka's config providers: a reference `${provider:path:key}` in a value is replaced by a value stored elsewhere.

use std::collections::BTreeMap;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use zeroize::Zeroizing;

use super::properties::{self, SecretProperties};
use super::surroundings::Surroundings;

/// The engine of a pod provides Secrets and ConfigMaps like files, as `KIND/[NAMESPACE/]NAME/KEY` after this.
pub const OF_KUBERNETES: &str = "/proc/kubernetes/";

/// The keys whose references could not be resolved, with the reason.
pub(crate) type Unresolved = BTreeMap<String, NodeError>;

/// Resolves the references in `properties`. Secrets are left unchanged; [`expand`] resolves them when they are needed.
/// References that cannot be resolved are also left unchanged, and returned with the reason.
pub(crate) fn settle(properties: &mut SecretProperties, around: &Surroundings) -> Unresolved {
    let mut unresolved = Unresolved::new();
    let mut settled = SecretProperties::default();
    for (key, value) in properties.entries().filter(|(_, value)| value.contains("${")) {
        match expand(value, properties, around) {
            // The lookup was only necessary so that its file is requested from the engine now.
            _ if is_secret(key) => {}
            Ok(value) => settled.put(key.to_owned(), value.to_string()),
            Err(error) => drop(unresolved.insert(key.to_owned(), error)),
        }
    }
    properties.overlay(settled);
    unresolved
}

/// Whether the value of a key is a secret.
fn is_secret(key: &str) -> bool {
    const SECRETS: [&str; 6] = ["password", "secret", "credential", "token", "jaas", "keystore.key"];
    SECRETS.iter().any(|word| key.contains(word))
}

/// Resolves the references in `value` to providers that `properties` declares. Like Kafka, leaves all other references
/// unchanged.
pub(crate) fn expand(
    value: &str,
    properties: &SecretProperties,
    around: &Surroundings,
) -> Result<Zeroizing<String>, NodeError> {
    let mut out = Zeroizing::new(String::with_capacity(value.len()));
    let mut rest = value;
    while let Some(start) = rest.find("${") {
        let Some(length) = rest[start..].find('}') else { break };
        let (whole, inner) = (&rest[start..=start + length], &rest[start + 2..start + length]);
        out.push_str(&rest[..start]);
        rest = &rest[start + length + 1..];
        match inner.split_once(':').filter(|(name, _)| is_declared(properties, name)) {
            Some((name, reference)) => {
                let (path, key) = reference.split_once(':').unwrap_or(("", reference));
                out.push_str(&look_up(name, path, key, properties, around)?);
            }
            None => out.push_str(whole),
        }
    }
    out.push_str(rest);
    Ok(out)
}

fn is_declared(properties: &SecretProperties, name: &str) -> bool {
    let declared = properties.get("config.providers").unwrap_or_default();
    declared.split(',').any(|known| known.trim() == name)
}

fn look_up(
    name: &str,
    path: &str,
    key: &str,
    properties: &SecretProperties,
    around: &Surroundings,
) -> Result<Zeroizing<String>, NodeError> {
    let wrong = |text: String| NodeError::new(NodeErrorKind::State, format!("config provider {name}: {text}"));
    let class = properties
        .get(&format!("config.providers.{name}.class"))
        .unwrap_or_default();
    let file = |path: &str| {
        if !around.knows(path) {
            return Err(wrong(format!("{path} is not mounted in the container")));
        }
        around
            .file(path)?
            .ok_or_else(|| wrong(format!("there is no file {path}")))
    };
    let text = |bytes: &[u8]| Zeroizing::new(String::from_utf8_lossy(bytes).into_owned());
    let of_kubernetes = |kind: &str| {
        let value = around.file(&format!("{OF_KUBERNETES}{kind}/{path}/{key}"))?;
        value
            .map(|bytes| text(&bytes))
            .ok_or_else(|| wrong(format!("Kafka's service account finds no {key} in {kind} {path}")))
    };
    match class.trim().rsplit('.').next() {
        Some("FileConfigProvider") => {
            let properties = SecretProperties::new(properties::parse_properties(&text(&file(path)?)));
            let value = properties.get(key).map(|value| Zeroizing::new(value.to_owned()));
            value.ok_or_else(|| wrong(format!("{path} has no {key}")))
        }
        Some("DirectoryConfigProvider") => Ok(text(&file(&format!("{path}/{key}"))?)),
        Some("KubernetesSecretConfigProvider") => of_kubernetes("secrets"),
        Some("KubernetesConfigMapConfigProvider") => of_kubernetes("configmaps"),
        Some("EnvVarConfigProvider") => {
            let value = around.variable(key).map(|value| Zeroizing::new(value.to_owned()));
            value.ok_or_else(|| wrong(format!("Kafka has no variable {key}")))
        }
        _ => Err(wrong(format!("kbo does not support its class {class}"))
            .hint("set the options that kbo needs in `[kafka]` of kbo.toml")),
    }
}
