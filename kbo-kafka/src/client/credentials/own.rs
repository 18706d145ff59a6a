//! The credentials that a node's Kafka has outside its properties: in files that variables name.
//!
//! Those are the files of the `KAFKA_SSL_*` variables, and the JAAS file, whose entries `LISTENER.KafkaServer`, `KafkaServer` and
//! `KafkaClient` are tried. As in Kafka, a setting with the prefix `listener.name.NAME.` wins over the general one.

use zeroize::Zeroizing;

use super::super::jaas;
use crate::settings::properties::SecretProperties;
use crate::settings::surroundings::Surroundings;

/// Where the images of Apache and Confluent look for the files that `*_FILENAME` and `*_CREDENTIALS` name.
const SECRETS: &str = "/etc/kafka/secrets";

/// Adds the settings that the image's start script and the JAAS file give to a listener. Those that exist already win.
pub(super) fn complete(mut own: SecretProperties, around: &Surroundings, listener: &str) -> SecretProperties {
    let text = |path: &str| around.script(path).map(Zeroizing::new);
    let mut add = |key: String, value: &str| {
        if own.get(&key).is_none() {
            own.put(key, value.to_owned());
        }
    };
    for what in ["keystore", "truststore", "key"] {
        let path = |end: &str| {
            let name = around.variable(&format!("KAFKA_SSL_{}_{end}", what.to_ascii_uppercase()));
            name.filter(|name| !name.is_empty())
                .map(|name| format!("{SECRETS}/{name}"))
        };
        if let Some(path) = path("FILENAME") {
            add(format!("ssl.{what}.location"), &path);
        }
        if let Some(password) = path("CREDENTIALS").and_then(|path| text(&path)) {
            add(format!("ssl.{what}.password"), &password);
        }
    }
    let file = jaas_file(around);
    let of_listener = format!("{}.KafkaServer", listener.to_ascii_lowercase());
    for section in [&of_listener, "KafkaServer", "KafkaClient"] {
        for entry in file.iter().flat_map(|file| jaas::section(file, section)) {
            let is_login =
                |login: &jaas::Jaas| login.option("password").is_some() || login.module == super::bearer::MODULE;
            let login = jaas::parse(entry).ok().filter(is_login);
            let mechanisms: &[&str] = match login.as_ref().and_then(|login| login.module.rsplit('.').next()) {
                Some("PlainLoginModule") => &["plain"],
                Some("ScramLoginModule") => &["scram-sha-256", "scram-sha-512"],
                Some("OAuthBearerLoginModule") => &["oauthbearer"],
                _ => &[],
            };
            for mechanism in mechanisms {
                add(format!("{mechanism}.{OF_FILE}"), entry);
            }
        }
    }
    own
}

/// A system property that the variables give to Java.
pub(super) fn system_property<'a>(around: &'a Surroundings, name: &str) -> Option<&'a str> {
    let options = ["JAVA_TOOL_OPTIONS", "EXTRA_ARGS", "KAFKA_OPTS"]
        .into_iter()
        .filter_map(|name| around.variable(name));
    let mut words = options.flat_map(str::split_whitespace).rev();
    words.find_map(|word| word.strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('='))
}

pub(super) fn jaas_file(around: &Surroundings) -> Option<Zeroizing<String>> {
    // Java takes a second `=` for "this file alone", and a URL as well as a path.
    let path = system_property(around, OF_FILE)?
        .trim_start_matches('=')
        .trim_start_matches("file:");
    around.script(path).map(Zeroizing::new)
}

/// Stands for `sasl.jaas.config` in the keys of entries from the JAAS file, which count after those in the properties.
pub(super) const OF_FILE: &str = "java.security.auth.login.config";
