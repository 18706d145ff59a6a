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
    is_named("delete reset") || is_open || arguments.iter().any(deletes)
}

fn is_option_that_deletes(word: &str) -> bool {
    let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
    word.starts_with('-') && name.len() > 2 && OPTIONS.split(' ').any(|option| option.starts_with(name))
}

/// Whether an HTTP client sends DELETE, as it does to delete a topic through a REST proxy.
pub(super) fn requests_deletion(arguments: &[String]) -> bool {
    arguments.iter().any(|word| word.ends_with("DELETE"))
}
