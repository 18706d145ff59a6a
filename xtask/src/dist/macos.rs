//! The packages of a Mac: a wheel, the jar and the npm package. Its nodes are Linux, so they bring those programs too.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::{EPOCH, TARGETS, Target, emptied, epoch, languages, sign, tree};

const APPLE_SILICON: Target = Target {
    triple: "aarch64-apple-darwin",
    debian: "arm64",
    linker: "cc",
};

pub(super) fn packages(of_linux: &Path) -> Result<()> {
    ensure!(
        cfg!(target_os = "macos") && APPLE_SILICON.is_here(),
        "--programs is for a Mac with Apple Silicon; leave it out here"
    );
    // They are read first, since they may lie in the folder that is emptied.
    let read = |file: &Path| fs::read(file).with_context(|| format!("cannot read {}", file.display()));
    ensure!(
        read(&of_linux.join(EPOCH))? == epoch()?.to_string().as_bytes(),
        "{} is built from another commit; check out that one",
        of_linux.display()
    );
    let mut contents = vec![];
    for platform in TARGETS.iter().map(Target::platform) {
        contents.push((read(&of_linux.join(&platform).join("kbo"))?, platform));
    }
    contents.push((read(&APPLE_SILICON.build(epoch()?)?)?, "macos-aarch64".to_owned()));

    let folder = crate::target_dir()?.join("dist");
    let (programs, mut files) = (emptied(folder.join("programs"))?, vec![]);
    for (bytes, platform) in contents {
        let file = emptied(programs.join(platform))?.join("kbo");
        fs::write(&file, bytes)?;
        fs::set_permissions(&file, PermissionsExt::from_mode(0o755))?;
        files.push(file);
    }
    tree::sums(&programs, files.iter())?;
    let mut packages = vec![];
    languages::add(&mut packages, &programs, &folder)?;
    tree::sums(&folder, packages.iter())?;
    sign::packages(&folder)
}
