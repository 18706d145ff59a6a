//! `cargo xtask surface`: lists what the crate `kbo` offers, so that each change of it shows in a diff.
//!
//! It reads rustdoc's pages, because they have the items of the lower crates that `kbo` re-exports, and rustdoc's JSON needs nightly Rust.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};

use crate::{lab, say, test};

const LIST: &str = "kbo/public-items.txt";

/// The anchors of members. Those of trait implementations follow these headings, and are no members.
const MEMBERS: [&str; 5] = ["method", "tymethod", "structfield", "variant", "associatedconstant"];
const ENDS: [&str; 4] = [
    "deref-methods",
    "trait-implementations",
    "synthetic-implementations",
    "implementors",
];

pub(crate) fn run() -> Result<ExitCode> {
    let list = listed()?;
    fs::write(lab::workspace()?.join(LIST), &list).with_context(|| format!("cannot write {LIST}"))?;
    let items = list.lines().filter(|line| !line.starts_with(' ')).count();
    say(&format!(
        "surface: {LIST} has {items} items and {} members",
        list.lines().count() - items
    ));
    Ok(ExitCode::SUCCESS)
}

/// Builds the documentation, and fails if the list is not up to date.
pub(crate) fn check() -> Result<()> {
    let written = fs::read_to_string(lab::workspace()?.join(LIST)).with_context(|| format!("cannot read {LIST}"))?;
    ensure!(
        listed()? == written,
        "{LIST} is not up to date: run `cargo xtask surface` and commit the result"
    );
    Ok(())
}

fn listed() -> Result<String> {
    test::document()?;
    let folder = test::xtask_program()?
        .ancestors()
        .nth(2)
        .context("the target folder has no path")?
        .join("doc/kbo");
    let read = |page: &str| {
        fs::read_to_string(folder.join(page)).with_context(|| format!("cannot read {page} in {}", folder.display()))
    };
    let index = read("all.html")?;
    let mut items = BTreeSet::new();
    for page in values(&index, "href").filter(|page| !page.starts_with("..")) {
        if let Some(item) = item(page) {
            items.insert(format!("{item}\n{}", members(&read(page)?)));
        }
    }
    ensure!(!items.is_empty(), "rustdoc's list in {} has no item", folder.display());
    Ok(String::from_iter(items))
}

fn values<'a>(page: &'a str, attribute: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let starts = Vec::from_iter(page.split(&format!(" {attribute}=\"")).skip(1));
    starts.into_iter().filter_map(|rest| rest.split('"').next())
}

/// `seed/struct.Seed.html` is the page of `kbo::seed::Seed (struct)`.
fn item(page: &str) -> Option<String> {
    let page = Path::new(page.strip_suffix(".html")?);
    let (kind, name) = page.file_name()?.to_str()?.split_once('.')?;
    let path = Path::new("kbo").join(page.with_file_name(name));
    Some(format!("{} ({kind})", path.to_str()?.replace('/', "::")))
}

fn members(page: &str) -> String {
    let own = values(page, "id").take_while(|id| !ENDS.iter().any(|end| id.starts_with(end)));
    let own = own.filter_map(|id| id.split_once('.'));
    let own = own.filter(|(kind, name)| MEMBERS.contains(kind) && !name.contains(['.', '-']));
    let line = |(kind, name): (&str, &str)| format!("    {name}{}\n", if kind.ends_with("method") { "()" } else { "" });
    String::from_iter(BTreeSet::from_iter(own.map(line)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_has_its_own_members_and_not_those_of_traits() {
        assert_eq!(item("seed/struct.Seed.html").unwrap(), "kbo::seed::Seed (struct)");
        assert_eq!(item("index.html"), None);
        let page = r#"<a id="structfield.port"><a id="method.open"><a id="method.open-1"><a id="variant.At.field.0">
            <h2 id="trait-implementations"><a id="method.clone">"#;
        assert_eq!(members(page), "    open()\n    port\n");
    }
}
