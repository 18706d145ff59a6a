//! Files past the limits of docs/sizes.md are refused at once, in far less memory than they would take.

use std::fs::File;
use std::process::Command;

use crate::scene::Scene;

/// Runs kbo with 256 MiB of memory. Returns its exit code and its output.
fn capped(scene: &Scene, arguments: &[&str]) -> (Option<i32>, String) {
    let kbo = scene.command(arguments);
    let output = Command::new("prlimit")
        .arg(format!("--data={}", 256 << 20))
        .arg(kbo.get_program())
        .args(kbo.get_args())
        .envs(kbo.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .current_dir(scene.temp.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    (output.status.code(), text)
}

#[test]
fn a_file_of_eight_gigabytes_is_refused_by_name() {
    for (file, arguments) in [
        ("kbo.toml", &["list"][..]),
        ("cold/kbo-store.json", &["list"]),
        ("cold/.kbo/journal/dev/20261124T050000Z.jsonl", &["verify", "--all"]),
    ] {
        let scene = Scene::of("v2");
        let sparse = File::options().write(true).open(scene.temp.path().join(file));
        sparse.unwrap().set_len(8 << 30).unwrap();
        let (code, text) = capped(&scene, arguments);
        let name = file.rsplit('/').next().unwrap();
        let is_refused = |line: &str| line.contains(name) && line.contains("is longer than");
        assert!(
            matches!(code, Some(1..=5)) && text.lines().any(is_refused),
            "{file}: {code:?} {text}"
        );
    }
}

#[test]
fn no_file_beside_the_archives_is_read_past_its_limit() {
    for (file, arguments) in [
        (
            "cold/cluster/rotated/2026/11/22/20261122T030000Z/SHA256SUMS",
            &["verify"][..],
        ),
        (
            "cold/cluster/rotated/2026/11/22/20261122T030000Z/health.json",
            &["list"],
        ),
        ("cold/.kbo/lock-dev", &["verify", "--all"]),
        ("cold/.kbo/restores/dev.json", &["release", "--dry-run"]),
        ("password", &["repository", "init"]),
        ("config.ini", &["import-config", "config.ini"]),
        (".ssh/config", &["check"]),
    ] {
        let scene = match file {
            "password" => crate::repository::with_repository(),
            _ => Scene::of("lists"),
        };
        let path = scene.temp.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        File::create(path).unwrap().set_len(8 << 30).unwrap();
        let (code, text) = capped(&scene, arguments);
        let name = file.rsplit('/').next().unwrap();
        assert!(
            matches!(code, Some(1..=5)) && text.contains(name) && !text.contains("memory"),
            "{file}: {code:?} {text}"
        );
    }
}
