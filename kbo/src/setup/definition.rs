//! kbo.toml as the backups in a repository carry it, for a machine that has none.
//!
//! Secrets are named there and not stored. What looks like one is replaced by `[redacted]`, by the same rules as in the definitions of
//! containers. Comments and the arguments of hooks may hold anything, so none of them is stored.

use kbo_core::container::{is_suspect, redact};
use kbo_core::secret::REDACTED;
use serde_json::{Value as Json, json};
use toml_edit::visit_mut::{self, VisitMut};
use toml_edit::{Array, Decor, DocumentMut, Formatted, Item, KeyMut, RawString, Table, Value};

use crate::error::Error;

/// Tables whose keys are names of variables or labels.
const NAMED: [&str; 2] = ["environment", "labels"];

/// A kbo.toml without its secrets and comments. `None` if it is not valid TOML.
pub(crate) fn without_secrets(text: &str) -> Option<String> {
    let mut document: DocumentMut = text.parse().ok()?;
    Redacting::default().visit_document_mut(&mut document);
    Some(document.to_string())
}

/// The lines of a kbo.toml in which a secret is missing: the number of each, and its key.
pub(crate) fn left_out(text: &str) -> Vec<(usize, String)> {
    let (mut found, mut key) = (vec![], "");
    for (number, line) in (1..).zip(text.lines()) {
        let before = line.split(REDACTED).next().unwrap_or_default();
        // A list may continue on further lines.
        if let Some((name, _)) = before.split_once('=') {
            key = name.trim();
        }
        if line.contains(REDACTED) {
            found.push((number, key.to_owned()));
        }
    }
    found
}

/// The same kbo.toml with another `storage.repository`, if it names another one, and another `s3.endpoint`, if there is one.
///
/// # Errors
/// It is not valid TOML.
pub(crate) fn with_repository(text: &str, place: &str, endpoint: Option<&str>) -> Result<String, Error> {
    let mut document: DocumentMut = text
        .parse()
        .map_err(|error| Error::usage(format!("the kbo.toml of the backup is not valid: {error}")))?;
    let wanted = [("storage", "repository", Some(place)), ("s3", "endpoint", endpoint)];
    for (table, key, value) in wanted {
        let Some(value) = value else { continue };
        let table = document.entry(table).or_insert_with(toml_edit::table);
        if table.get(key).and_then(Item::as_str) != Some(value) {
            table[key] = toml_edit::value(value);
        }
    }
    Ok(document.to_string())
}

/// The kbo.toml for a machine that has only the second repository left: that takes the place of the first, with its password, its
/// server and its retention. `None` unless `place` is the second repository. `endpoint` tells it from a first one with the same address.
pub(crate) fn with_second_alone(text: &str, place: &str, endpoint: Option<&str>) -> Option<String> {
    let document: DocumentMut = text.parse().ok()?;
    let (storage, second) = (document.get("storage")?, document.get("second")?);
    let is = |item: Option<&Item>, text: &str| {
        item.and_then(Item::as_str).map(|given| given.trim_end_matches('/')) == Some(text.trim_end_matches('/'))
    };
    let server = second.get("s3").and_then(|s3| s3.get("endpoint"));
    let is_its_server = endpoint.map_or(server.is_none(), |endpoint| is(server, endpoint));
    if !is(second.get("repository"), place) || is(storage.get("repository"), place) && !is_its_server {
        return None;
    }
    with_second_as_first(text)
}

/// The same wherever the second repository is by now. `None` if kbo.toml names none.
pub(crate) fn with_second_as_first(text: &str) -> Option<String> {
    const OF_A_REPOSITORY: [&str; 6] = [
        "repository",
        "password_file",
        "password_command",
        "encryption",
        "lock_wait_seconds",
        "append_only",
    ];
    let mut document: DocumentMut = text.parse().ok()?;
    let mut second = document.remove("second")?.into_table().ok()?;
    let storage = document.get_mut("storage")?.as_table_like_mut()?;
    for key in OF_A_REPOSITORY {
        match second.remove(key) {
            Some(value) => storage.insert(key, value),
            None => storage.remove(key),
        };
    }
    if let Some(retention) = second.remove("retention") {
        storage.remove("retention_days");
        document.insert("retention", retention);
    }
    document.remove("s3");
    document.extend(second.remove("s3").map(|s3| ("s3", s3)));
    Some(document.to_string())
}

/// Replaces secrets, and knows where it is.
#[derive(Default)]
struct Redacting {
    table: String,
    key: String,
}

/// What [`redact`] leaves of a list under `name`.
fn left(name: &str, words: &[String]) -> Vec<String> {
    let mut definition = json!({ name: words });
    redact(&mut definition);
    let left = definition[name].as_array().into_iter().flatten();
    left.filter_map(Json::as_str).map(str::to_owned).collect()
}

/// What is left of the words of a command. One that is a text for a shell is left out as a whole if there is a secret in it.
fn left_of_command(words: &[String]) -> Vec<String> {
    let is_open = |text: &String| {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        words.len() < 2 || left("Cmd", &words) == words
    };
    let pairs = words.iter().zip(left("Cmd", words));
    pairs
        .map(|(word, left)| if is_open(word) { left } else { REDACTED.to_owned() })
        .collect()
}

/// Replaces a text, and keeps the space around it.
fn replace(old: &mut Formatted<String>, new: &str) {
    if old.value() != new {
        let decor = old.decor().clone();
        *old = Formatted::new(new.to_owned());
        *old.decor_mut() = decor;
    }
}

/// Replaces any value.
fn hide(value: &mut Value) {
    let decor = value.decor().clone();
    *value = Value::from(REDACTED);
    *value.decor_mut() = decor;
}

/// Replaces a command of the operator, unless it is no more than the path of a program.
fn hide_command(command: &mut Value) {
    let program = match &*command {
        Value::Array(words) if words.len() == 1 => words.get(0).and_then(Value::as_str),
        command => command.as_str(),
    };
    let is_path = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-~".contains(c));
    if !program.is_some_and(is_path) {
        hide(command);
    }
}

/// The space between keys and values without the comments in it, if there are any.
fn without_comments(space: Option<&RawString>) -> Option<String> {
    let space = space?.as_str().filter(|space| space.contains('#'))?;
    Some(space.split_inclusive('\n').filter(|line| !line.contains('#')).collect())
}

fn strip(decor: &mut Decor) {
    if let Some(prefix) = without_comments(decor.prefix()) {
        decor.set_prefix(prefix);
    }
    if let Some(suffix) = without_comments(decor.suffix()) {
        decor.set_suffix(suffix);
    }
}

impl VisitMut for Redacting {
    fn visit_document_mut(&mut self, node: &mut DocumentMut) {
        if let Some(end) = without_comments(Some(node.trailing())) {
            node.set_trailing(end);
        }
        visit_mut::visit_document_mut(self, node);
    }

    fn visit_table_mut(&mut self, node: &mut Table) {
        strip(node.decor_mut());
        visit_mut::visit_table_mut(self, node);
    }

    fn visit_table_like_kv_mut(&mut self, mut key: KeyMut<'_>, node: &mut Item) {
        strip(key.leaf_decor_mut());
        strip(key.dotted_decor_mut());
        let name = key.get().to_owned();
        let above = std::mem::replace(&mut self.key, name);
        let before = std::mem::replace(&mut self.table, above);
        visit_mut::visit_table_like_kv_mut(self, key, node);
        let above = std::mem::replace(&mut self.table, before);
        self.key = above;
    }

    fn visit_value_mut(&mut self, node: &mut Value) {
        strip(node.decor_mut());
        visit_mut::visit_value_mut(self, node);
        match (self.table.as_str(), node) {
            ("hooks", Value::Array(commands)) => commands.iter_mut().for_each(hide_command),
            (_, command) if self.key.ends_with("_command") => hide_command(command),
            (table, value) if NAMED.contains(&table) && is_suspect(&self.key) => hide(value),
            _ => {}
        }
    }

    /// A list of texts may be a command with its arguments.
    fn visit_array_mut(&mut self, node: &mut Array) {
        if let Some(end) = without_comments(Some(node.trailing())) {
            node.set_trailing(end);
        }
        let words: Option<Vec<String>> = node.iter().map(|word| word.as_str().map(str::to_owned)).collect();
        let Some(words) = words else {
            visit_mut::visit_array_mut(self, node);
            return;
        };
        for (word, left) in node.iter_mut().zip(left_of_command(&words)) {
            strip(word.decor_mut());
            if let Value::String(word) = word {
                replace(word, &left);
            }
        }
    }

    fn visit_string_mut(&mut self, node: &mut Formatted<String>) {
        let text = node.value();
        let left = match NAMED.contains(&self.table.as_str()) {
            true => {
                let name = format!("{}=", self.key);
                let left = left("Env", &[format!("{name}{text}")]).concat();
                left.strip_prefix(&name).unwrap_or(REDACTED).to_owned()
            }
            false => left_of_command(std::slice::from_ref(text)).concat(),
        };
        replace(node, &left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"# Of the platform team. The old password was hunter2.
[storage] # hunter2
repository = "s3://backups/dev"
password_file = "/etc/kbo/password"
password_command = "echo hunter2"

[hooks]
before = ["/usr/local/bin/before-backup", ["~/bin/x"]]
always = [
    # hunter2
    ["notify", "--token", "hunter2", "done"],
    "curl -u me:hunter2 https://example.org/ping", "A=1 TOKEN=hunter2 notify"
    # hunter2
]

[defaults.container]
command = ["-c", "set -eu\nlibs=$(echo /opt/*.jar | tr ' ' :)\nexec java -Xmx1g -Dlog4j.configuration=file:/x -cp \"$libs\" kafka.Kafka"]
entrypoint = ["sh", "-c", "A=1 TOKEN=hunter2 run"]

[defaults.container.environment]
KEYSTORE_PASSWORD = "hunter2" # changed in May
SSL_KEY_PASSWORD = 12345678
HEAP = "-Xmx4g"
MIRRORS = "http://b1/ http://me:hunter2@b2/"

[[node]]
name = "k1"
container = { environment = { SASL_JAAS = "x required password=hunter2" } }
# hunter2
"#;

    #[test]
    fn secrets_are_left_out_and_everything_else_stays_as_it_is() {
        let kept = without_secrets(TEXT).unwrap();
        assert!(!kept.contains("hunter2") && !kept.contains("12345678"), "{kept}");
        kept.parse::<DocumentMut>().unwrap();
        for line in TEXT.lines().filter(|line| {
            let starts = ["repository", "password_file", "before", "command", "HEAP", "name"];
            starts.iter().any(|start| line.starts_with(start))
        }) {
            assert!(kept.contains(line), "{line} in {kept}");
        }
        let keys: Vec<String> = left_out(&kept).into_iter().map(|(_, key)| key).collect();
        let expected = [
            "password_command",
            "always",
            "always",
            "entrypoint",
            "KEYSTORE_PASSWORD",
            "SSL_KEY_PASSWORD",
            "MIRRORS",
            "container",
        ];
        assert_eq!(keys, expected, "{kept}");
        assert_eq!(left_out(&kept)[0].0, 4);
        let plain = "[cluster]\nname = 'dev'   \n\n[limits]\n";
        assert_eq!(without_secrets(plain).unwrap(), plain);
    }

    #[test]
    fn a_copy_of_the_repository_takes_its_place() {
        assert_eq!(with_repository(TEXT, "s3://backups/dev", None).unwrap(), TEXT);
        let moved = with_repository(TEXT, "s3://elsewhere", Some("https://new")).unwrap();
        assert!(moved.contains("repository = \"s3://elsewhere\"\n"), "{moved}");
        assert!(moved.contains("[s3]\nendpoint = \"https://new\"\n"), "{moved}");
    }
}
