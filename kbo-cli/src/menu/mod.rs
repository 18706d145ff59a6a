//! `kbo menu`: the commands of kbo in groups, with the state of the cluster on top.
//!
//! The entries are data (`entries`). Each asks for the arguments of its command (`asking`), shows the plan and asks
//! for confirmation, and runs kbo itself (`child`). Only `screen` controls the terminal.

mod asking;
mod child;
mod entries;
mod field;
mod glance;
mod groups;
mod header;
mod list;
mod look;
mod page;
mod rows;
mod screen;
mod words;

use std::io::IsTerminal;
use std::path::PathBuf;

use entries::{Consent, Entry};
use groups::Group;
use header::{Configuration, Overview};
use kbo::types::Config;
use kbo::{Error, Outcome, Passphrases, Secret};
use list::{Chosen, List, Place, choose};
use look::Look;
use screen::{Gone, Screen};
use tokio::runtime::Handle;

use crate::answer::Answer;
use crate::args::Global;
use crate::output;

/// Whether a menu can be drawn on this terminal.
pub(crate) fn is_possible() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && !is_dumb()
}

/// Whether the terminal declares that it has no cursor control.
fn is_dumb() -> bool {
    std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}

/// Runs the menu. Returns the exit code of the process.
pub(crate) fn run(runtime: &Handle, global: &Global) -> u8 {
    if let Some(why) = refusal(global) {
        let error = Error::new(Outcome::Usage, why).hint("`kbo help` lists all commands; they work without the menu");
        return Answer::from(error).print(global.json);
    }
    let left = Menu::open(runtime, global).and_then(|mut menu| menu.main());
    match left {
        Ok(()) => Outcome::Done.exit_code(),
        Err(Gone::Interrupted) => Outcome::Interrupted.exit_code(),
        Err(Gone::Broken(error)) => {
            output::error_line(&format!("kbo: the terminal cannot be used: {error}"));
            Outcome::Failed.exit_code()
        }
    }
}

fn refusal(global: &Global) -> Option<&'static str> {
    if global.json {
        Some("the menu is interactive and has no --json")
    } else if is_possible() {
        None
    } else if is_dumb() {
        Some("the menu needs a terminal with cursor control, and TERM is dumb")
    } else {
        Some("the menu needs a terminal for standard input and output")
    }
}

struct Menu<'a> {
    runtime: &'a Handle,
    screen: Screen,
    /// Global options passed on to its commands.
    inherited: Vec<String>,
    choice: kbo::discovery::Choice,
    config: Option<Config>,
    passphrases: Passphrases,
    look: Look,
}

impl<'a> Menu<'a> {
    fn open(runtime: &'a Handle, global: &Global) -> Result<Self, Gone> {
        let environment = std::env::var_os("KBO_CONFIG").map(PathBuf::from);
        let mut menu = Self {
            runtime,
            screen: Screen::open()?,
            inherited: words::inherited(global, environment.as_deref()),
            choice: global.choice(),
            config: None,
            passphrases: Passphrases::default(),
            look: Look::new(Configuration::None, None),
        };
        menu.refresh()?;
        Ok(menu)
    }

    /// Reloads the configuration and queries the cluster again. Each key's passphrase is asked for once.
    fn refresh(&mut self) -> Result<(), Gone> {
        // A mistyped passphrase can be entered again.
        if self.look.has_wrong_passphrase() {
            self.passphrases.forget();
        }
        let (configuration, config) = self.runtime.block_on(look::configuration(&self.choice));
        self.look = Look::new(configuration, config.as_ref());
        if let Some(config) = &config {
            for key in self.passphrases.lacking(config) {
                let label = format!("Passphrase of {} (Esc: do not query the nodes)", key.display());
                let look = &self.look;
                let typed = field::ask(&mut self.screen, &label, "", true, || look.seen())?;
                self.passphrases.note(key, typed.map(Secret::new));
            }
            self.look.begin(self.runtime, config, &self.passphrases);
        }
        self.config = config;
        Ok(())
    }

    fn seen(&self) -> Overview {
        self.look.seen()
    }

    /// The main page with the groups.
    fn main(&mut self) -> Result<(), Gone> {
        let mut place = Place::at(match self.config {
            Some(_) => 0,
            None => Group::ALL
                .iter()
                .position(|group| !group.needs_configuration())
                .unwrap_or(0),
        });
        let mut note = None;
        loop {
            let mut rows: Vec<Vec<String>> = Group::ALL.iter().map(|group| self.group_row(*group)).collect();
            rows.push(vec![
                "Refresh".to_owned(),
                "query the nodes and the store again".to_owned(),
            ]);
            rows.push(vec!["Quit".to_owned(), String::new()]);
            let list = List {
                title: self.title(),
                rows: rows::aligned(&rows, &[]),
                back: "quit",
                note: note.take(),
                ..List::default()
            };
            let look = &self.look;
            match choose(&mut self.screen, &list, &mut place, || look.seen())? {
                Chosen::Back => return Ok(()),
                Chosen::Refresh => self.refresh()?,
                Chosen::Row(row) => match Group::ALL.get(row) {
                    Some(group) => note = self.group(*group)?,
                    None if row == Group::ALL.len() => self.refresh()?,
                    None => return Ok(()),
                },
            }
        }
    }

    fn title(&self) -> String {
        let version = env!("CARGO_PKG_VERSION");
        match self.seen().configuration {
            Configuration::Loaded { file, .. } => format!("kbo {version}, {}", file.display()),
            _ => format!("kbo {version}"),
        }
    }

    fn group_row(&self, group: Group) -> Vec<String> {
        let about = match (group.entries().is_empty(), &self.config) {
            (true, _) => "not in this version yet",
            (false, None) if group.needs_configuration() => "needs a configuration: see Set-up",
            (false, _) => group.about(),
        };
        vec![group.title().to_owned(), about.to_owned()]
    }

    /// The page of a group. Returns a message for the main page.
    fn group(&mut self, group: Group) -> Result<Option<String>, Gone> {
        let entries = group.entries();
        if entries.is_empty() {
            return Ok(Some(format!("{}: not in this version yet", group.title())));
        }
        if self.config.is_none() && group.needs_configuration() {
            return Ok(Some(format!("{} needs a configuration: see Set-up", group.title())));
        }
        if let [only] = entries[..] {
            return self.entry(only);
        }
        let about: Vec<Vec<String>> = entries
            .iter()
            .map(|entry| vec![entry.title.to_owned(), entry.about.to_owned()])
            .collect();
        let mut list = List {
            title: group.title().to_owned(),
            rows: rows::aligned(&about, &[]),
            back: "back",
            ..List::default()
        };
        let mut place = Place::default();
        loop {
            let look = &self.look;
            match choose(&mut self.screen, &list, &mut place, || look.seen())? {
                Chosen::Back => return Ok(None),
                Chosen::Refresh => self.refresh()?,
                Chosen::Row(row) => list.note = self.entry(entries[row])?,
            }
        }
    }

    /// Asks an entry's questions and runs it. Returns a message for the page.
    fn entry(&mut self, entry: &Entry) -> Result<Option<String>, Gone> {
        match asking::answers(self, entry)? {
            asking::Asked::Answers(answers) => {
                let note = self.conduct(entry, &words::of(entry, &answers));
                note.and_then(|note| self.refresh().map(|()| note))
            }
            asking::Asked::Back => Ok(None),
            asking::Asked::Impossible(why) => Ok(Some(why)),
        }
    }

    /// Shows the plan, asks for confirmation, runs the command, and waits until its output was read.
    fn conduct(&mut self, entry: &Entry, words: &[String]) -> Result<Option<String>, Gone> {
        let consent = match entry.consent {
            Consent::Plan | Consent::PlanOrItself if !groups::has_plan(entry) => Consent::Question,
            consent => consent,
        };
        // Queries to the nodes could get in the way of the command.
        self.look.end();
        self.screen.hand_over();
        match self.agreed(consent, words)? {
            Confirmation::Yes => {}
            Confirmation::No => return Ok(Some("not confirmed; nothing was touched".to_owned())),
            Confirmation::Impossible => return Ok(None),
        }
        let status = child::run(&mut self.screen, &self.inherited, words, &self.passphrases)?;
        child::wait_for_enter(&self.screen, &child::outcome(status))?;
        Ok(None)
    }

    /// Asks for the confirmation that an entry requires.
    fn agreed(&mut self, consent: Consent, words: &[String]) -> Result<Confirmation, Gone> {
        let question = match consent {
            Consent::Free | Consent::AsksItself => return Ok(Confirmation::Yes),
            Consent::Question => {
                child::announce(&self.inherited, words);
                "Run this?"
            }
            Consent::Plan | Consent::PlanOrItself => {
                let plan = [words, &["--dry-run".to_owned()]].concat();
                let status = child::run(&mut self.screen, &self.inherited, &plan, &self.passphrases)?;
                match status.code() {
                    Some(0) => "Do this?",
                    Some(3) if consent == Consent::PlanOrItself => {
                        "Continue anyway? If data would be deleted, the command asks for the cluster's name."
                    }
                    _ => {
                        child::wait_for_enter(&self.screen, &child::outcome(status))?;
                        return Ok(Confirmation::Impossible);
                    }
                }
            }
        };
        Ok(match child::agrees(&self.screen, question)? {
            true => Confirmation::Yes,
            false => Confirmation::No,
        })
    }
}

/// The result of asking for confirmation.
enum Confirmation {
    Yes,
    No,
    /// There is no plan to confirm, and the operator has read why.
    Impossible,
}
