//! Uses of an engine's API that a node, the Docker carrier and the survey share.

pub mod containers;
pub mod extent;
pub mod files;
pub mod layer;
mod login;
pub mod mounted;
pub(crate) mod requests;
pub mod sockets;
pub mod volumes;

use std::error::Error as _;
use std::io;

use bollard::errors::Error;
use kbo_core::ports::node::Cause;

/// The kind of the underlying I/O error, if there is one.
pub fn io_kind(error: &Error) -> Option<io::ErrorKind> {
    let mut source: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return Some(error.kind());
        }
        source = error.source();
    }
    None
}

/// The error and its causes in one line. A cause that the text already contains is skipped.
pub fn chain(error: &Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// The cause of a refusal, by the engine's words. It has no codes for these, and Docker and Podman differ in their statuses.
pub fn cause_of(refusal: &str) -> Option<Cause> {
    let causes: [(&[&str], _); 4] = [
        (&["already in use"], Cause::InUse),
        (&[" already "], Cause::PortAllocated),
        (&["network", "not found"], Cause::NoNetwork),
        (&["pids"], Cause::NoPidsController),
    ];
    let mut found = causes
        .into_iter()
        .filter(|(words, _)| words.iter().all(|word| refusal.contains(word)));
    found.next().map(|(_, cause)| cause)
}

#[test]
fn refusals_of_engines_have_their_causes() {
    for (refusal, cause) in [
        (
            "Conflict. The container name \"/a\" is already in use by container \"b\"",
            Some(Cause::InUse),
        ),
        (
            "Bind for 127.0.0.1:9092 failed: port is already allocated",
            Some(Cause::PortAllocated),
        ),
        ("network shop_default not found", Some(Cause::NoNetwork)),
        ("No such container: network", None),
    ] {
        assert_eq!(cause_of(refusal), cause, "{refusal}");
    }
}
