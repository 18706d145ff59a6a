//! The result of a command: the same JSON envelope for every command, and a verdict for people.

use std::collections::BTreeMap;

use kbo::{Error, Outcome};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::args::called;
use crate::output;
use crate::paint::Tone;

/// The result of a command, printed once at the end.
pub(crate) struct Answer {
    outcome: Outcome,
    code: u8,
    /// Id of the backup concerned.
    id: Option<String>,
    data: Value,
    /// Further keys of the data, with numbers that a `Value` would round.
    exact: BTreeMap<&'static str, Vec<Box<RawValue>>>,
    warnings: Vec<String>,
    /// Reasons and hints, for the lines below the verdict.
    below: Vec<String>,
    /// The verdict, printed after all other output.
    last: Option<(Tone, String)>,
    /// Whether the verdict goes to stderr even without `--json`.
    is_aside: bool,
}

/// The JSON document of every command.
#[derive(Serialize)]
struct Envelope<'a> {
    /// The command as typed; `None` if the arguments could not be parsed.
    command: Option<String>,
    outcome: Outcome,
    id: Option<&'a str>,
    data: Data<'a>,
    warnings: &'a [String],
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Plain(&'a Value),
    Exact {
        #[serde(flatten)]
        exact: &'a BTreeMap<&'static str, Vec<Box<RawValue>>>,
        #[serde(flatten)]
        plain: &'a Value,
    },
}

impl Answer {
    /// Creates an answer with its data for `--json`.
    pub(crate) fn new(outcome: Outcome, data: &impl Serialize) -> Self {
        let data = serde_json::to_value(data).unwrap_or_else(|error| {
            output::error_line(&format!("cannot write JSON: {error}"));
            Value::Null
        });
        Self {
            outcome,
            code: outcome.exit_code(),
            id: None,
            data,
            exact: BTreeMap::new(),
            warnings: vec![],
            below: vec![],
            last: None,
            is_aside: false,
        }
    }

    /// For commands that have printed everything and have no JSON output.
    pub(crate) fn silent(outcome: Outcome) -> Self {
        Self::new(outcome, &Value::Null)
    }

    /// Removes the keys of the envelope from the data, for reports that contain them too.
    pub(crate) fn lifted(mut self) -> Self {
        if let Value::Object(data) = &mut self.data {
            for key in ["outcome", "id", "warnings"] {
                data.remove(key);
            }
        }
        self
    }

    /// Whether the command has succeeded without a warning.
    pub(crate) fn is_plain(&self) -> bool {
        self.outcome.exit_code() == 0 && self.warnings.is_empty()
    }

    /// Ends with the exit code of another program instead of that of the outcome.
    pub(crate) fn with_code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Sets the backup concerned.
    pub(crate) fn about(mut self, id: Option<&impl ToString>) -> Self {
        self.id = id.map(ToString::to_string);
        self
    }

    /// Sets warnings for the envelope. They have been printed already.
    pub(crate) fn warnings(mut self, warnings: Vec<String>) -> Self {
        self.warnings = warnings;
        self
    }

    /// Adds a key to the data, which must be an object.
    pub(crate) fn with(mut self, key: &str, value: &impl Serialize) -> Self {
        if let (Value::Object(data), Ok(value)) = (&mut self.data, serde_json::to_value(value)) {
            data.insert(key.to_owned(), value);
        }
        self
    }

    /// The same for a list whose items are printed as they are.
    pub(crate) fn with_exact(mut self, key: &'static str, items: Vec<Box<RawValue>>) -> Self {
        self.exact.insert(key, items);
        self
    }

    /// Adds the name of the backup concerned, if it has one.
    pub(crate) fn named(self, name: Option<&kbo::types::BackupName>) -> Self {
        match name {
            Some(name) => self.with("name", name),
            None => self,
        }
    }

    /// Adds the hooks that ran, if any did.
    pub(crate) fn hooks(self, runs: &[kbo::cli::hooks::HookRun]) -> Self {
        if runs.is_empty() {
            self
        } else {
            self.with("hooks", &runs)
        }
    }

    /// Sets the verdict: the result in one sentence.
    pub(crate) fn verdict(self, text: impl Into<String>) -> Self {
        self.toned_verdict(Tone::Plain, text)
    }

    /// Sets the verdict with a tone. Data that already have a verdict keep it.
    pub(crate) fn toned_verdict(mut self, tone: Tone, text: impl Into<String>) -> Self {
        let text = text.into();
        if let Value::Object(data) = &mut self.data {
            data.entry("verdict").or_insert_with(|| text.clone().into());
        }
        self.last = Some((tone, text));
        self
    }

    /// Adds a reason or a hint below the verdict. It goes to stderr.
    pub(crate) fn below(mut self, text: &str) -> Self {
        self.below.push(format!("  {}", text.replace('\n', "\n  ")));
        self
    }

    /// Prints the verdict to stderr, because stdout carries other output.
    pub(crate) fn aside(mut self) -> Self {
        self.is_aside = true;
        self
    }

    /// Prints the answer. Returns the exit code of the process.
    pub(crate) fn print(self, json: bool) -> u8 {
        if json {
            output::json(&Envelope {
                command: called(),
                outcome: self.outcome,
                id: self.id.as_deref(),
                data: if self.exact.is_empty() {
                    Data::Plain(&self.data)
                } else {
                    Data::Exact {
                        exact: &self.exact,
                        plain: &self.data,
                    }
                },
                warnings: &self.warnings,
            });
        }
        if let Some(last) = self.last {
            match json || self.is_aside {
                true => output::error_spans(&[last]),
                false => output::spans(&output::laid_out(&[last])),
            }
        }
        self.below.iter().for_each(|text| output::error_line(text));
        self.code
    }
}

impl From<Error> for Answer {
    fn from(error: Error) -> Self {
        let mut answer = Self::new(error.outcome, &serde_json::json!({ "verdict": &error.message }));
        if let Some(hint) = &error.hint {
            answer = answer.with("hint", hint).below(&format!("hint: {hint}"));
        }
        answer
            .toned_verdict(Tone::Bad, format!("kbo: {}", error.message))
            .aside()
    }
}
