//! Rules for the imports inside a crate: folders form no circle, and the command line uses the library alone.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::crates::reaches;

/// The modules of kbo-cli that know arguments or commands. What shows, asks and writes must not use them.
const ABOVE: [&str; 6] = ["answer", "apart", "args", "commands", "menu", "open"];

/// The crates below the library.
const LOWER: [&str; 9] = [
    "kbo_disk",
    "kbo_kafka",
    "kbo_node",
    "kbo_sandbox",
    "kbo_core",
    "kbo_archive",
    "kbo_certs",
    "kbo_repository",
    "kbo_transport",
];

/// The processes that the library starts. They serve the lower crates directly.
const HIDDEN_PROCESSES: &str = "kbo-cli/src/commands/agent.rs";

/// The crates whose folders are layers.
const LAYERED: [&str; 5] = ["kbo-archive", "kbo-kafka", "kbo-node", "kbo-sandbox", "kbo-transport"];

/// A source file, without its comments and tests.
struct Source<'a> {
    path: &'a str,
    package: &'a str,
    /// The module at the root of the crate to which it belongs.
    module: &'a str,
    code: String,
}

pub(super) fn check(root: &Path, tracked: &[String]) -> Result<Vec<String>> {
    let mut sources = vec![];
    for path in tracked.iter().filter(|path| path.ends_with(".rs")) {
        let text = fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"))?;
        sources.extend(Source::new(path, &text));
    }
    let cli = sources.iter().filter(|source| source.package == "kbo-cli");
    let circles = LAYERED.iter().flat_map(|package| circles(package, &sources));
    Ok(cli.flat_map(command_line).chain(circles).collect())
}

fn command_line(source: &Source) -> Vec<String> {
    let path = source.path;
    let lower = LOWER
        .iter()
        .filter(|name| path != HIDDEN_PROCESSES && words(&source.code).any(|word| word == **name));
    let lower =
        lower.map(|name| format!("{path}: the command line must not use {name}; give the crate kbo what it needs"));
    let is_ground = source.module != "main" && !ABOVE.contains(&source.module);
    let upwards = source
        .imports()
        .into_iter()
        .filter(|used| is_ground && ABOVE.contains(used));
    let upwards = upwards.map(|used| format!("{path}: what all of kbo-cli is built on must not know crate::{used}"));
    lower.chain(upwards).collect()
}

fn circles(package: &str, sources: &[Source]) -> Vec<String> {
    let sources = sources
        .iter()
        .filter(|source| source.package == package && source.module != "lib");
    let modules: BTreeSet<&str> = sources.clone().map(|source| source.module).collect();
    let imports: Vec<_> = sources
        .flat_map(|source| source.imports().into_iter().map(move |used| (source, used)))
        .collect();
    let arrows = imports.iter().map(|(source, used)| (source.module, *used)).collect();
    let findings = imports.into_iter().filter_map(|(Source { path, module, .. }, used)| {
        if modules.contains(used) {
            reaches(&arrows, used, module).then(|| format!("{path}: crate::{used} leads back to crate::{module}"))
        } else {
            // A re-export would hide a circle. This one depends on no folder.
            (used != "random").then(|| format!("{path}: crate::{used} is a re-export; import it from its folder"))
        }
    });
    findings.collect()
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

impl<'a> Source<'a> {
    fn new(path: &'a str, text: &str) -> Option<Self> {
        let (package, inside) = path.split_once("/src/").filter(|_| !path.contains("/tests"))?;
        let product = text.split("mod tests {").next()?;
        let code = product
            .split_inclusive('\n')
            .filter(|line| !line.trim_start().starts_with("//"));
        let to_root = "super::".repeat(inside.trim_end_matches("/mod.rs").split('/').count());
        Some(Self {
            path,
            package,
            module: inside.split(['/', '.']).next()?,
            code: code.collect::<String>().replace(&to_root, "crate::"),
        })
    }

    /// The other items at the root of the crate that it names.
    fn imports(&self) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        for path in self.code.split("crate::").skip(1) {
            let mut depth = 0;
            for (at, letter) in path.char_indices() {
                depth += i32::from(letter == '{') - i32::from(letter == '}');
                let rest = path[at..].trim_start_matches(['{', ',', ' ', '\n']);
                if (at == 0 || (depth == 1 && letter == ',')) && rest.starts_with(char::is_alphabetic) {
                    found.extend(words(rest).next());
                }
                if depth == 0 {
                    break;
                }
            }
        }
        found.remove(self.module);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_found_alone_and_in_groups_but_not_in_comments() {
        let text = "use crate::args::Global;\nuse crate::{canvas::{A, B}, output,\n};\nfn f(x: &super::menu::Screen) {}\n// crate::x";
        let source = Source::new("kbo-cli/src/paint.rs", text).unwrap();
        assert_eq!(Vec::from_iter(source.imports()), ["args", "canvas", "menu", "output"]);
        assert_eq!(command_line(&source).len(), 2);
    }

    #[test]
    fn only_the_hidden_processes_may_use_a_lower_crate() {
        let findings = |path, text| command_line(&Source::new(path, text).unwrap()).len();
        assert_eq!(findings("kbo-cli/src/main.rs", "use kbo_archive::store;"), 1);
        assert_eq!(findings("kbo-cli/src/main.rs", "use kbo::{kbo_core as core};"), 1);
        assert_eq!(findings(HIDDEN_PROCESSES, "use kbo_archive::store;"), 0);
    }

    #[test]
    fn a_circle_is_found_and_so_is_a_path_that_would_hide_one() {
        let findings = |last| {
            let files = [
                ("x/src/a/one.rs", "crate::b"),
                ("x/src/b/mod.rs", "super::c"),
                ("x/src/c.rs", last),
            ];
            circles("x", &files.map(|(path, text)| Source::new(path, text).unwrap())).len()
        };
        assert_eq!(
            [findings(""), findings("crate::a::one"), findings("crate::one")],
            [0, 3, 1]
        );
    }
}
