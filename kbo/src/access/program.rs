//! The program `kbo` that runs as the agent on nodes and as the process for the store's disk.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kbo_archive::store::StoreProgram;
use kbo_disk::system;
use kbo_transport::agent::proto::Hello;
use kbo_transport::agent::read_hello;
use kbo_transport::carriers::process::ChildCarrier;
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
    /// Resolves the path. A program other than the running one is checked to be kbo of this version and protocol.
    pub(crate) async fn found(&self) -> Result<Self, Error> {
        let file = match self {
            Program::This => return Ok(Program::This),
            Program::At(file) => file.clone(),
            Program::Installed => installed(std::env::var_os("PATH"))?,
        };
        let file = file.canonicalize().map_err(|error| {
            Error::usage(format!("cannot find the program {}: {error}", file.display())).caused_by(error)
        })?;
        // A program that does not know `--version` would run its `main` and start itself again, without end.
        if system::own_path().is_ok_and(|this| this.canonicalize().is_ok_and(|this| this == file)) {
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

    /// The file from which containers get their program.
    pub(crate) fn source(&self) -> &Path {
        self.file().unwrap_or(system::running_program())
    }

    /// Starts it as the agent of a node on this machine.
    pub(crate) fn agent(&self) -> Result<ChildCarrier, Error> {
        if !system::IS_LINUX {
            let refusal = Error::usage("transport = \"local\" needs Linux");
            return Err(refusal.hint("run Kafka in a container, and use transport = \"docker\""));
        }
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

/// Checks that a program is kbo of this crate's version and protocol. The two do not negotiate either.
async fn is_kbo(file: &Path) -> Result<(), Error> {
    let (shown, ours) = (file.display(), Hello::ours());
    let version = output(file, "--version").await?;
    let version = String::from_utf8_lossy(&version);
    // Another program might take the word `agent` for a file to work on.
    let text = if version.starts_with("kbo ") {
        // Builds of one version can differ in their protocol. An agent names it, and ends if it gets no input.
        match read_hello(output(file, "agent").await?.as_slice()).await {
            Ok(theirs) if theirs == ours => return Ok(()),
            Ok(theirs) => format!("{shown} is {theirs}, but this library needs {ours}"),
            Err(error) => format!("{shown} is not {ours}: its agent does not name a protocol: {error}"),
        }
    } else {
        let told = kbo_core::text::clip(version.lines().next().unwrap_or_default(), 80);
        format!("{shown} is not {ours}: `--version` printed {told:?}")
    };
    Err(Error::usage(text).hint(format!(
        "install the kbo {} that belongs to this library, or set its path with `Kbo::program`",
        ours.version
    )))
}

/// What a program prints if it is started with one argument and no input.
async fn output(file: &Path, argument: &str) -> Result<Vec<u8>, Error> {
    let failed = |why: String| Error::usage(format!("cannot get the version of {}: {why}", file.display()));
    let asking = Command::new(file)
        .arg(argument)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(TO_ANSWER, asking).await {
        Ok(answer) => Ok(answer.map_err(|error| failed(error.to_string()))?.stdout),
        Err(_) => Err(failed(format!("no answer within {} s", TO_ANSWER.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use kbo_transport::agent::proto::{MAGIC, encode};

    use super::*;

    /// A program that prints a version, and as an agent these bytes.
    fn program(folder: &Path, version: &str, as_agent: &[u8]) -> PathBuf {
        let file = folder.join("kbo");
        fs::write(folder.join("kbo.agent"), as_agent).unwrap();
        let script = format!("#!/bin/sh\n[ \"$1\" = agent ] && exec cat \"$0.agent\"\necho '{version}'\n");
        fs::write(&file, script).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        file
    }

    fn greeting(version: &str, protocol: u32) -> Vec<u8> {
        let version = version.to_owned();
        let hello = encode(&Hello { protocol, version }).unwrap();
        let length = u32::try_from(hello.len()).unwrap().to_be_bytes();
        [&MAGIC[..], &length, &[1], &hello].concat()
    }

    #[tokio::test]
    async fn only_kbo_of_this_version_and_protocol_is_taken_for_kbo() {
        let temp = tempfile::tempdir().unwrap();
        let Hello { protocol, version } = Hello::ours();
        let own = format!("kbo {version}");
        let file = program(temp.path(), &own, &greeting(&version, protocol));
        let found = Program::At(file.clone()).found().await.unwrap();
        assert_eq!(found.file(), Some(file.canonicalize().unwrap().as_path()));
        assert_eq!(installed(Some(temp.path().into())).unwrap(), file);
        let of_0_2 = include_bytes!("../../../kbo-transport/testdata/0.2/hello").to_vec();
        let of_0_3 = include_bytes!("../../../kbo-transport/testdata/0.3/hello").to_vec();
        for (other, as_agent, named) in [
            ("kbo 0.1.0", of_0_2, "is kbo 0.1.0 (protocol 11)"),
            ("kbo 0.3.0", of_0_3, "is kbo 0.3.0 (protocol 12)"),
            (own.as_str(), greeting(&version, 999), "(protocol 999)"),
            ("kbo 0.0.1", greeting("0.0.1", protocol), "is kbo 0.0.1"),
            (own.as_str(), vec![], "is not kbo"),
            ("grep (GNU grep) 3.11", vec![], "is not kbo"),
            ("", vec![], "is not kbo"),
        ] {
            let other = Program::At(program(temp.path(), other, &as_agent));
            let error = other.found().await.unwrap_err();
            for text in [
                named,
                &Hello::ours().to_string(),
                found.file().unwrap().to_str().unwrap(),
            ] {
                assert!(error.message.contains(text), "{text}: {error:?}");
            }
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
