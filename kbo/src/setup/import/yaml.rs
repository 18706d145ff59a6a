//! A subset of YAML that is sufficient for inventories: texts, lists and tables. Each key has its line number.

use std::collections::BTreeMap;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{Marker, TScalarStyle};

use super::ini::Unreadable;

/// Maximum nesting depth.
const DEEPEST: usize = 64;
/// References can multiply the content. This limits the total: number of values, and their size in units of some
/// hundred bytes.
const MOST: usize = 100_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    /// A text. Numbers and booleans are kept as written.
    Text(String),
    /// Nothing.
    Empty,
    /// A value encrypted by ansible-vault.
    Vault,
    /// Values in order.
    List(Vec<Value>),
    /// Keys in order, each with its line number.
    Table(Vec<(String, usize, Value)>),
}

impl Value {
    /// The text; `None` for any other kind of value.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The texts of a list, or the parts into which `split` cuts a single text.
    pub(crate) fn texts<'a, I: Iterator<Item = &'a str>>(&'a self, split: impl Fn(&'a str) -> I) -> Vec<String> {
        match self {
            Value::List(list) => list.iter().filter_map(Value::text).map(str::to_owned).collect(),
            one => one.text().into_iter().flat_map(split).map(str::to_owned).collect(),
        }
    }

    /// The value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        match self {
            Value::Table(table) => table.iter().find(|(name, ..)| name == key).map(|(.., value)| value),
            _ => None,
        }
    }
}

enum Open {
    List(Vec<Value>, usize),
    Table(Vec<(String, usize, Value)>, Option<(String, usize)>, usize),
}

/// Parses a file, which must contain a single document.
pub(crate) fn parse(text: &str) -> Result<Value, Unreadable> {
    let mut parser = Parser::new_from_str(text);
    let mut tree = TreeBuilder::default();
    loop {
        let (event, mark) = parser.next_token().map_err(|error| Unreadable {
            line: error.marker().line(),
            why: format!("not YAML: {}", error.info()),
        })?;
        if matches!(event, Event::StreamEnd) {
            return Ok(tree.document.unwrap_or(Value::Empty));
        }
        let line = mark.line();
        tree.event(event, mark).map_err(|why| Unreadable { line, why })?;
    }
}

#[derive(Default)]
struct TreeBuilder {
    stack: Vec<Open>,
    known: BTreeMap<usize, Value>,
    document: Option<Value>,
    taken: usize,
}

impl TreeBuilder {
    fn event(&mut self, event: Event, mark: Marker) -> Result<(), String> {
        if self.stack.len() >= DEEPEST {
            return Err("nested too deeply for an inventory".to_owned());
        }
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == TScalarStyle::Plain;
                let value = match tag {
                    Some(tag) if tag.suffix.contains("vault") => Value::Vault,
                    _ if is_plain && matches!(text.as_str(), "" | "~" | "null") => Value::Empty,
                    _ => Value::Text(text),
                };
                self.take(value, anchor, mark.line())
            }
            Event::Alias(anchor) => {
                let known = self.known.get(&anchor).cloned();
                self.take(known.ok_or("refers to nothing")?, 0, mark.line())
            }
            Event::SequenceStart(anchor, _) => {
                self.stack.push(Open::List(vec![], anchor));
                Ok(())
            }
            Event::MappingStart(anchor, _) => {
                self.stack.push(Open::Table(vec![], None, anchor));
                Ok(())
            }
            Event::SequenceEnd | Event::MappingEnd => match self.stack.pop() {
                Some(Open::List(list, anchor)) => self.take(Value::List(list), anchor, mark.line()),
                Some(Open::Table(table, _, anchor)) => self.take(Value::Table(merged(table)?), anchor, mark.line()),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn take(&mut self, value: Value, anchor: usize, line: usize) -> Result<(), String> {
        self.taken += weight(&value);
        if self.taken > MOST {
            return Err("too much for an inventory".to_owned());
        }
        if anchor > 0 {
            self.known.insert(anchor, value.clone());
        }
        match self.stack.last_mut() {
            None if self.document.is_some() => return Err("an inventory must have a single document".to_owned()),
            None => self.document = Some(value),
            Some(Open::List(list, _)) => list.push(value),
            Some(Open::Table(table, key, _)) => match (key.take(), value) {
                (Some((name, at)), value) => table.push((name, at, value)),
                (None, Value::Text(name)) => {
                    if let Some((_, first, _)) = table.iter().find(|(known, ..)| *known == name) {
                        return Err(format!("`{name}` is defined twice, first on line {first}"));
                    }
                    *key = Some((name, line));
                }
                (None, _) => return Err("a key is not a text".to_owned()),
            },
        }
        Ok(())
    }
}

/// Applies `<<: *other` or a list of such references. The table's own keys take precedence, then those of the first
/// reference.
fn merged(mut table: Vec<(String, usize, Value)>) -> Result<Vec<(String, usize, Value)>, String> {
    let Some(at) = table.iter().position(|(name, ..)| name == "<<") else {
        return Ok(table);
    };
    let others = match table.remove(at).2 {
        Value::List(list) => list,
        one => vec![one],
    };
    for other in others {
        let Value::Table(other) = other else {
            return Err("`<<` takes a table or a list of tables".to_owned());
        };
        for entry in other {
            if !table.iter().any(|(name, ..)| *name == entry.0) {
                table.push(entry);
            }
        }
    }
    Ok(table)
}

fn weight(value: &Value) -> usize {
    match value {
        Value::List(list) => 1 + list.iter().map(weight).sum::<usize>(),
        Value::Table(table) => {
            1 + table
                .iter()
                .map(|(key, _, value)| key.len() / 100 + weight(value))
                .sum::<usize>()
        }
        Value::Text(text) => 1 + text.len() / 100,
        Value::Empty | Value::Vault => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_their_lines_and_values_their_text() {
        let value = parse("---\n# c\na:\n  b: 007\n  'c': ~\nl: [x, 1]\n").unwrap();
        let Value::Table(table) = &value else {
            panic!("{value:?}")
        };
        assert_eq!((table[0].1, table[1].1), (3, 6));
        assert_eq!(value.get("a").unwrap().get("b").unwrap().text(), Some("007"));
        assert_eq!(value.get("a").unwrap().get("c"), Some(&Value::Empty));
        assert_eq!(parse("").unwrap(), Value::Empty);
    }

    #[test]
    fn merge_keys_are_applied_and_own_keys_win() {
        let text = "d: &d {a: 1, b: 1}\ne: &e {b: 2, c: 2}\none:\n  <<: *d\n  b: own\nmany: {<<: [*d, *e]}\n";
        let value = parse(text).unwrap();
        let of = |table: &str, key: &str| value.get(table).unwrap().get(key).map(|value| value.text().unwrap());
        assert_eq!(
            (of("one", "a"), of("one", "b"), of("one", "<<")),
            (Some("1"), Some("own"), None)
        );
        assert_eq!((of("many", "b"), of("many", "c")), (Some("1"), Some("2")));
        assert!(parse("a: {<<: text}\n").unwrap_err().why.contains("`<<`"));
    }

    #[test]
    fn what_is_no_yaml_has_a_line() {
        assert_eq!(parse("a: 1\nb: [\n").unwrap_err().line, 3);
        let twice = parse("a: 1\na: 2\n").unwrap_err();
        assert!(twice.why.contains("defined twice"), "{twice:?}");
    }

    #[test]
    fn secrets_of_a_vault_are_no_text_and_bombs_do_not_go_off() {
        assert_eq!(
            parse("p: !vault |\n  $ANSIBLE\n").unwrap().get("p"),
            Some(&Value::Vault)
        );
        let mut bomb = "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
        for n in 1..9 {
            let before = format!("*a{}", n - 1);
            bomb.push_str(&format!("a{n}: &a{n} [{}]\n", [before.as_str(); 10].join(",")));
        }
        assert!(parse(&bomb).is_err());
        // A long text, referenced twenty thousand times.
        let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(1 << 20), "*a,".repeat(20_000));
        assert_eq!(parse(&long).unwrap_err().why, "too much for an inventory");
        assert!(parse(&"[".repeat(100_000)).is_err());
    }
}
