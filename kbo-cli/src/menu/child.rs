//! Runs the commands of the menu: kbo itself, on the same terminal. The menu has no code of its own for what they do.

use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use kbo::Passphrases;
use rustix::process::{Pid, Signal, kill_process};

use super::screen::{Gone, Key, Screen};
use super::words;
use crate::{output, passphrases};

/// Runs `kbo` with these arguments and waits for its end. Ctrl-C goes to the command, which undoes its work; the menu
/// continues.
///
/// Passphrases known to the menu are passed on, so that the command does not ask again.
pub(super) fn run(
    screen: &mut Screen,
    inherited: &[String],
    words: &[String],
    known: &Passphrases,
) -> Result<ExitStatus, Gone> {
    screen.leave();
    announce(inherited, words);
    let handed_over = passphrases::hand_over(known)?;
    let mut command = Command::new(kbo::cli::system::own_path()?);
    if let Some(passphrases) = &handed_over {
        command.arg("--passphrases").arg(passphrases.path());
    }
    let mut child = command.args(inherited).args(words).spawn()?;
    let signal = |child: &Child, signal| {
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        pid.map(|pid| kill_process(pid, signal));
    };
    if screen.take_interruption() {
        // It arrived while the command was being started, which may have missed it.
        signal(&child, Signal::INT);
    }
    let mut told = false;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if screen.is_terminated() && !told {
            told = true;
            signal(&child, Signal::TERM);
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    screen.leave();
    screen.take_interruption();
    screen.is_asked_to_go()?;
    Ok(status)
}

/// Prints the command line.
pub(super) fn announce(inherited: &[String], words: &[String]) {
    let line: Vec<String> = inherited.iter().chain(words).cloned().collect();
    output::line(&format!("$ {}", words::shown(&line)));
}

/// Describes how a command ended.
pub(super) fn outcome(status: ExitStatus) -> String {
    let told = match status.code() {
        Some(0) => "done",
        Some(1) => "failed; see the lines above",
        Some(2) => "invalid usage or configuration; nothing was touched",
        Some(3) => "refused; nothing was touched",
        Some(4) => "FAILED, AND THE CLUSTER NEEDS MANUAL INTERVENTION: see Cluster, Status, then Cluster, Recover",
        Some(5) => "a backup is damaged",
        Some(6) => "another run holds the lock; nothing was touched",
        Some(7) => "done, but something needs attention; see the lines above",
        Some(130) => "interrupted",
        Some(code) => return format!("ended with exit code {code}"),
        None => return format!("ended by {status}"),
    };
    format!("{told} (exit code {})", status.code().unwrap_or_default())
}

/// Waits for Enter, so that the output can be read.
pub(super) fn wait_for_enter(screen: &Screen, text: &str) -> Result<(), Gone> {
    let waited = screen.outside(&format!("\r\n-- {text}. Enter returns to the menu "), |screen| {
        while !matches!(screen.next_key()?, Key::Enter | Key::Back | Key::Char('q')) {}
        Ok(())
    });
    output::line("");
    waited
}

/// Asks for confirmation; anything but yes counts as no.
pub(super) fn agrees(screen: &Screen, question: &str) -> Result<bool, Gone> {
    let answer = screen.outside(&format!("\r\n{question} [y/N] "), |screen| {
        let mut typed = String::new();
        loop {
            match screen.next_key()? {
                Key::Enter => return Ok(matches!(typed.as_str(), "y" | "Y" | "yes")),
                Key::Back => return Ok(false),
                Key::Char(c) => {
                    typed.push(c);
                    output::part(&c.to_string());
                }
                Key::Backspace if typed.pop().is_some() => output::part("\u{8} \u{8}"),
                _ => {}
            }
        }
    });
    output::line("");
    answer
}
