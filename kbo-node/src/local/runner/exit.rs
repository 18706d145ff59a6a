//! Why the node's container has ended, from its engine and the end of its log. The cause goes into reports and journals, so
//! secrets are taken out.

use kbo_core::container::is_suspect;
use kbo_core::ports::node::ContainerState;
use kbo_core::secret::REDACTED;
use kbo_core::text::{clip, one_line};
use kbo_kafka::settings::config::NodeKafkaConfig;

use crate::local::kafka::starting::BRIEFLY;
use crate::local::{Inspected, LocalNode};

/// Characters of a cause that are shown.
const SHOWN: usize = 500;

/// Endings of names that sound like secrets, but whose values only say where or of which kind these are.
const HARMLESS: [&str; 6] = ["location", "filename", "type", "name", "client.auth", "client_auth"];

/// Words that occur in settings with secrets, and in Kafka's messages too.
const KEYWORDS: [&str; 5] = ["password", "username", "required", "true", "false"];

impl LocalNode {
    /// `None` unless the container is down, or has just been started again by its restart policy.
    pub(crate) async fn exit_cause(&self, container: &Inspected, config: Option<&NodeKafkaConfig>) -> Option<String> {
        let (facts, name) = (&container.facts, &self.spec.container);
        let is_down = matches!(facts.state, ContainerState::Stopped | ContainerState::Restarting);
        if !is_down && (facts.restarts == 0 || !self.is_new().await) {
            return None;
        }
        let asked = async {
            let log = self.runtime.said_before_exit(name).await?;
            Some((log, self.runtime.raw(name).await.ok()??))
        };
        let (log, raw) = tokio::time::timeout(BRIEFLY, asked).await.ok()??;
        if let Some(cause) = raw["NotStarted"].as_str() {
            return Some(cause.to_owned());
        }
        if raw["State"]["OOMKilled"] == true {
            return Some("the kernel killed it for lack of memory".to_owned());
        }
        let variables = (container.env.iter()).map(|(name, value)| (name.as_str(), value.as_str()));
        let settings = variables.chain(config.into_iter().flat_map(|config| config.own.entries()));
        match cause(&log) {
            Some(cause) => Some(clip(&one_line(&without_secrets(cause, settings)), SHOWN).into_owned()),
            None => is_down.then(|| format!("exit code {}", raw["State"]["ExitCode"])),
        }
    }
}

/// The last error of a log, with the innermost of its causes. A start script that fails before Kafka logs has only its last line.
fn cause(log: &str) -> Option<String> {
    let (mut error, mut root, mut last_plain) = (None, None, None);
    // Kafka survives the exceptions that it logs below a warning.
    let mut is_fatal = true;
    for line in log
        .lines()
        .filter(|line| line.starts_with(|c: char| !c.is_whitespace()))
    {
        let mut words = line.split_whitespace().take(4);
        if let Some(level) = words.find(|word| ["DEBUG", "INFO", "WARN", "ERROR", "FATAL"].contains(word)) {
            (is_fatal, last_plain) = (matches!(level, "ERROR" | "FATAL"), None);
            if is_fatal {
                (error, root) = (Some(line), None);
            }
        } else if let Some(inner) = line.strip_prefix("Caused by: ") {
            root = is_fatal.then_some(inner).or(root);
        } else if line.starts_with("Exception in thread") || (is_fatal && is_exception(line)) {
            (error, root, is_fatal) = (Some(line), None, true);
        } else if is_fatal {
            last_plain = Some(line);
        }
    }
    // Apache's script prints a stack trace on one line.
    let frameless = |line: &str| {
        let frames = [" at org.", " at kafka.", " at java."].map(|frame| line.find(frame));
        line[..frames.into_iter().flatten().min().unwrap_or(line.len())]
            .trim()
            .to_owned()
    };
    let error = frameless(error.or(last_plain)?);
    Some(match root.map(frameless) {
        Some(root) if !error.contains(&root) => format!("{error}; caused by {root}"),
        _ => error,
    })
}

/// Whether the line begins a stack trace, such as `java.net.BindException: Address in use`.
fn is_exception(line: &str) -> bool {
    let class = line.split([':', ' ']).next().unwrap_or_default();
    class.contains('.') && (class.ends_with("Exception") || class.ends_with("Error"))
}

/// Removes the values of the settings that may be secret. Kafka quotes single words of a JAAS entry that it cannot parse, so these go
/// one by one. Whatever follows an assignment to a suspect name goes too.
pub(crate) fn without_secrets<'a>(mut text: String, settings: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let is_secret = |name: &str| is_suspect(name) && !HARMLESS.iter().any(|end| name.to_lowercase().ends_with(end));
    let values = settings.filter(|(name, _)| is_secret(name)).map(|(_, value)| value);
    let parts = |value: &'a str| {
        value
            .split(|c: char| c.is_whitespace() || "\"'=;".contains(c))
            .chain([value])
    };
    let mut secrets: Vec<&str> = values.flat_map(parts).collect();
    secrets.retain(|secret| !secret.is_empty() && !KEYWORDS.contains(secret));
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let (long, short): (Vec<&str>, Vec<&str>) = secrets.into_iter().partition(|secret| secret.len() > 3);
    for secret in long {
        text = text.replace(secret, REDACTED);
    }
    let mut shown = vec![];
    for word in text.split(' ') {
        if let Some((name, _)) = word.split_once('=').filter(|(name, _)| is_secret(name)) {
            shown.push(format!("{name}={REDACTED}"));
            break;
        }
        // As a part of other words, a short secret is not recognisable.
        let is_short = short.contains(&word.trim_matches(['\'', '"', ',', '.', ':']));
        shown.push(if is_short { REDACTED } else { word }.to_owned());
    }
    shown.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_the_last_error_with_its_innermost_reason() {
        let kafka = "[2026-11-28 10:00:01,000] ERROR Encountered fatal fault (x)\n\
                     [2026-11-28 10:00:02,000] ERROR Exiting Kafka due to fatal exception during startup. (kafka.Kafka$)\n\
                     java.lang.RuntimeException: Unable to start acceptor\n\tat kafka.Kafka.main(Kafka.scala)\n\
                     Caused by: org.apache.kafka.common.KafkaException: failed to bind\n\
                     Caused by: java.net.BindException: Address in use\n\t... 3 more\n\
                     [2026-11-28 10:00:03,000] WARN Connection lost (x)\njava.io.IOException: closed\nCaused by: java.io.EOFException\n\
                     [2026-11-28 10:00:04,000] INFO App info unregistered (x)\n";
        let script = "===> Launching ...\nException in thread \"main\" java.lang.RuntimeException: Invalid cluster.id in: /d at org.apache.X(X.java)\n";
        let variable = "===> Configuring ...\nKAFKA_OPTS environment variable not set\n";
        let stopped = "===> Launching ...\n[2026-11-28 10:00:04,000] INFO KafkaConfig values:\n\tnode.id = 1\n (kafka.server.KafkaConfig)\n";
        let causes = [kafka, script, variable, stopped].map(cause);
        let expected = [
            Some(
                "java.lang.RuntimeException: Unable to start acceptor; caused by java.net.BindException: Address in use",
            ),
            Some("Exception in thread \"main\" java.lang.RuntimeException: Invalid cluster.id in: /d"),
            Some("KAFKA_OPTS environment variable not set"),
            None,
        ];
        assert_eq!(causes.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn a_cause_has_no_secrets_and_keeps_the_paths_of_stores() {
        let settings = [
            ("KAFKA_SSL_KEYSTORE_PASSWORD", "hunter2"),
            ("ssl.key.password", "abc"),
            ("ssl.keystore.location", "/certs/k.p12"),
            (
                "sasl.jaas.config",
                "x.PlainLoginModule required username=\"admin\" password=\"open sesame\";",
            ),
        ];
        let shown = |text: &str| without_secrets(text.to_owned(), settings.into_iter());
        assert_eq!(
            shown("/certs/k.p12: password hunter2 or abc, key 'sesame'"),
            "/certs/k.p12: password [redacted] or [redacted] key '[redacted]'"
        );
        assert_eq!(
            shown("bad option -Dtruststore.password=a b c"),
            "bad option -Dtruststore.password=[redacted]"
        );
    }
}
