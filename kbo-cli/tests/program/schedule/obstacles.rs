//! Schedules that cannot run, because kbo.toml or the machine has changed, or because a setting is only in the shell.

use super::*;

const INSTALL: [&str; 6] = ["--kind", "cluster", "--cron", "0 3 * * *", "--scheduler", "systemd"];

fn add_repository(installing: &Installing, place: &str) {
    let file = installing.scene.temp.path().join("kbo.toml");
    let more = format!("[storage]\nrepository = {place:?}\nencryption = \"none\"\n");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("[storage]\n", &more)).unwrap();
}

/// What kbo prints with the schedules of the image and these variables, and its exit code.
fn said(installing: &Installing, arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let mut command = installing.scene.command(arguments);
    command.env("KBO_SCHEDULE_ROOT", installing.root());
    let output = command.envs(variables.iter().copied()).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[test]
fn a_service_starts_without_its_folders_and_show_names_them() {
    let installing = Installing::new();
    let service = files(&installing.install(&INSTALL)).remove(1);
    let (text, store) = (fs::read_to_string(&service).unwrap(), installing.scene.store());
    assert!(
        text.contains(&format!("\nReadWritePaths=-{}\n", store.display())),
        "{text}"
    );
    assert_eq!(installing.shown()[0]["obstacles"], serde_json::json!([]));
    fs::remove_dir_all(&store).unwrap();
    // The second is the service of kbo 0.2.
    for text in [text.clone(), text.replace("Paths=-", "Paths=")] {
        fs::write(&service, text).unwrap();
        let (_, said) = said(&installing, &["schedule", "show"], &[]);
        assert!(
            said.contains(&format!("cannot run: {} does not exist", store.display())),
            "{said}"
        );
    }
}

#[test]
fn a_repository_that_was_added_later_is_reported_until_the_hint_is_followed() {
    let installing = Installing::new();
    let at = |name: &str| installing.scene.temp.path().join(name).display().to_string();
    fs::create_dir(at("of hooks")).unwrap();
    let service =
        files(&installing.install(&[&INSTALL[..], &["--instant", "--writable", &at("of hooks")]].concat())).remove(1);
    add_repository(&installing, &at("repository"));
    assert_eq!(installing.scene.json(&["repository", "init"]).0, 0);
    let warning = format!("cannot run: {} was added to kbo.toml later", at("repository"));
    for command in [
        &["schedule", "show"][..],
        &["status"],
        &["check"],
        &["backup", "--schedule", "cluster"],
    ] {
        let (_, said) = said(&installing, command, &[]);
        assert!(said.contains(&warning), "{command:?}: {said}");
    }
    let obstacles = || installing.shown()[0]["obstacles"].as_array().unwrap().clone();
    let obstacle = obstacles().remove(0);
    let (_, hint) = obstacle.as_str().unwrap().split_once("again: kbo ").unwrap();

    let drop_in = service.with_extension("service.d");
    fs::create_dir(&drop_in).unwrap();
    fs::write(
        drop_in.join("more.conf"),
        format!("[Service]\nReadWritePaths={}\n", at("repository")),
    )
    .unwrap();
    assert_eq!(obstacles(), [""; 0], "the operator has allowed it");
    fs::remove_dir_all(drop_in).unwrap();

    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{} {hint}", env!("CARGO_BIN_EXE_kbo"))]);
    assert!(
        shell
            .env("KBO_SCHEDULE_ROOT", installing.root())
            .output()
            .unwrap()
            .status
            .success(),
        "{hint}"
    );
    assert_eq!(obstacles(), [""; 0]);
    let text = fs::read_to_string(service).unwrap();
    assert!(text.contains("of hooks") && text.contains("--instant"), "{text}");
}

#[test]
fn settings_of_a_bucket_that_only_the_shell_has_are_named() {
    let installing = Installing::new();
    let install = [&["schedule", "install"][..], &INSTALL].concat();
    let server = ("AWS_ENDPOINT_URL", "http://127.0.0.1:1");
    add_repository(&installing, "s3://backups/kafka");
    let (code, refusal) = said(&installing, &install, &[server]);
    assert!(
        code == 2 && refusal.contains(server.0) && refusal.contains("endpoint under [s3]"),
        "{refusal}"
    );
    assert!(!installing.root().exists());

    let variables = [server, ("AWS_REGION", "eu-west-1"), ("AWS_PROFILE", "backups")];
    for (more, is_warned) in [("", true), ("region = \"eu-west-1\"\nprofile = \"backups\"\n", false)] {
        installing
            .scene
            .configure(&format!("[s3]\nendpoint = {:?}\n{more}", server.1));
        add_repository(&installing, "s3://backups/kafka");
        let (code, said) = said(&installing, &install, &variables);
        let named = variables.map(|(name, _)| said.contains(name));
        assert_eq!((code, named), (0, [false, is_warned, is_warned]), "{said}");
    }
}
