//! `cargo xtask s3`: runs the tests that need an S3 server, on a real one.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;

use crate::lab::Lack;
use crate::{lab, say, unit};

/// A server that is built from source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Server {
    /// versitygw, which keeps objects as files.
    #[default]
    Versitygw,
    /// MinIO, for tests only: its licence is the AGPL.
    Minio,
}

impl Server {
    fn program(self) -> &'static str {
        match self {
            Self::Versitygw => "versitygw",
            Self::Minio => "minio",
        }
    }

    fn package(self) -> &'static str {
        match self {
            Self::Versitygw => "github.com/versity/versitygw/cmd/versitygw@v1.8.0",
            Self::Minio => "github.com/minio/minio@v0.0.0-20260212201848-7aac2a2c5b7c",
        }
    }
}

/// `cargo xtask s3`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Server to run the tests on; it is built if it is not there, which takes minutes
    #[arg(long, value_enum, default_value_t)]
    server: Server,
}

/// Runs the tests.
///
/// # Errors
///
/// Fails if the server cannot be built, or if a test fails.
pub fn run(args: &Args) -> Result<ExitCode> {
    tests(args.server).map(|()| ExitCode::SUCCESS)
}

/// The test programs that have tests with a server, all in a module `bucket`.
pub(crate) const TESTS: [&str; 2] = ["kbo-repository/repository", "kbo-cli/program"];

pub(crate) fn tests(server: Server) -> Result<()> {
    let variables = [("KBO_TEST_S3", built(server)?.into())];
    // Others than kbo read the bucket in these tests.
    lab::install(&[("aws", "awscli")])?;
    TESTS
        .iter()
        .try_for_each(|title| unit::run_part(title, &["bucket::"], &variables))
}

/// The program of a server. It is built if nobody has done so yet.
pub(crate) fn built(server: Server) -> Result<PathBuf> {
    static ONE_BUILD: Mutex<()> = Mutex::new(());
    let _building = ONE_BUILD.lock();
    let folder = crate::target_dir()?.join("servers");
    if folder.join(server.program()).is_file() {
        return Ok(folder.join(server.program()));
    }
    require_go()?;
    say(&format!("building {}, which takes minutes", server.package()));
    let built = Command::new("go")
        // Inlining and debug information take longer to compile than the tests run.
        .args([
            "install",
            "-gcflags=all=-l -dwarf=false",
            "-ldflags=-s -w",
            server.package(),
        ])
        .env("GOBIN", &folder)
        // The lab has another C library than the host.
        .env("CGO_ENABLED", "0")
        .output()
        .context("cannot run go")?;
    if !built.status.success() {
        let said = String::from_utf8_lossy(&built.stderr);
        bail!("{} cannot be built: {}", server.package(), said.trim());
    }
    Ok(folder.join(server.program()))
}

pub(crate) fn require_go() -> Result<(), Lack> {
    let told = Command::new("go").arg("version").output();
    Lack::unless(
        told.is_ok_and(|told| told.status.success() && is_new_enough(&String::from_utf8_lossy(&told.stdout))),
        "it needs Go 1.21 or later in PATH (https://go.dev/dl)",
    )
}

/// Whether this Go can build the servers. From 1.21 on, it gets the version that a program needs by itself.
fn is_new_enough(version: &str) -> bool {
    let minor = version.split("go1.").nth(1).and_then(|rest| {
        let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
        digits.parse::<u32>().ok()
    });
    minor.is_none_or(|minor| minor >= 21)
}

/// The bucket of a [`Running`] server.
pub(crate) const BUCKET: &str = "backups";
const KEY: &str = "lab";
const SECRET: &str = "of-the-lab";

/// A server on the loopback interface with an empty bucket, for the tests on a cluster. It ends when it is dropped.
pub(crate) struct Running {
    process: Child,
    address: String,
    folder: PathBuf,
}

impl Running {
    /// Starts versitygw, with its files in `folder`.
    pub(crate) fn start(folder: &Path) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let running = Self::behind(&[], &address, folder)?;
        let begun = Instant::now();
        while TcpStream::connect(&running.address).is_err() {
            if begun.elapsed() > Duration::from_secs(60) {
                bail!("versitygw does not listen on {address}");
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(running)
    }

    /// The same behind other words, and without waiting for it.
    pub(crate) fn behind(prefix: &[std::ffi::OsString], address: &str, folder: &Path) -> Result<Self> {
        let program = built(Server::Versitygw)?;
        let data = folder.join("data");
        fs::create_dir_all(data.join(BUCKET)).with_context(|| format!("cannot create {}", data.display()))?;
        let process = Command::new("env")
            .args(prefix)
            .arg(&program)
            .args(["--quiet", "--port", address, "posix"])
            .arg(&data)
            .envs([("ROOT_ACCESS_KEY", KEY), ("ROOT_SECRET_KEY", SECRET)])
            .stdout(Stdio::null())
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        let running = Self {
            process,
            address: address.to_owned(),
            folder: folder.to_owned(),
        };
        running.write_key()?;
        Ok(running)
    }

    /// Where it is reached.
    pub(crate) fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A file with its access key.
    pub(crate) fn credentials(&self) -> PathBuf {
        self.folder.join("credentials")
    }

    /// Writes that file.
    pub(crate) fn write_key(&self) -> Result<()> {
        let text = format!("[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n");
        fs::write(self.credentials(), text).context("cannot write the access key")?;
        fs::set_permissions(self.credentials(), fs::Permissions::from_mode(0o600)).context("cannot protect it")
    }

    /// The access key as variables.
    pub(crate) fn variables(&self) -> [(&'static str, &'static str); 2] {
        [("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debians_go_is_too_old() {
        assert!(!is_new_enough("go version go1.19.8 linux/amd64"));
        assert!(is_new_enough("go version go1.21 linux/amd64") && is_new_enough("go version go1.26.8 linux/amd64"));
    }
}
