//! Password files that kbo and restic read differently.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::repository::{done, with_repository};
use crate::scene::Scene;

const AMBIGUOUS: [&str; 3] = [
    " with blanks \n",
    "first\nand a second line\n",
    "\u{feff}of an editor\r\n",
];

fn write(scene: &Scene, text: &str) -> String {
    let file = scene.temp.path().join("password");
    fs::write(&file, text).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    file.display().to_string()
}

#[test]
fn a_password_file_that_an_editor_has_saved_again_still_opens_the_repository() {
    let scene = with_repository();
    write(&scene, "first\n");
    done(&scene, &["repository", "init"]);
    write(&scene, "\u{feff}first\r\na remark\r\n");
    done(&scene, &["repository", "stats"]);
}

fn restic(scene: &Scene, arguments: &[&str]) -> bool {
    let mut restic = Command::new("restic");
    restic
        .args(["--no-cache", "-r", "repository", "-p", "password"])
        .args(arguments);
    restic.current_dir(&scene.temp).output().unwrap().status.success()
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "needs restic")]
fn restic_opens_a_new_repository_with_the_same_file_and_kbo_with_its_first_line() {
    for text in AMBIGUOUS {
        let scene = with_repository();
        write(&scene, text);
        done(&scene, &["repository", "init"]);
        assert!(restic(&scene, &["cat", "config"]), "{text:?}");
        write(&scene, text.lines().next().unwrap());
        done(&scene, &["repository", "stats"]);
    }
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "needs restic")]
fn a_repository_with_only_the_first_line_opens_and_its_warning_makes_restic_open_it() {
    let scene = with_repository();
    let file = write(&scene, "first\n");
    done(&scene, &["repository", "init"]);
    write(&scene, AMBIGUOUS[1]);
    assert!(!restic(&scene, &["cat", "config"]));
    let said = || {
        let output = scene.kbo(&["list"]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let remedy = ["repository", "key", "add", "--password-file", &file];
    assert!(said().contains(&remedy.join(" ")), "{}", said());
    done(&scene, &remedy);
    assert!(
        restic(&scene, &["cat", "config"]) && !said().contains("restic"),
        "{}",
        said()
    );
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "needs restic")]
fn kbo_opens_what_restic_has_made_with_the_same_file() {
    let scene = with_repository();
    write(&scene, AMBIGUOUS[0]);
    assert!(restic(&scene, &["init", "--repository-version", "2"]));
    done(&scene, &["repository", "stats"]);
}
