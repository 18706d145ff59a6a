//! `cargo xtask manual`: runs the sessions of the manual on a real Kafka, and compares or rewrites their output.
//!
//! They run on a throwaway machine, so a page can use port 9092, `/etc/kbo` and `sudo` exactly as its reader would. docs/contributing/STYLE.md has the
//! syntax of a session, and `xtask/lab/manual.sh` the set-ups.

mod likeness;
mod namespace;
mod page;
mod pictures;

use std::fs;
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::lab::{self, Debian, Image, Machine, Single};
use crate::{s3, say, test, tool};
use page::Page;

/// The pages that `cargo xtask test` runs. In this order they need the fewest starts of Kafka. The long tier runs all.
pub(crate) const EVERYDAY: [&str; 7] = [
    "README.md",
    "docs/tutorial.md",
    "docs/backups.md",
    "docs/instant.md",
    "docs/verify.md",
    "docs/retention.md",
    "docs/monitoring.md",
];

/// Version to install if mdBook is missing.
const MDBOOK: &str = "0.5.2";

/// Makes the user `me`, who may use Docker and sudo, and log in as root at three further addresses of the machine.
const SEAT: &str = r#"
useradd -m -s /bin/bash -u 1700 -G docker me
echo 'me ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/me
docker tag "$0" apache/kafka
docker tag "$0" apache/kafka:4.4.0
ssh-keygen -A; systemctl start ssh
runuser -u me -- ssh-keygen -q -t ed25519 -N '' -C me -f ~me/.ssh/id_ed25519
install -D -m 600 ~me/.ssh/id_ed25519.pub ~root/.ssh/authorized_keys
for n in 1 2 3; do
  ip address add 10.0.0.2$n/32 dev lo
  echo "10.0.0.2$n $(cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub)" >>~me/.ssh/known_hosts
done
chown me ~me/.ssh/known_hosts"#;

/// `cargo xtask manual`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Run only the pages whose paths contain one of these
    pages: Vec<String>,
    /// Put the real output into the pages, and draw their pictures
    #[arg(long)]
    write: bool,
    /// Leave the machine running, and open the lab's shell to look around
    #[arg(long)]
    keep: bool,
    /// Run no session, but build the site into target/site (installs mdBook)
    #[arg(long, conflicts_with_all = ["pages", "write", "keep"])]
    pub(crate) site: bool,
}

/// Runs the task.
///
/// # Errors
///
/// Fails if a command ends with another exit code than its page says, or without `--write` if it prints something else.
pub fn run(args: &Args) -> Result<ExitCode> {
    if args.site {
        let mut mdbook = Command::new(tool::installed("mdbook", MDBOOK)?);
        let status = mdbook.arg("build").current_dir(lab::workspace()?).status();
        ensure!(
            status.context("cannot run mdbook")?.success(),
            "the site does not build"
        );
        return Ok(ExitCode::SUCCESS);
    }
    let mut names = with_sessions()?;
    names.retain(|name| args.pages.is_empty() || args.pages.iter().any(|part| name.contains(part)));
    ensure!(!names.is_empty(), "no such page has a session");
    let program = test::kbo_program()?;
    lab::with_engine(|| {
        let image = Image::APACHE.provide(&Single::version())?;
        let machine = Machine::with_engines(&format!("kbo-manual-{}", std::process::id()), Debian::STABLE)?;
        machine.copy_in(&program, "/usr/local/bin/kbo")?;
        machine.sh("systemctl start docker")?;
        machine.feed_image(&image, &["docker", "load", "--quiet"].map(str::to_owned))?;
        let played = play(&machine, &image, &names, args.write);
        if args.keep {
            say(&format!(
                "manual: docker exec -it -u me -w /home/me {} bash",
                machine.name
            ));
            std::mem::forget(machine);
            let _ = lab::open_shell()?;
        }
        played.map(|()| ExitCode::SUCCESS)
    })
}

/// The README, and the pages of the site that have a session.
fn with_sessions() -> Result<Vec<String>> {
    let contents = read("docs/SUMMARY.md")?;
    let pages = contents.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    let mut names = vec![];
    for name in std::iter::once("README.md".to_owned()).chain(pages.map(|(path, _)| format!("docs/{path}"))) {
        if Page::parse(&read(&name)?).has_session() {
            names.push(name);
        }
    }
    Ok(names)
}

/// The block that a page writes to a file.
pub(crate) fn file(page: &str, path: &str) -> Result<String> {
    let found = Page::parse(&read(page)?).file(path).map(str::to_owned);
    found.with_context(|| format!("{page} has no {path}"))
}

fn read(name: &str) -> Result<String> {
    fs::read_to_string(lab::workspace()?.join(name)).with_context(|| format!("cannot read {name}"))
}

/// Runs pages on a machine whose Docker has `image`, and which has kbo. A page that fails does not keep the others from running.
pub(crate) fn play(machine: &Machine, image: &str, names: &[impl AsRef<str>], write: bool) -> Result<()> {
    machine.run(&["bash", "-ec", SEAT, image].map(str::to_owned))?;
    machine.write("/usr/share/lab/manual.sh", &read("xtask/lab/manual.sh")?)?;
    machine.write(
        "/usr/share/lab/compose.yaml",
        &file("docs/tutorial.md", "compose.yaml")?,
    )?;
    let (mut failed, mut first, mut lack) = (vec![], None, None);
    for name in names.iter().map(AsRef::as_ref) {
        let begun = Instant::now();
        match play_page(machine, name, write) {
            Ok(how) => say(&format!("manual: {name} ... {how} ({} s)", begun.elapsed().as_secs())),
            Err(error) if error.is::<lab::Lack>() => {
                say(&format!("manual: {name} ... NOT RUN: {error:#}"));
                lack = Some(error);
            }
            Err(error) => {
                say(&format!("manual: {name} ... FAILED: {error:#}"));
                failed.push(name);
                // A summary of failures has one line for each, and may be all that is left of a run.
                first.get_or_insert_with(|| format!("{error:#}").replace('\n', " | "));
            }
        }
    }
    ensure!(
        failed.is_empty(),
        "these pages do not show what happens: {}; in the first, {}",
        failed.join(", "),
        first.unwrap_or_default()
    );
    lack.map_or(Ok(()), Err)
}

fn play_page(machine: &Machine, name: &str, write: bool) -> Result<&'static str> {
    let text = read(name)?;
    let page = Page::parse(&text);
    ensure!(page.has_session(), "it has no session");
    let script = page.script();
    let said = if namespace::is_needed(&script) {
        namespace::run(&script)?
    } else {
        run_on(machine, &script)?
    };
    let real = page.with_output(&said)?;
    match page.difference(&real) {
        None if !write => return Ok("ok"),
        None => {}
        Some(difference) if write => say(&difference),
        Some(difference) => bail!("{difference}\nIf that is right, run `cargo xtask manual --write {name}`."),
    }
    fs::write(lab::workspace()?.join(name), real.text()).with_context(|| format!("cannot write {name}"))?;
    pictures::draw(name, &real, machine).map(|()| "rewritten")
}

fn run_on(machine: &Machine, script: &str) -> Result<String> {
    if script
        .lines()
        .any(|line| line.contains("given ") && line.contains(" bucket"))
    {
        machine.copy_in(&s3::built(s3::Server::Versitygw)?, "/usr/local/bin/versitygw")?;
    }
    machine.write("/usr/share/lab/page.sh", script)?;
    // A file, because a pipe would stay open with what a page leaves running.
    machine.sh("runuser -l me -c 'timeout 1200 bash /usr/share/lab/page.sh' \
         </dev/null >/tmp/said 2>&1 || true; cat /tmp/said")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_task_page_has_a_session() {
        let (contents, names) = (read("docs/SUMMARY.md").unwrap(), with_sessions().unwrap());
        let tasks = contents.split("\n# ").filter(|part| part.starts_with("Tasks"));
        let pages = tasks.flat_map(|part| part.split("](").skip(1).filter_map(|rest| rest.split_once(')')));
        let without: Vec<&str> = pages
            .map(|(path, _)| path)
            .filter(|path| !names.contains(&format!("docs/{path}")))
            .collect();
        // It runs no kbo, and the tests of the two stores run its commands.
        assert_eq!(without, ["restore-by-hand.md"]);
    }
}
