//! Runs the external programs that the tests need. If one is missing, the test fails: nothing is skipped.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Runs a program, which must succeed, and returns its output.
pub(crate) fn run<S: AsRef<OsStr>>(program: impl AsRef<OsStr>, args: &[S], dir: &Path) -> Vec<u8> {
    let program = program.as_ref();
    let shown: Vec<_> = args.iter().map(|arg| arg.as_ref().to_string_lossy()).collect();
    let output = Command::new(program).args(args).current_dir(dir).output();
    let output = output.unwrap_or_else(|error| {
        panic!(
            "cannot run {program:?} ({error}): install openssl, a JDK, and python3 with venv; the lab of `cargo xtask test` has them"
        )
    });
    assert!(
        output.status.success(),
        "{program:?} {shown:?}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    output.stdout
}

/// Runs keytool, with UTF-8 output whatever the locale.
pub(crate) fn keytool(args: &[&str], dir: &Path) -> Vec<u8> {
    let args: Vec<&str> = args
        .iter()
        .copied()
        .chain(["-J-Dfile.encoding=UTF-8", "-J-Xshare:auto"])
        // It ends before the optimising compiler pays off.
        .chain(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"])
        .collect();
    run("keytool", &args, dir)
}

/// The path of a Python with pyjks, in a virtual environment under target/.
pub(crate) fn python() -> &'static Path {
    static PYTHON: OnceLock<PathBuf> = OnceLock::new();
    PYTHON.get_or_init(install_pyjks)
}

fn install_pyjks() -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let python = target.join("pyjks/bin/python");
    if Command::new(&python)
        .args(["-c", "import jks"])
        .output()
        .is_ok_and(|done| done.status.success())
    {
        return python;
    }
    let made = target.join("pyjks");
    run(
        "python3",
        &[
            OsStr::new("-m"),
            OsStr::new("venv"),
            OsStr::new("--clear"),
            made.as_os_str(),
        ],
        target,
    );
    let install = [
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "pyjks==20.0.0",
    ];
    run(&python, &install, target);
    python
}
