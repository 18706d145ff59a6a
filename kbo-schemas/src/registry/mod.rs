//! The registry of a branch. It shares the schemas of its seed with all other branches until somebody changes them.

mod changes;
mod http;
mod queries;
mod refusal;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use refusal::Refusal;
use serde_json::{Value, json};

use crate::schemas::{Schemas, has_context};

pub struct SchemaRegistry(Mutex<State>);

struct State {
    schemas: Arc<Schemas>,
    /// By subject, like the configurations: whether it is read-only.
    modes: BTreeMap<String, bool>,
}

/// A request.
struct Call<'a> {
    query: Vec<(String, String)>,
    body: &'a [u8],
}

impl Call<'_> {
    fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Python writes `True`.
    fn has(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The part of a list that is asked for.
    fn page<T: Into<Value>>(&self, all: impl IntoIterator<Item = T>) -> Value {
        let number = |name| self.parameter(name)?.parse().ok();
        let rest = all.into_iter().skip(number("offset").unwrap_or(0));
        rest.take(number("limit").filter(|limit| *limit > 0).unwrap_or(usize::MAX))
            .collect()
    }
}

impl SchemaRegistry {
    pub fn new(schemas: Arc<Schemas>) -> Self {
        Self(Mutex::new(State {
            schemas,
            modes: BTreeMap::new(),
        }))
    }

    /// What it has now.
    pub fn schemas(&self) -> Arc<Schemas> {
        Arc::clone(&self.0.lock().schemas)
    }

    /// The status and the body of the answer to a request. `target` has its path and its query.
    pub fn answer(&self, method: &str, target: &str, body: &[u8]) -> (u16, String) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let segments =
            Vec::from_iter(segments.map(|one| percent_encoding::percent_decode_str(one).decode_utf8_lossy()));
        // `:.:` is the default context.
        let path = Vec::from_iter(segments.iter().map(|one| one.strip_prefix(":.:").unwrap_or(one)));
        let call = Call {
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            body,
        };
        match self.0.lock().route(method, &path, &call) {
            Ok(Value::String(text)) => (200, text),
            Ok(answer) => (200, answer.to_string()),
            Err(refusal) => refusal.answer(),
        }
    }
}

impl State {
    fn route(&mut self, method: &str, path: &[&str], call: &Call<'_>) -> Result<Value, Refusal> {
        let subjects = path.iter().copied().chain(call.parameter("subject"));
        if subjects.into_iter().any(has_context) || matches!(path, ["contexts", _, ..]) {
            return Err(Refusal::Unsupported("contexts".to_owned()));
        }
        let schemas = &*self.schemas;
        match (method, path) {
            ("GET" | "HEAD", []) => Ok(json!({})),
            ("GET", ["contexts"]) => Ok(json!(["."])),
            ("GET", ["schemas"]) => schemas.list(call),
            ("GET", ["schemas", "types"]) => Ok(json!(["AVRO", "JSON", "PROTOBUF"])),
            ("GET", ["schemas", by @ ("ids" | "guids"), name, part @ ..]) if part.len() < 2 => {
                let id = schemas.id_by(by, name)?;
                match part {
                    [] => schemas.shown(id, call),
                    ["schema"] => Ok(schemas.shown(id, call)?["schema"].take()),
                    ["subjects"] => Ok(schemas.subjects_with(id, call)),
                    ["versions"] => Ok(schemas.versions_with(id, call)),
                    ["ids"] => Ok(json!([{ "context": ".", "id": id }])),
                    _ => Err(Refusal::unknown(method, path)),
                }
            }
            ("GET", ["subjects"]) => Ok(schemas.subject_names(call)),
            ("GET", ["subjects", subject, "versions"]) => schemas.version_numbers(subject, call),
            ("GET", ["subjects", subject, "versions", version]) => schemas.shown_version(subject, version, call),
            ("GET", ["subjects", subject, "versions", version, "schema"]) => {
                Ok(schemas.shown_version(subject, version, call)?["schema"].take())
            }
            ("GET", ["subjects", subject, "versions", version, "referencedby"]) => {
                let (number, _) = schemas.version(subject, version, true)?;
                Ok(call.page(schemas.referrers(subject, number, false)))
            }
            ("POST", ["subjects", subject]) => schemas.look_up(subject, call),
            ("POST", ["subjects", subject, "versions"]) => self.register(subject, call),
            ("DELETE", ["subjects", subject]) => self.delete_subject(subject, call),
            ("DELETE", ["subjects", subject, "versions", version]) => self.delete_version(subject, version, call),
            ("POST", ["compatibility", "subjects", subject, "versions", version @ ..]) if version.len() < 2 => {
                schemas.check(subject, version.first().copied(), call)
            }
            ("GET" | "PUT" | "DELETE", ["config", subject @ ..]) if subject.len() < 2 => {
                self.config(method, &subject.concat(), call)
            }
            ("GET" | "PUT" | "DELETE", ["mode", subject @ ..]) if subject.len() < 2 => {
                self.mode(method, &subject.concat(), call)
            }
            // After this answer to `/associations`, clients use the subjects that are named after their topics.
            _ => Err(Refusal::unknown(method, path)),
        }
    }
}
