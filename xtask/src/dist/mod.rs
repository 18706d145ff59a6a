//! `cargo xtask dist`: builds the release packages. For each supported architecture these are a folder, its
//! `.tar.zst`, a `.deb`, a container image and a wheel. The jar and the npm package are for all of them. The checksums are signed.

mod check;
pub(crate) mod languages;
mod macos;
mod sign;
mod tree;
mod ways;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

use crate::{lab, say, test};

/// `cargo xtask dist`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Then install kbo in every way, and back up and restore a node with each, in the lab
    #[arg(long)]
    pub(crate) check: bool,
    /// On a Mac: the folder target/dist/programs that a Linux has built from the same commit
    #[arg(long, required = cfg!(target_os = "macos"), conflicts_with = "check")]
    programs: Option<PathBuf>,
}

/// The file beside the programs that has the time of their commit.
const EPOCH: &str = "EPOCH";

/// Programs needed for packaging, besides those that every build needs.
const PROGRAMS: &[(&str, &str)] = &[
    ("tar", "tar"),
    ("zstd", "zstd"),
    ("gzip", "gzip"),
    ("/usr/sbin/update-ca-certificates", "ca-certificates"),
    ("sha256sum", "coreutils"),
    ("dpkg-deb", "dpkg"),
    ("strip", "binutils"),
    ("ssh-keygen", "openssh-client"),
];

/// An architecture, with its names in Rust and Debian, and the linker for cross-compiling.
pub(crate) struct Target {
    triple: &'static str,
    debian: &'static str,
    linker: &'static str,
}

const TARGETS: [Target; 2] = [
    Target {
        triple: "x86_64-unknown-linux-gnu",
        debian: "amd64",
        linker: "x86_64-linux-gnu-gcc",
    },
    Target {
        triple: "aarch64-unknown-linux-gnu",
        debian: "arm64",
        linker: "aarch64-linux-gnu-gcc",
    },
];

/// The packages for one architecture.
pub(crate) struct Made {
    tree: PathBuf,
    archive: PathBuf,
    deb: PathBuf,
    image: PathBuf,
}

/// Builds the packages, and tests them with `--check`.
///
/// # Errors
///
/// Fails if something cannot be built or packed, or if the package does not work.
pub fn run(args: &Args) -> Result<ExitCode> {
    if let Some(of_linux) = &args.programs {
        return macos::packages(of_linux).map(|()| ExitCode::SUCCESS);
    }
    let made = make(For::HandingOut)?;
    if args.check {
        check::installed(&made, For::HandingOut)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The test suite: builds the package, installs it and tests it.
pub(crate) fn suite() -> Result<()> {
    check::installed(&make(For::Trying)?, For::Trying)
}

/// Purpose of the packages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum For {
    HandingOut,
    /// One installation by the tests. Packages the already built program of the other tests, for this machine only.
    Trying,
}

impl For {
    /// Name of the container image. The tests must not replace an installed one.
    fn image(self) -> &'static str {
        match self {
            Self::HandingOut => "kbo",
            Self::Trying => "kbo-lab/kbo",
        }
    }
}

/// Creates a folder, without what it had before.
fn emptied(folder: PathBuf) -> Result<PathBuf> {
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot empty {}", folder.display()))?;
    }
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder)
}

/// Builds the program of each platform into `programs/PLATFORM/kbo`, with the checksums by which they know each other.
fn programs(folder: &Path) -> Result<PathBuf> {
    let (programs, mut files) = (emptied(folder.join("programs"))?, vec![]);
    for target in &TARGETS {
        if let Some(why) = target.lacks()? {
            say(&format!("dist: skipping {}: {why}", target.machine()));
            continue;
        }
        let file = emptied(programs.join(target.platform()))?.join("kbo");
        say(&format!("dist: building kbo for {}", target.machine()));
        fs::copy(target.build(epoch()?)?, &file)?;
        files.push(file);
    }
    tree::sums(&programs, files.iter())?;
    fs::write(programs.join(EPOCH), epoch()?.to_string())?;
    Ok(programs)
}

/// The same with only a program for this machine that is built already.
pub(crate) fn programs_with(program: &Path, folder: &Path) -> Result<PathBuf> {
    let programs = emptied(folder.join("programs"))?;
    let file = emptied(programs.join(format!("linux-{}", std::env::consts::ARCH)))?.join("kbo");
    output(Command::new("strip").arg("-o").arg(&file).arg(program))?;
    tree::sums(&programs, [file].iter())?;
    Ok(programs)
}

/// A script of `packaging`, which works in the folder `stage`.
fn script(path: &str, stage: &Path) -> Result<Command> {
    let mut sh = Command::new("sh");
    sh.arg("-eu").arg(lab::workspace()?.join(path)).current_dir(stage);
    sh.env("VERSION", env!("CARGO_PKG_VERSION"))
        .env("SOURCE_DATE_EPOCH", epoch()?.to_string());
    Ok(sh)
}

/// Builds the packages and returns those for this machine.
fn make(purpose: For) -> Result<Made> {
    lab::install(PROGRAMS)?;
    let folder = crate::target_dir()?.join("dist");
    let programs = match purpose {
        For::HandingOut => programs(&folder)?,
        For::Trying => programs_with(&test::kbo_program()?, &folder)?,
    };
    let (mut here, mut packages) = (None, vec![]);
    for target in TARGETS
        .iter()
        .filter(|target| programs.join(target.platform()).exists())
    {
        let tree = tree::make(&folder, target, &programs)?;
        let archive = tree::pack(&tree, epoch()?, purpose)?;
        let version = env!("CARGO_PKG_VERSION");
        let deb = folder.join(format!("kbo_{version}_{}.deb", target.debian));
        let image = folder.join(format!("kbo-{version}-{}-image.tar.gz", target.machine()));
        for (path, out) in [("packaging/deb.sh", &deb), ("packaging/image.sh", &image)] {
            let stage = emptied(folder.join("stage"))?;
            let mut sh = script(path, &stage)?;
            sh.env("ARCH", target.debian).env("IMAGE", purpose.image());
            sh.env("TRYING", if purpose == For::Trying { "yes" } else { "" });
            output(sh.env("TREE", &tree).env("OUT", out))?;
            fs::remove_dir_all(stage)?;
        }
        packages.extend([&archive, &deb, &image].map(PathBuf::clone));
        if target.is_here() {
            here = Some(Made {
                tree,
                archive,
                deb,
                image,
            });
        }
    }
    let of_languages = match purpose {
        For::HandingOut => languages::add(&mut packages, &programs, &folder),
        // The suite single tests these.
        For::Trying => Ok(()),
    };
    for file in &packages {
        let meta = fs::metadata(file).with_context(|| format!("cannot read the size of {}", file.display()))?;
        say(&format!("dist: {} ({} kB)", file.display(), meta.len() / 1000));
    }
    tree::sums(&folder, packages.iter())?;
    sign::packages(&folder)?;
    of_languages?;
    here.context("nothing was built for this machine")
}

impl Target {
    fn machine(&self) -> &'static str {
        self.triple.split('-').next().unwrap_or(self.triple)
    }

    fn platform(&self) -> String {
        format!("linux-{}", self.machine())
    }

    fn is_here(&self) -> bool {
        self.machine() == std::env::consts::ARCH
    }

    /// Returns what is missing to build for this architecture; `None` if nothing is.
    fn lacks(&self) -> Result<Option<String>> {
        if self.is_here() {
            return Ok(None);
        }
        let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
        if !Path::new(sysroot.trim())
            .join("lib/rustlib")
            .join(self.triple)
            .join("lib")
            .is_dir()
        {
            return Ok(Some(format!(
                "the Rust target is not installed (rustup target add {})",
                self.triple
            )));
        }
        let has_linker = Command::new(self.linker)
            .arg("--version")
            .output()
            .is_ok_and(|told| told.status.success());
        Ok((!has_linker).then(|| format!("the linker {} is not installed", self.linker)))
    }

    /// Builds the static binary.
    fn build(&self, epoch: u64) -> Result<PathBuf> {
        let mut command = test::cargo_command()?;
        command.args([
            "build",
            "--release",
            "--locked",
            "-p",
            "kbo-cli",
            "--target",
            self.triple,
        ]);
        command.env("SOURCE_DATE_EPOCH", epoch.to_string());
        if !self.is_here() {
            let variable = format!("CARGO_TARGET_{}_LINKER", self.triple.to_uppercase().replace('-', "_"));
            command.env(variable, self.linker);
            command.env("CC", self.linker).env("HOST_CC", "cc");
        }
        let status = command.status().context("cannot run cargo build")?;
        if !status.success() {
            bail!("kbo does not build for {} ({status})", self.machine());
        }
        Ok(crate::target_dir()?.join(self.triple).join("release/kbo"))
    }
}

/// Timestamp for all packaged files. It is the time of the commit, so that the same commit results in the same
/// packages.
fn epoch() -> Result<u64> {
    if let Ok(given) = std::env::var("SOURCE_DATE_EPOCH") {
        return given
            .trim()
            .parse()
            .context("SOURCE_DATE_EPOCH is not a number of seconds");
    }
    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]).current_dir(lab::workspace()?);
    output(&mut git)?
        .trim()
        .parse()
        .context("git log did not return the time of the last commit")
}

/// Runs a tool and returns its output. If it fails, its messages become the error.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let shown = format!("{command:?}");
    let output = command.output().with_context(|| format!("cannot run {shown}"))?;
    if !output.status.success() {
        let said = [output.stderr, output.stdout].concat();
        bail!(
            "{shown} failed ({}): {}",
            output.status,
            String::from_utf8_lossy(&said).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
