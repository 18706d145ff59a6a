//! `kbo import-config`: converts the older tool's configuration into a kbo.toml.

use kbo::cli::import::{Overrides, import_files};
use kbo::cli::text::counted;

use super::{Ended, Outcome};
use crate::answer::Answer;
use crate::args::{Global, ImportConfigArgs};
use crate::output;

pub(super) fn run(args: &ImportConfigArgs, global: &Global) -> Ended {
    let mut overrides = Overrides::default();
    (overrides.name, overrides.cold) = (args.name.clone(), args.cold.clone());
    let imported = import_files(&args.files, &overrides)?;
    if let Some(out) = args.out.as_ref().filter(|_| !args.dry_run) {
        kbo::cli::files::output::to(out, &imported.toml, args.force)?;
    }
    let counts = format!(
        "{} carried over, {} not, {} assumed",
        counted(imported.carried.len(), "key"),
        imported.left.len(),
        counted(imported.assumed.len(), "value")
    );
    let is_written = args.out.is_some() && !args.dry_run;
    let verdict = match &args.out {
        Some(out) if is_written => format!("{} written: {counts}; next: kbo ssh-setup, kbo check", out.display()),
        _ if args.dry_run => format!("dry run, nothing written: {counts}"),
        _ => counts,
    };
    if !global.json && !is_written && !args.dry_run {
        output::line(imported.toml.trim_end());
    }
    if !global.quiet {
        let place = |file: &str, line: usize, place: &str, key: &str| format!("{file}:{line} {place} {key}");
        for key in &imported.carried {
            let from = place(&key.file, key.line, &key.place, &key.key);
            output::error_line(&format!("carried over: {from} -> {}", key.to));
        }
        for key in &imported.left {
            let from = place(&key.file, key.line, &key.place, &key.key);
            output::error_line(&format!("not carried over: {from}: {}", key.why));
        }
        for assumed in &imported.assumed {
            output::error_line(&format!(
                "assumed: {} = {}: {}",
                assumed.key, assumed.value, assumed.why
            ));
        }
    }
    let mut answer = Answer::new(Outcome::Done, &imported).with("written", &is_written);
    if let Some(out) = &args.out {
        answer = answer.with("file", &out.display().to_string());
    }
    Ok(answer.verdict(verdict).aside())
}
