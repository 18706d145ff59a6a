//! The program `kbo` that runs as the agent on nodes and as the process for the store's disk.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kbo_archive::store::StoreProgram;
use kbo_core::report::Outcome;
use kbo_transport::process::ChildCarrier;
use tokio::process::Command;

use crate::error::Error;

/// How long a program may take to print its version.
const TO_ANSWER: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Program {
    /// The `kbo` in `PATH`.
    #[default]
    Installed,
    /// The given file.
    At(PathBuf),
    /// The running program.
    This,
}

impl Program {
    /// Resolves the path. A program other than the running one is checked to be kbo of this version.
    pub(crate) async fn found(&self) -> Result<Self, Error> {
        let file = match self {
            Program::This => return Ok(Program::This),
            Program::At(file) => file.clone(),
            Program::Installed => installed(std::env::var_os("PATH"))?,
        };
        let file = file
            .canonicalize()
            .map_err(|error| Error::usage(format!("cannot find the program {}: {error}", file.display())))?;
        // A program that does not know `--version` would run its `main` and start itself again, without end.
        if std::env::current_exe().is_ok_and(|this| this.canonicalize().is_ok_and(|this| this == file)) {
            let text = format!("{} is this program, not kbo", file.display());
            return Err(Error::usage(text).hint("set the path of kbo with `Kbo::program`"));
        }
        is_kbo(&file).await?;
        Ok(Program::At(file))
    }

    /// The path, unless it is the running program.
    pub(crate) fn file(&self) -> Option<&Path> {
        match self {
            Program::At(file) => Some(file),
            Program::Installed | Program::This => None,
        }
    }

    /// Starts it as the agent of a node on this machine.
    pub(crate) fn agent(&self) -> Result<ChildCarrier, Error> {
        match self.file() {
            Some(file) => Ok(ChildCarrier::new(file, [OsString::from("agent")])),
            None => ChildCarrier::own().map_err(|error| Error::usage(error.message)),
        }
    }

    /// Starts it as the process for the store's disk.
    pub(crate) fn of_store(&self) -> Result<StoreProgram, Error> {
        match self.file() {
            Some(file) => Ok(StoreProgram::new(file, [OsString::from("store-agent")])),
            None => StoreProgram::own().map_err(|error| {
                Error::usage(format!(
                    "cannot find the running program to start the store's process: {error}"
                ))
            }),
        }
    }
}

/// The first `kbo` in `PATH`.
fn installed(path: Option<OsString>) -> Result<PathBuf, Error> {
    let path = path.unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|folder| folder.join("kbo"));
    candidates.find(|file| file.is_file()).ok_or_else(|| {
        Error::usage("the program kbo is not in PATH; it is needed for the nodes and the store")
            .hint("install kbo, or set its path with `Kbo::program`")
    })
}

/// Checks that a program is kbo of this crate's version. The protocol between the two has no version negotiation.
async fn is_kbo(file: &Path) -> Result<(), Error> {
    let shown = file.display();
    let failed = |why: String| Error::usage(format!("cannot get the version of {shown}: {why}"));
    let asking = Command::new(file)
        .arg("--version")
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .output();
    let answer = match tokio::time::timeout(TO_ANSWER, asking).await {
        Ok(answer) => answer.map_err(|error| failed(error.to_string()))?,
        Err(_) => return Err(failed(format!("no answer within {} s", TO_ANSWER.as_secs()))),
    };
    let wanted = concat!("kbo ", env!("CARGO_PKG_VERSION"));
    let told = String::from_utf8_lossy(&answer.stdout);
    match told.trim() == wanted {
        true => Ok(()),
        false => {
            let told = kbo_core::text::clip(told.lines().next().unwrap_or_default(), 80).into_owned();
            let text = format!("{shown} is not {wanted}: `--version` printed {told:?}");
            Err(Error::new(Outcome::Usage, text).hint("set the path of a kbo of this version with `Kbo::program`"))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// A program that prints this line whatever its arguments are.
    fn program(folder: &Path, says: &str) -> PathBuf {
        let file = folder.join("kbo");
        fs::write(&file, format!("#!/bin/sh\necho '{says}'\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        file
    }

    #[tokio::test]
    async fn only_kbo_of_this_version_is_taken_for_kbo() {
        let temp = tempfile::tempdir().unwrap();
        let own = concat!("kbo ", env!("CARGO_PKG_VERSION"));
        let file = program(temp.path(), own);
        let found = Program::At(file.clone()).found().await.unwrap();
        assert_eq!(found.file(), Some(file.canonicalize().unwrap().as_path()));
        assert_eq!(installed(Some(temp.path().into())).unwrap(), file);
        for other in ["kbo 0.0.1", "grep (GNU grep) 3.11", ""] {
            let error = Program::At(program(temp.path(), other)).found().await.unwrap_err();
            assert!(error.message.contains("is not kbo"), "{error:?}");
        }
        assert!(Program::At(temp.path().join("none")).found().await.is_err());
        assert!(installed(Some("/nowhere".into())).is_err() && installed(None).is_err());
    }

    #[tokio::test]
    async fn the_embedding_program_is_never_started_to_find_out_what_it_is() {
        let this = std::env::current_exe().unwrap();
        let error = Program::At(this).found().await.unwrap_err();
        assert!(error.message.contains("is this program"), "{error:?}");
        assert_eq!(Program::This.found().await.unwrap(), Program::This);
    }
}
