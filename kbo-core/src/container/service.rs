//! The record of a node that is a service. It stands where that of a container would, with the same `Config`, and has the unit's files.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::redact;
use super::redact::{redact_assignment, redact_command};
use crate::secret::REDACTED;

/// Starts Kafka's server with the script's arguments, in the images of Apache, Confluent and Bitnami.
const START: &str = r#"for tool in kafka-server-start kafka-server-start.sh /opt/kafka/bin/kafka-server-start.sh /opt/bitnami/kafka/bin/kafka-server-start.sh
do command -v "$tool" >/dev/null && exec "$tool" "$@"; done; echo "this image has no kafka-server-start" >&2; exit 127"#;

/// A service as a backup records it.
#[derive(Debug, Clone, Default)]
pub struct ServiceRecord {
    /// Name of the unit.
    pub unit: String,
    /// The user whose own systemd has the unit; `None` for a system unit.
    pub manager: Option<u32>,
    /// Text of the unit and its drop-ins, by path.
    pub files: BTreeMap<String, String>,
    /// The variables of each `EnvironmentFile=`, by path.
    pub environment_files: BTreeMap<String, Vec<(String, String)>>,
    /// `UID:GID` of Kafka; empty if that is unknown.
    pub user: String,
    /// The unit's variables as `NAME=value`.
    pub env: Vec<String>,
    /// `kafka.Kafka` with its properties file and overrides; empty if these are unknown.
    pub command: Vec<String>,
    /// Kafka's working directory.
    pub working_dir: String,
    /// Path of its JAAS file. `KAFKA_OPTS` may be set by a script, or be redacted.
    pub jaas: Option<String>,
}

impl ServiceRecord {
    /// The script of a container that kbo makes of a service.
    pub const START: &str = START;

    /// The record without secrets, for [`ContainerFacts::definition`](crate::ports::node::ContainerFacts::definition).
    pub fn definition(&self) -> Value {
        let mut definition = json!({
            "Config": { "User": self.user, "Env": self.env, "Cmd": self.command, "WorkingDir": self.working_dir },
            "HostConfig": { "NetworkMode": "host" },
        });
        redact(&mut definition);
        let clean = |text: &String| {
            let joined = text.replace("\\\n", " ");
            let lines: Vec<String> = joined.lines().map(without_secrets).collect();
            match joined.lines().eq(&lines) {
                true => text.clone(),
                false => lines.join("\n") + "\n",
            }
        };
        let mut files: BTreeMap<_, _> = self.files.iter().map(|(path, text)| (path, clean(text))).collect();
        let line = |(name, value): &(String, String)| {
            let mut entry = json!(format!("{name}={value}"));
            redact_assignment(&mut entry);
            let value = entry
                .as_str()
                .and_then(|entry| entry.split_once('='))
                .map_or(REDACTED, |(_, value)| value);
            format!("{name}={}\n", json!(value))
        };
        let variables = self.environment_files.iter();
        files.extend(variables.map(|(path, pairs)| (path, pairs.iter().map(line).collect())));
        definition["Service"] =
            json!({ "Unit": self.unit, "Manager": self.manager, "Files": files, "Jaas": self.jaas });
        definition
    }

    /// The unit in a definition; `None` if it is that of a container.
    pub fn unit_in(definition: &Value) -> Option<&str> {
        definition["Service"]["Unit"].as_str()
    }

    /// The definition of a container without an image that runs the same Kafka as the service in `definition`. `binds` are its mounts.
    /// Of the variables it gets only the JAAS file: heap, agents and paths belong to the service's machine.
    pub fn as_container(definition: &Value, binds: &[String]) -> Value {
        let config = &definition["Config"];
        let words = |key: &str| config[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        let jaas = definition["Service"]["Jaas"].as_str().into_iter();
        let env = jaas.map(|file| format!("KAFKA_OPTS=-Djava.security.auth.login.config={file}"));
        json!({
            "Config": {
                "User": config["User"],
                "WorkingDir": config["WorkingDir"],
                // That user may not write to the image's own folder for logs.
                "Env": Vec::from_iter(env.chain(["LOG_DIR=/tmp/kafka-output".to_owned()])),
                "Entrypoint": ["/bin/sh", "-c", START, "kafka"],
                "Cmd": Vec::from_iter(words("Cmd").skip(1)),
                "StopTimeout": 360,
            },
            "HostConfig": { "NetworkMode": "host", "Binds": binds },
        })
    }
}

/// A line of a unit without its secrets. Comments count too: they are often yesterday's settings.
fn without_secrets(line: &str) -> String {
    let Some((key, value)) = line.split_once('=') else {
        return line.to_owned();
    };
    let words = unit_words(value);
    let mut redacted: Vec<Value> = words.iter().map(|word| json!(word)).collect();
    redact_command(&mut redacted);
    let is_comment = key.trim_start().starts_with(['#', ';']);
    if key.contains("SetCredential") || (is_comment && super::is_suspect(key)) {
        return format!("{key}={REDACTED}");
    }
    if redacted == words {
        return line.to_owned();
    }
    let shown = redacted.iter().map(|word| match word.as_str() {
        Some(plain) if !plain.contains([' ', '\t', '"', '\'', '\\']) => plain.to_owned(),
        _ => word.to_string(),
    });
    format!("{key}={}", shown.collect::<Vec<_>>().join(" "))
}

/// Splits a value of a unit file into words, by systemd's rules for quotes and backslashes.
pub fn unit_words(value: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (vec![], None::<String>, None);
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('\\', _) => word.get_or_insert_default().extend(chars.next().map(|c| match c {
                'n' => '\n',
                't' => '\t',
                's' => ' ',
                c => c,
            })),
            ('"' | '\'', None) => (quote, word) = (Some(c), Some(word.unwrap_or_default())),
            (c, Some(open)) if c == open => quote = None,
            (c, None) if c.is_whitespace() => words.extend(word.take()),
            (c, _) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(unit: &str) -> String {
        let record = ServiceRecord {
            files: [("/k.service".to_owned(), unit.to_owned())].into(),
            environment_files: [("/k".to_owned(), vec![("PASSWORD".to_owned(), "hunter2".to_owned())])].into(),
            ..ServiceRecord::default()
        };
        assert_eq!(
            record.definition()["Service"]["Files"]["/k"],
            "PASSWORD=\"[redacted]\"\n"
        );
        record.definition()["Service"]["Files"]["/k.service"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    #[test]
    fn a_unit_is_recorded_as_it_is_except_for_its_secrets() {
        let plain = "[Service]\n# A comment\nEnvironment=\"A=b c\"\nPassEnvironment=A\nExecStart=/bin/k \\\n  /etc/k.properties\n";
        assert_eq!(recorded(plain), plain);
        let secret = "Environment=HEAP=4g \"STORE_PASSWORD=open hunter2\"\n#Environment=TOKEN=hunter2\n# old password=hunter2\n\
            Environment=\"KAFKA_OPTS=-Dx=1 \\\n -Djavax.net.ssl.keyStorePassword=hunter2\"\nSetCredential=key:hunter2\n\
            ExecStart=/bin/k \"/my file\" --override ssl.key.password=hunter2 --password hunter2\n";
        let shown = recorded(secret);
        assert!(!shown.contains("hunter2"), "{shown}");
        for kept in [
            "HEAP=4g STORE_PASSWORD=",
            "/bin/k \"/my file\" --override ssl.key.password=",
        ] {
            assert!(shown.contains(kept), "{shown}");
        }
    }
}
