//! The programs for other architectures that a package of kbo brings.
//!
//! They lie in one folder as `linux-ARCH/kbo`. kbo itself is either one of them, or `PREFIX/bin/kbo` with that folder at
//! `PREFIX/libexec/kbo`. Programs are of the same build if the folder's `SHA256SUMS` has the digests of both.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::binary::{HashedBinary, machines};
use super::stderr_tail::printable;

const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];
const CHECKSUMS: &str = "SHA256SUMS";

/// The program for `machine` in the package of `program`, which is made for another one.
pub(super) fn counterpart(program: &Path, made_for: &str, machine: &str) -> Result<HashedBinary, NodeError> {
    let refusal = |why: &str| {
        let machine = printable(machine.as_bytes());
        let text = format!("the machine is {machine}, but this kbo was built for {made_for}, and {why}");
        NodeError::new(NodeErrorKind::Agent, text)
    };
    let Some(architecture) = ARCHITECTURES.into_iter().find(|name| machines(name).contains(&machine)) else {
        return Err(
            refusal("no package has a program for it").hint("build and run kbo on a machine of that architecture")
        );
    };
    let name = format!("linux-{architecture}/kbo");
    let hint = format!("install a package that has {name}; docs/install.md#architectures says how to build one");
    let resolved = program.canonicalize().unwrap_or_default();
    let prefix = resolved.ancestors().nth(2);
    let mut folders = prefix
        .into_iter()
        .flat_map(|prefix| [prefix.join("libexec/kbo"), prefix.to_owned()]);
    let Some(folder) = folders.find(|folder| folder.join(&name).is_file()) else {
        return Err(refusal("has brought no other program").hint(hint));
    };
    let (path, list) = (folder.join(name), folder.join(CHECKSUMS));
    // It will run as root on the nodes, and the folder above kbo's may be one that everybody can write to.
    let owner = |path: &Path| fs::symlink_metadata(path).map(|meta| meta.uid()).ok();
    let mut parts = path.ancestors().take_while(|part| Some(*part) != prefix);
    if parts.any(|part| owner(part) != owner(&resolved) && owner(part) != Some(0)) {
        return Err(refusal(&format!("{} belongs to another user", path.display())).hint(hint));
    }
    let (own, other) = (HashedBinary::hashed(program)?, HashedBinary::hashed(&path)?);
    let checksums = kbo_disk::regular::read(&list, 64 << 10).unwrap_or_default();
    let checksums = String::from_utf8_lossy(&checksums);
    if !checksums.contains(&own.sha256) || !checksums.contains(&other.sha256) || other.misfit(machine).is_some() {
        return Err(refusal(&format!("{} is damaged or of another build", path.display())).hint(hint));
    }
    Ok(other)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    const MACH_O: &[u8] = b"\xcf\xfa\xed\xfe and so on";

    fn elf(machine: u8) -> Vec<u8> {
        [&b"\x7fELF\x02\x01"[..], &[0; 12], &[machine, 0]].concat()
    }

    /// Returns the paths of kbo itself and of the program for ARM64.
    fn package(root: &Path, own: &str, bytes: &[u8], folder: &str) -> [PathBuf; 2] {
        let root = root.canonicalize().unwrap();
        let paths = [root.join(own), root.join(folder).join("linux-aarch64/kbo")];
        let mut checksums = vec![];
        for (path, bytes) in paths.iter().zip([bytes, &elf(183)]) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
            checksums.push(kbo_disk::hash::of(bytes).to_string());
        }
        fs::write(root.join(folder).join(CHECKSUMS), checksums.join("\n")).unwrap();
        paths
    }

    fn chosen(own: &Path, machine: &str) -> Result<PathBuf, NodeError> {
        let binary = HashedBinary::hashed(own)?;
        Ok(binary.substitute(machine)?.unwrap_or(binary).path)
    }

    #[test]
    fn each_machine_gets_its_program_in_both_layouts() {
        for (own, folder) in [("bin/kbo", "libexec/kbo"), ("linux-x86_64/kbo", "")] {
            let temp = tempfile::tempdir().unwrap();
            let [own, arm] = package(temp.path(), own, &elf(62), folder);
            assert_eq!(chosen(&own, "amd64").unwrap(), own);
            assert_eq!(chosen(&own, "arm64").unwrap(), arm);
            assert!(chosen(&own, "../s390x").is_err());
        }
    }

    #[test]
    fn a_program_for_macos_goes_to_no_node() {
        let temp = tempfile::tempdir().unwrap();
        let [own, arm] = package(temp.path(), "bin/kbo", MACH_O, "libexec/kbo");
        assert_eq!(chosen(&own, "aarch64").unwrap(), arm);
        assert!(
            chosen(&own, "x86_64")
                .unwrap_err()
                .hint
                .unwrap()
                .contains("linux-x86_64/kbo")
        );
    }

    #[test]
    fn programs_of_two_builds_are_not_mixed() {
        for replaced in 0..2 {
            let temp = tempfile::tempdir().unwrap();
            let paths = package(temp.path(), "bin/kbo", &elf(62), "libexec/kbo");
            fs::write(
                &paths[replaced],
                [fs::read(&paths[replaced]).unwrap(), vec![1]].concat(),
            )
            .unwrap();
            assert!(
                chosen(&paths[0], "aarch64")
                    .unwrap_err()
                    .message
                    .contains("another build")
            );
        }
    }
}
