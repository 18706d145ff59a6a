//! Uses of an engine's API that a node, the Docker carrier and the survey share.

pub(crate) mod containers;
pub(crate) mod extent;
pub(crate) mod files;
pub(crate) mod layer;
pub(crate) mod mounted;
pub(crate) mod requests;
pub(crate) mod sockets;
pub(crate) mod volumes;

use std::error::Error as _;
use std::io;

use bollard::errors::Error;

/// The kind of the underlying I/O error, if there is one.
pub(crate) fn io_kind(error: &Error) -> Option<io::ErrorKind> {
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
pub(crate) fn chain(error: &Error) -> String {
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
