//! Makes the release program smaller, if this machine's linker and C library can. `cargo install --git` reads no flags from
//! `.cargo/config.toml`, so they are given here.

use std::env::var;
use std::path::Path;
use std::process::Command;

const FLAGS: [&str; 2] = [
    // Keeps one of all functions with the same instructions, as generic code has many. GNU ld cannot.
    "-Wl,--icf=all",
    // Stores relocations as bitmaps. glibc reads them since 2.36.
    "-Wl,-z,pack-relative-relocs",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if var("PROFILE").is_ok_and(|profile| profile == "release") {
        for flag in FLAGS.into_iter().filter(|flag| works(flag) == Some(true)) {
            println!("cargo::rustc-link-arg-bins={flag}");
        }
    }
}

/// Whether an empty program links with this flag, and then runs.
fn works(flag: &str) -> Option<bool> {
    let program = Path::new(&var("OUT_DIR").ok()?).join("empty");
    let source = program.with_extension("rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let flags = var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let linked = Command::new(var("RUSTC").ok()?)
        .args(["--target", &var("TARGET").ok()?, &format!("-Clink-arg={flag}")])
        .args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        .args([&source, Path::new("-o"), &program])
        .output();
    Some(linked.ok()?.status.success() && Command::new(program).output().ok()?.status.success())
}
