//! For kbo's own tests, which need more than every machine has.

use std::io::Write;
use std::path::Path;

/// Says that the running test, or a part of it, cannot run here. `cargo xtask test` names it in its summary.
///
/// # Panics
/// In CI, where nothing may be left out.
pub fn left_out(why: &str) {
    assert!(std::env::var_os("CI").is_none_or(|ci| ci != "true"), "{why}");
    let line = format!(
        "NOT RUN: {}: {why}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    // The test harness would hide what a macro prints.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Whether the test runs as root in the lab's throwaway Debian, where it may create accounts and start servers. If not, it is left out.
pub fn lab() -> bool {
    let is_inside = Path::new("/run/lab/xtask").exists();
    if !is_inside {
        left_out("it needs the lab of `cargo xtask test`");
    }
    is_inside
}
