//! The repository in a bucket, as its user sees it, and a central machine that comes back from the bucket alone. No node is contacted.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;

use kbo_testing::sha256;
use serde_json::json;

use crate::repository::done;
use crate::scene::{ID, Scene};
use crate::server::{BUCKET, Fault, Proxy, Server, stormy};

/// The golden store, whose kbo.toml names a repository in the server's bucket.
fn with_bucket(server: &Server) -> Scene {
    let scene = Scene::of("lists");
    let file = scene.temp.path().join("kbo.toml");
    let text = fs::read_to_string(&file).unwrap();
    let storage = format!(
        "[storage]\nrepository = \"s3://{BUCKET}/kafka\" # in another city\npassword_file = {:?}\n",
        scene.temp.path().join("password")
    );
    let s3 = format!(
        "\n[s3]\nendpoint = {:?}\ncredentials_file = {:?}\n\n[hooks]\nalways = [\"notify --token=hunter2\"]\n",
        server.endpoint(),
        server.credentials()
    );
    fs::write(&file, text.replace("[storage]\n", &storage) + &s3).unwrap();
    scene
}

#[test]
fn every_command_of_the_repository_works_on_a_bucket() {
    let Some(server) = Server::start() else { return };
    let scene = with_bucket(&server);
    done(&scene, &["repository", "init"]);
    let (code, verdict) = scene.verdict(&["repository", "init"]);
    assert!(
        code == 2 && verdict.contains("a repository already exists"),
        "{code} {verdict}"
    );
    done(&scene, &["copy", "--all", "--to", "repository"]);
    assert_eq!(done(&scene, &["list"])["data"][0]["store"], "store, repository");
    fs::remove_dir_all(scene.backup()).unwrap();
    for command in [
        &["verify", "latest"][..],
        &["verify", "latest", "--server"],
        &["verify", "--all", "--server"],
        &["pin", ID, "--reason", "before the upgrade"],
        &["unpin", ID],
        &["repository", "check", "--read-data"],
        &["repository", "prune"],
        &["repository", "unlock"],
        &["repository", "key", "add"],
        &["rotate"],
        &["copy", ID, "--to", "store"],
    ] {
        done(&scene, command);
    }
    let stats = done(&scene, &["repository", "stats"]);
    assert_eq!(stats["data"]["backups"], 1);
}

#[test]
fn a_quick_verification_asks_the_bucket_for_its_packs() {
    let Some(server) = Server::start() else { return };
    let scene = with_bucket(&server);
    done(&scene, &["repository", "init"]);
    done(&scene, &["copy", ID, "--to", "repository"]);
    // The next backup shares this pack, and has its manifest in another.
    let shared = server.aws(&[
        "list-objects-v2",
        "--prefix",
        "kafka/data/",
        "--query",
        "max_by(Contents, &Size).Key",
        "--output",
        "text",
    ]);
    let later = "20991122T030000Z";
    let folder = crate::retention::older(&scene, later);
    let [old, new] = [scene.backup(), folder.clone()].map(|of| sha256(&fs::read(of.join("manifest.json")).unwrap()));
    let sums = fs::read_to_string(folder.join("SHA256SUMS")).unwrap();
    fs::write(
        folder.join("SHA256SUMS"),
        sums.replace(&old.to_string(), &new.to_string()),
    )
    .unwrap();
    done(&scene, &["copy", later, "--to", "repository"]);
    fs::remove_dir_all(folder).unwrap();
    done(&scene, &["verify", later, "--quick"]);
    server.aws(&["delete-object", "--key", shared.trim()]);
    let (code, found) = scene.json(&["verify", later, "--quick"]);
    assert!(
        code == 5 && found.to_string().contains("it is missing"),
        "{code} {found}"
    );
    assert_eq!(scene.json(&["verify", "--all", "--server"]).0, 5);
}

#[test]
fn a_network_that_is_cut_for_longer_than_any_deadline_of_a_request_is_waited_for() {
    let Some(server) = Server::start() else { return };
    // Longer than a server is waited for that has never answered.
    let seconds = std::env::var("KBO_TEST_CUT_SECONDS").map_or(35, |seconds| seconds.parse().unwrap());
    let since = OnceLock::new();
    let proxy = Proxy::before(&server, move |_, request| {
        if request.starts_with("PUT") && request.contains("/data/") {
            since.get_or_init(Instant::now);
        }
        match since.get().is_some_and(|since| since.elapsed().as_secs() < seconds) {
            true => Fault::Cut,
            false => Fault::None,
        }
    });
    let scene = with_bucket(&server);
    let file = scene.temp.path().join("kbo.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(
        &file,
        text.replace(&server.endpoint(), &format!("http://{}", proxy.address)),
    )
    .unwrap();
    done(&scene, &["repository", "init"]);
    let begun = Instant::now();
    done(&scene, &["copy", ID, "--to", "repository"]);
    assert!(begun.elapsed().as_secs() >= seconds);
    fs::remove_dir_all(scene.backup()).unwrap();
    done(&scene, &["verify", ID]);
}

#[test]
fn a_second_bucket_has_its_own_server_key_and_password_and_is_enough_whatever_the_network_does() {
    let (Some(near), Some(far)) = (Server::start(), Server::start()) else {
        return;
    };
    let scene = with_bucket(&near);
    let at = |name: &str| scene.temp.path().join(name);
    let endpoint = format!("http://{}", Proxy::before(&far, stormy).address);
    // Only the server tells the two apart.
    let second = format!(
        "[second]\nrepository = \"s3://{BUCKET}/kafka\"\npassword_file = {:?}\n[second.s3]\nendpoint = {endpoint:?}\ncredentials_file = {:?}\n",
        at("second.password"),
        far.protected()
    );
    fs::write(at("kbo.toml"), fs::read_to_string(at("kbo.toml")).unwrap() + &second).unwrap();
    done(&scene, &["repository", "init"]);
    done(&scene, &["--second", "repository", "init"]);
    done(&scene, &["copy", ID, "--to", "repository"]);
    let copied = &done(&scene, &["copy", "--all"])["data"];
    assert_eq!(copied["copied"], json!([ID]));
    assert!(copied["target_requests"]["repeated"].as_u64().unwrap() > 0, "{copied}");
    assert_eq!(scene.json(&["status"]).1["data"]["second"]["backups"], json!([ID]));
    for command in [
        &["verify", "--all", "--server"][..],
        &["rotate"],
        &["repository", "prune"],
    ] {
        done(&scene, &[&["--second"], command].concat());
    }

    drop(near);
    fs::remove_dir_all(scene.store()).unwrap();
    for file in ["kbo.toml", "password"] {
        fs::remove_file(at(file)).unwrap();
    }
    let init = format!("init --from s3://{BUCKET}/kafka --password-file second.password --out kbo.toml");
    let mut command = scene.command(&init.split(' ').collect::<Vec<_>>());
    let command = far.introduced(command.current_dir(scene.temp.path()));
    let output = command.env("KBO_S3_ENDPOINT", &endpoint).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    done(&scene, &["verify", "latest", "--deep"]);
}

/// All files below a folder, with their content.
fn content(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let (mut found, mut ahead) = (vec![], vec![folder.to_owned()]);
    while let Some(path) = ahead.pop() {
        match path.is_dir() {
            true => ahead.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path())),
            false => found.push((path.strip_prefix(folder).unwrap().to_owned(), fs::read(&path).unwrap())),
        }
    }
    found.sort();
    found
}

#[test]
fn a_new_central_machine_gets_kbo_toml_and_the_backups_from_the_bucket_alone() {
    let Some(server) = Server::start() else { return };
    let lost = with_bucket(&server);
    done(&lost, &["repository", "init"]);
    done(&lost, &["copy", "--all", "--to", "repository"]);
    let at = |scene: &Scene, name: &str| scene.temp.path().join(name);
    let known = fs::read_to_string(at(&lost, "kbo.toml")).unwrap();
    let password = fs::read(at(&lost, "password")).unwrap();

    // The other machine has kbo, the password and an access key. kbo.toml names paths of the lost one, which are free there.
    let new = Scene::of("lists");
    fs::remove_dir_all(new.store()).unwrap();
    fs::remove_file(at(&new, "kbo.toml")).unwrap();
    let kept = at(&new, "from-the-safe");
    fs::write(&kept, &password).unwrap();
    fs::set_permissions(&kept, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    for name in ["kbo.toml", "password"] {
        fs::remove_file(at(&lost, name)).unwrap();
    }
    let golden = content(&lost.backup());
    fs::remove_dir_all(lost.store()).unwrap();

    let out = at(&new, "kbo.toml").display().to_string();
    let place = format!("s3://{BUCKET}/kafka");
    let init = [
        "init",
        "--from",
        &place,
        "--password-file",
        kept.to_str().unwrap(),
        "--out",
        &out,
    ];
    let mut command = new.command(&init);
    let output = server
        .introduced(command.env("KBO_S3_ENDPOINT", server.endpoint()))
        .output()
        .unwrap();
    let told = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.success() && told.contains("written for cluster dev"),
        "{told}"
    );
    assert!(told.contains("fill in always") && !told.contains("hunter2"), "{told}");
    let written = fs::read_to_string(&out).unwrap();
    assert_eq!(
        written,
        known
            .replace("\"notify --token=hunter2\"", "\"[redacted]\"")
            .replace(" # in another city", "")
    );
    assert_eq!(
        fs::read(at(&lost, "password")).unwrap(),
        password,
        "where kbo.toml expects it"
    );

    assert_eq!(done(&new, &["list"])["data"][0]["store"], "repository");
    done(&new, &["verify", "latest"]);
    done(&new, &["copy", "latest", "--to", "store"]);
    // The same archives, but for the compression, which depends on the version of zstd.
    let names = |files: &[(PathBuf, Vec<u8>)]| files.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
    assert_eq!(names(&content(&lost.backup())), names(&golden));
}
