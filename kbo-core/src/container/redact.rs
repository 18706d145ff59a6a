//! Removes secrets from a container's definition. All names are kept, and so are values that are not secret.

use serde_json::Value;

use super::is_suspect;
use crate::secret::REDACTED;

/// Redacts suspicious environment variables, labels and command-line options in place.
pub fn redact(definition: &mut Value) {
    match definition {
        Value::Object(map) => {
            for (name, value) in map.iter_mut() {
                match (name.as_str(), value) {
                    ("Env", Value::Array(list)) => list.iter_mut().for_each(redact_assignment),
                    // `Test` in a health check is a command line, too.
                    ("Cmd" | "Entrypoint" | "Args" | "Test", Value::Array(list)) => redact_command(list),
                    ("Labels" | "Annotations" | "Options" | "Config", Value::Object(entries)) => {
                        for (name, value) in entries.iter_mut() {
                            if value.is_string() && is_suspect(name) {
                                *value = Value::from(REDACTED);
                            } else {
                                redact_within(name, value);
                            }
                        }
                    }
                    (_, value) => redact(value),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(redact),
        _ => {}
    }
}

/// Handles an entry that may be a plain map (log options) or a section with its own lists (`Config`).
fn redact_within(name: &str, value: &mut Value) {
    let mut section = serde_json::Map::new();
    section.insert(name.to_owned(), value.take());
    let mut section = Value::Object(section);
    redact(&mut section);
    if let Some(inner) = section.get_mut(name) {
        *value = inner.take();
    }
}

/// Also redacts the word after an option whose name suggests a secret.
pub(super) fn redact_command(words: &mut [Value]) {
    let mut is_secret = false;
    for word in words {
        let opens = word
            .as_str()
            .is_some_and(|word| word.starts_with('-') && !word.contains('=') && is_suspect(word));
        if std::mem::replace(&mut is_secret, opens) && !opens {
            *word = Value::from(REDACTED);
        } else {
            redact_assignment(word);
        }
    }
}

/// Removes users and passwords from all URLs of a text.
fn without_logins(text: &str) -> String {
    let mut parts = text.split("://");
    let mut without = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        without.push_str("://");
        let authority = rest.split(['/', ' ', '\'', '"']).next().unwrap_or_default();
        match authority.rsplit_once('@') {
            Some((login, _)) if login.contains(':') => {
                without.push_str(REDACTED);
                without.push_str(&rest[login.len()..]);
            }
            _ => without.push_str(rest),
        }
    }
    without
}

/// Redacts the value in `NAME=value` if the name is suspicious. Text that may contain a secret anywhere, such as JAAS
/// in a shell line, is redacted as a whole.
pub(super) fn redact_assignment(entry: &mut Value) {
    let Value::String(text) = entry else { return };
    *text = without_logins(text);
    match text.split_once('=') {
        Some((name, _)) if is_suspect(name) => *text = format!("{name}={REDACTED}"),
        _ => {
            let lower = text.to_ascii_lowercase();
            if ["password=", "password =", "secret=", "loginmodule required"]
                .iter()
                .any(|sign| lower.contains(sign))
            {
                *text = match text.split_once('=') {
                    Some((name, _)) if !name.contains(char::is_whitespace) => format!("{name}={REDACTED}"),
                    _ => REDACTED.to_owned(),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn settings_about_secrets_are_no_secrets() {
        let harmless = "KAFKA_AUTHORIZER_CLASS_NAME KAFKA_SSL_CLIENT_AUTH KAFKA_SSL_KEYSTORE_FILENAME KAFKA_SSL_KEY_CREDENTIALS \
            KAFKA_CERTIFICATE_PASSWORD_FILE KAFKA_SASL_OAUTHBEARER_EXPECTED_AUDIENCE org.opencontainers.image.authors";
        for name in harmless.split(' ') {
            assert!(!is_suspect(name), "{name}");
        }
        let secret = "KAFKA_SSL_KEYSTORE_KEY,KAFKA_CLIENT_PASSWORDS,AWS_CREDENTIALS,AUTHORIZATION,SECRET_ITEMS,\
            KAFKA_SASL_OAUTHBEARER_CLIENT_CREDENTIALS_CLIENT_SECRET,run --password hunter2 --log-dir";
        for name in secret.split(',') {
            assert!(is_suspect(name), "{name}");
        }
    }

    #[test]
    fn values_of_suspect_names_do_not_survive_and_names_do() {
        let mut definition = json!({
            "Config": {
                "Env": [
                    "KAFKA_SSL_KEYSTORE_PASSWORD=hunter2", "kafka_jaas=hunter2", "CLUSTER_ID=abc", "AWS_SECRET=hunter2",
                    "SCHEMA_BASIC_AUTH_USER_INFO=me:hunter2", "HTTP_PROXY=http://me:hunter2@proxy:3128",
                    "MIRRORS=http://b1/x http://me:hunter2@b2,http://me:hunter2@b3",
                    "KAFKA_OPTS=-Dx=org.apache.PlainLoginModule required password=hunter2", "FLAG"
                ],
                "Entrypoint": ["/run.sh", "--password", "hunter2", "--verbose", "b1", "http://me:hunter2@proxy:3128/b1"],
                "Cmd": ["run", "--password=hunter2", "sh -c 'export PASSWORD=hunter2; run'"],
                "Labels": {"com.example.token": "hunter2", "com.example.name": "b1"},
                "Healthcheck": {"Test": ["CMD-SHELL", "kcat -X sasl.password=hunter2"]},
            },
            "HostConfig": {"LogConfig": {"Type": "x", "Config": {"splunk-token": "hunter2", "max-size": "10m"}}},
        });
        redact(&mut definition);
        let shown = definition.to_string();
        assert!(!shown.contains("hunter2"), "{shown}");
        for kept in [
            "KAFKA_SSL_KEYSTORE_PASSWORD",
            "CLUSTER_ID=abc",
            "FLAG",
            "com.example.token",
            "b1",
            "10m",
            "run",
            "--verbose",
            "@proxy:3128",
        ] {
            assert!(shown.contains(kept), "{kept} in {shown}");
        }
    }
}
