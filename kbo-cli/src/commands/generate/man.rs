//! Generates a manual page for each visible command.

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use kbo::Outcome;

use super::{Error, File};

pub(super) fn pages(tree: &Command) -> Result<Vec<File>, Error> {
    let mut pages = vec![];
    collect(tree, tree, &mut pages)?;
    Ok(pages)
}

fn collect(command: &Command, root: &Command, pages: &mut Vec<File>) -> Result<(), Error> {
    pages.push(page(command, root)?);
    for inner in visible(command) {
        collect(inner, root, pages)?;
    }
    Ok(())
}

/// The visible subcommands of a command.
pub(super) fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|inner| !inner.is_hide_set())
}

fn page(command: &Command, root: &Command) -> Result<File, Error> {
    let version = root.get_version().unwrap_or_default();
    let man = Man::new(command.clone())
        .source(format!("kbo {version}"))
        .manual("kbo manual");
    let name = man.get_filename();
    let mut bytes = vec![];
    let is_root = std::ptr::eq(command, root);
    man.render(&mut bytes)
        .and_then(|()| {
            if is_root {
                Ok(())
            } else {
                ending(command, root).to_writer(&mut bytes)
            }
        })
        .map_err(|error| Error::new(Outcome::Failed, format!("cannot create {name}: {error}")))?;
    Ok((name, String::from_utf8_lossy(&bytes).into_owned()))
}

/// The end of a subcommand's page: examples, exit status, and a reference to the main page.
fn ending(command: &Command, root: &Command) -> Roff {
    let mut roff = Roff::default();
    for (title, text) in [
        ("EXAMPLES", command.get_before_help()),
        ("EXIT STATUS", root.get_after_long_help()),
    ] {
        roff.control("SH", [title]).control("nf", []);
        for line in text.map(ToString::to_string).unwrap_or_default().lines().skip(1) {
            roff.text([roman(line)]);
        }
        roff.control("fi", []);
    }
    roff.control("SH", ["SEE ALSO"]);
    roff.text([roman("kbo(1)")]);
    roff
}

#[cfg(test)]
mod tests {
    use super::super::tree;
    use super::*;

    #[test]
    fn every_command_that_is_shown_has_its_page_and_hidden_ones_have_none() {
        let pages = pages(&tree()).unwrap();
        let text = |name: &str| {
            pages
                .iter()
                .find(|(page, _)| page == name)
                .map(|(_, text)| text.as_str())
        };
        assert!(text("kbo.1").unwrap().contains("kbo\\-backup(1)"));
        let restore = text("kbo-restore.1").unwrap();
        assert!(
            restore.contains("keep\\-previous") && restore.contains("EXIT STATUS"),
            "{restore}"
        );
        assert!(text("kbo-agent.1").is_none() && text("kbo-generate.1").is_none());
    }
}
