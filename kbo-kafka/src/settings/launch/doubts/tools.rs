//! Whether the arguments of one of Kafka's tools delete or reset something.

use super::super::shell::UNKNOWN;
use super::super::{base, has};

/// Options that do. Kafka's parser also takes them with one dash, and cut short.
const OPTIONS: &str = "delete delete-config delete-offsets reset-offsets remove expire";

/// The subcommands that do, of the tools for transactions, the cluster, the quorum, features and ZooKeeper.
const COMMANDS: &str =
    "abort forceTerminateTransaction unregister remove-controller downgrade disable delete deleteall rmr";

/// Options that say what a tool does, so that its other arguments cannot make it delete.
const HARMLESS: &str = "--create --list --describe --add";

/// Options whose values scripts often take from variables or programs.
const WITH_VALUE: &str =
    "--bootstrap-server --bootstrap-controller --command-config --entity-name --topic --group --add-config";

/// Words that make the tool for settings work on something that has no records.
const OF_CLIENTS: &str = "users clients ips --user --client --ip";

/// Other makers' tools for Kafka, and their subcommands that delete or reset.
const CLIENTS: &str = "rpk kafkactl kaf kcl confluent topicctl";
const CLIENTS_COMMANDS: &str = "delete delete-records trim-prefix reset reset-offsets seek rm";

/// `words` begins with the tool, or with the program that runs its class.
pub(super) fn may_delete(words: &[String]) -> bool {
    let runs_class = has("java kafka-run-class kafka-run-class.sh", base(&words[0]));
    let is_class = |word: &String| word.starts_with("org.apache.kafka.") || word.starts_with("kafka.");
    let at = words.iter().position(|word| runs_class && is_class(word)).unwrap_or(0);
    let tool = base(&words[at]).to_lowercase();
    let is_named = |parts: &str| parts.split(' ').any(|part| tool.contains(part));
    // A variable may have several arguments.
    let arguments = Vec::from_iter(words[at + 1..].iter().flat_map(|word| word.split_whitespace()));
    let is_subcommand = is_named("transaction cluster quorum feature zookeeper");
    let deletes = |word: &&str| {
        is_option_that_deletes(word)
            || is_subcommand && has(COMMANDS, word)
            || is_named("election") && word.to_lowercase().ends_with("unclean")
            || is_named("ksql") && word.eq_ignore_ascii_case("drop")
            // A short retention is the usual way to empty a topic.
            || is_named("config") && (word.contains("retention.") || word.contains("cleanup.policy"))
    };
    let is_value = |at: usize| at > 0 && has(WITH_VALUE, arguments[at - 1]);
    let is_open = is_named("topic group config acl")
        && (0..arguments.len()).any(|at| arguments[at].starts_with(UNKNOWN) && !is_value(at))
        && !arguments.iter().any(|word| has(HARMLESS, word));
    // Settings that kbo cannot read may have a short retention.
    let is_unread = |at: usize| {
        arguments[at].starts_with("--add-config-file")
            || at > 0 && arguments[at - 1] == "--add-config" && arguments[at].starts_with(UNKNOWN)
    };
    let sets_unread = (0..arguments.len()).any(is_unread) && !arguments.iter().any(|word| has(OF_CLIENTS, word));
    is_named("delete reset") || is_open || sets_unread || arguments.iter().any(deletes)
}

fn is_option_that_deletes(word: &str) -> bool {
    let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
    word.starts_with('-') && name.len() > 2 && OPTIONS.split(' ').any(|option| option.starts_with(name))
}

/// Whether another client deletes or resets: an HTTP client with DELETE, as through a REST proxy, or another maker's tool.
pub(super) fn requests_deletion(program: &str, arguments: &[String]) -> bool {
    has("curl wget", program) && arguments.iter().any(|word| word.ends_with("DELETE"))
        || has(CLIENTS, program) && arguments.iter().any(|word| has(CLIENTS_COMMANDS, word))
}
