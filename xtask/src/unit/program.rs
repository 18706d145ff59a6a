//! The test programs of the workspace, and how each is started.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde_json::Value;

use crate::test::artefacts;

/// A test program.
pub(crate) struct Program {
    pub(crate) package: String,
    pub(super) name: String,
    /// Whether it holds the tests that stand in the sources themselves.
    pub(crate) is_unit: bool,
    /// Its file and the folder of its crate.
    file: (PathBuf, PathBuf),
}

impl Program {
    pub(super) fn title(&self) -> String {
        let name = if self.is_unit { "sources" } else { &self.name };
        format!("{}/{name}", self.package)
    }

    /// Starts it as cargo does. Further arguments go to the test harness.
    pub(super) fn command(&self) -> Command {
        let (file, folder) = &self.file;
        let mut command = Command::new(file);
        command.current_dir(folder).env("CARGO_MANIFEST_DIR", folder);
        command
    }

    /// A shell script in place of a test program.
    #[cfg(test)]
    pub(super) fn script(folder: &Path, package: &str, name: &str, script: &str) -> Self {
        let file = folder.join(name);
        // Written by a child, or a program that another thread starts meanwhile would inherit the open file and keep it busy.
        let write = "printf '#!/bin/sh\\n%s\\n' \"$1\" >\"$0\" && chmod +x \"$0\"";
        let written = Command::new("sh").args(["-c", write]).arg(&file).arg(script).status();
        assert!(written.is_ok_and(|status| status.success()));
        Self {
            package: package.to_owned(),
            name: name.to_owned(),
            is_unit: false,
            file: (file, folder.to_owned()),
        }
    }
}

/// Builds all test programs.
pub(crate) fn built() -> Result<Vec<Program>> {
    Ok(artefacts()?.iter().filter_map(program).collect())
}

/// What a message of cargo tells of a test program; nothing where it is about something else.
fn program(message: &Value) -> Option<Program> {
    let target = &message["target"];
    if message["profile"]["test"] != true {
        return None;
    }
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
    // `path+file:///kbo/kbo-core#0.3.0`, or `...#name@0.3.0` where the folder is named otherwise.
    let (place, version) = message["package_id"].as_str()?.rsplit_once('#')?;
    let package = match version.split_once('@') {
        Some((name, _)) => name,
        None => place.rsplit('/').next()?,
    };
    Some(Program {
        package: package.to_owned(),
        name: target["name"].as_str()?.to_owned(),
        is_unit: target["kind"][0] != "test",
        file: (message["executable"].as_str()?.into(), folder),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn test_programs_are_told_from_what_else_cargo_builds() {
        let message = |kind: &str, is_test: bool| {
            json!({
                "package_id": "path+file:///root/fuzz#kbo-fuzz@0.1.0", "manifest_path": "/root/fuzz/Cargo.toml",
                "target": { "kind": [kind], "name": "x" }, "profile": { "test": is_test }, "executable": "/target/x",
            })
        };
        let unit = program(&message("lib", true)).unwrap();
        assert_eq!((unit.package.as_str(), unit.is_unit), ("kbo-fuzz", true));
        assert!(!program(&message("test", true)).unwrap().is_unit);
        assert!(program(&message("bin", false)).is_none());
    }
}
