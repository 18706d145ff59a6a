//! The errors of Confluent's API. Clients act on their codes, whose first three digits are the status.

use serde_json::json;

use crate::schemas::SchemaError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("The request cannot be read: {0}")]
    Malformed(String),
    #[error("The registry of a kbo branch does not serve {0}")]
    UnknownCall(String),
    #[error("Subject '{0}' not found.")]
    NoSubject(String),
    #[error("Version {0} not found.")]
    NoVersion(String),
    #[error("Schema {0} not found")]
    NoSchema(String),
    #[error("Subject '{0}' was soft deleted. Set permanent=true to delete it permanently")]
    SubjectDeleted(String),
    #[error("Subject '{0}' was not deleted first before being permanently deleted")]
    SubjectNotDeleted(String),
    #[error("Version {0} was soft deleted. Set permanent=true to delete it permanently")]
    VersionDeleted(i32),
    #[error("Version {0} was not deleted first before being permanently deleted")]
    VersionNotDeleted(i32),
    #[error("Subject '{0}' does not have a compatibility of its own")]
    NoConfig(String),
    #[error("Subject '{0}' does not have a mode of its own")]
    NoMode(String),
    #[error("Schema being registered is incompatible with an earlier schema for subject '{0}': {1}")]
    Incompatible(String, String),
    #[error("The request has more than 4 MiB; kbo takes no schema of more than 1 MiB")]
    TooLarge,
    #[error("Invalid schema: {0}")]
    InvalidSchema(#[from] SchemaError),
    #[error("'{0}' is no version: write a positive number, or latest")]
    InvalidVersion(String),
    #[error("Invalid compatibility level: write NONE, or BACKWARD, FORWARD or FULL, each with or without _TRANSITIVE")]
    InvalidLevel,
    #[error("Invalid mode: write READWRITE or READONLY")]
    InvalidMode,
    #[error("Subject '{0}' is in read-only mode")]
    ReadOnly(String),
    #[error("The schemas with the ids {0:?} refer to it")]
    Referenced(Vec<i32>),
    #[error("The registry of a kbo branch does not support {0}")]
    Unsupported(String),
    #[error("The registry of a kbo branch cannot check the compatibility of {0}")]
    Unchecked(String),
    #[error("The registry of a kbo branch has failed at this request")]
    Failed,
}

impl Refusal {
    pub(super) fn unknown(method: &str, path: &[&str]) -> Self {
        Self::UnknownCall(format!("{method} /{}", path.join("/")))
    }

    pub(super) fn answer(&self) -> (u16, String) {
        let code: u16 = match self {
            Self::Malformed(_) => 400,
            Self::UnknownCall(_) => 404,
            Self::NoSubject(_) => 40401,
            Self::NoVersion(_) => 40402,
            Self::NoSchema(_) => 40403,
            Self::SubjectDeleted(_) => 40404,
            Self::SubjectNotDeleted(_) => 40405,
            Self::VersionDeleted(_) => 40406,
            Self::VersionNotDeleted(_) => 40407,
            Self::NoConfig(_) => 40408,
            Self::NoMode(_) => 40409,
            Self::Incompatible(..) => 409,
            Self::TooLarge => 413,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion(_) => 42202,
            Self::InvalidLevel => 42203,
            Self::InvalidMode => 42204,
            Self::ReadOnly(_) => 42205,
            Self::Referenced(_) => 42206,
            Self::Failed => 500,
            // Clients repeat a request after the other statuses from 500 on.
            Self::Unsupported(_) | Self::Unchecked(_) => 501,
        };
        let body = json!({ "error_code": code, "message": self.to_string() });
        (if code < 1000 { code } else { code / 100 }, body.to_string())
    }
}
