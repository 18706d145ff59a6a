//! A repository in a bucket of a real server, with a proxy in between that cuts, delays, refuses and lies.

mod reaching;
mod traffic;

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_archive::store::Served;
use kbo_core::config::bucket::{Bucket as Settings, Credentials};
use kbo_core::ports::store::BackupStore;
use kbo_core::secret::Secret;
use kbo_repository::{Backend, Bucket, Kind, Part, Reading, Repository, Store};

use crate::backends::conforms;
use crate::server::{BUCKET, Fault, Proxy, Server, documented, stormy};
use crate::support::{PASSWORD, Scene, backup, content, dev, has, id, ids, is_restored, is_whole};

const PREFIX: &str = "kafka/dev";

fn settings(server: &Server, endpoint: String, prefix: &str) -> Settings {
    Settings {
        name: BUCKET.to_owned(),
        prefix: prefix.to_owned(),
        endpoint: Some(endpoint),
        region: Some("us-east-1".to_owned()),
        path_style: None,
        credentials: Credentials::File {
            path: Some(server.credentials()),
            profile: None,
        },
        ca: None,
        proxy: None,
        upload_limit: None,
    }
}

fn bucket(server: &Server, endpoint: String) -> Arc<dyn Backend> {
    Arc::new(Bucket::new(&settings(server, endpoint, PREFIX)))
}

/// A new repository in the bucket, and the store of a cluster in it.
fn stored(scene: &Scene, backend: Arc<dyn Backend>) -> Store {
    Repository::init(Arc::clone(&backend), &Secret::new(PASSWORD)).unwrap();
    scene.store_of(dev(), backend)
}

/// Where restic finds a repository in the bucket.
fn place(server: &Server, prefix: &str) -> String {
    format!("s3:{}/{BUCKET}/{prefix}", server.endpoint())
}

fn restic(server: &Server, arguments: &[&str]) -> String {
    let mut command = Command::new("restic");
    command
        .arg("--no-cache")
        .args(arguments)
        .env("RESTIC_REPOSITORY", place(server, PREFIX))
        .envs([("RESTIC_PASSWORD", PASSWORD), ("RESTIC_FROM_PASSWORD", PASSWORD)]);
    let output = server.introduced(&mut command).output().unwrap();
    let told = [output.stdout, output.stderr].concat();
    let told = String::from_utf8_lossy(&told).into_owned();
    assert!(output.status.success(), "restic {arguments:?}: {told}");
    told
}

#[test]
fn a_bucket_keeps_the_contract_of_a_backend() {
    let Some(server) = Server::start() else { return };
    conforms(&Bucket::new(&settings(&server, server.endpoint(), "")));
    let limited = Settings {
        upload_limit: Some(10 << 20),
        ..settings(&server, server.endpoint(), "limited")
    };
    let limited = Bucket::new(&limited);
    conforms(&limited);
    let begun = Instant::now();
    limited.write(Kind::Pack, &"7".repeat(64), &vec![7; 15 << 20]).unwrap();
    assert!(begun.elapsed() > Duration::from_secs(1), "however fast the machine is");
}

#[test]
fn faults_of_the_network_one_after_the_other_are_not_taken_for_damage() {
    use sha2::Digest;
    let Some(server) = Server::start() else { return };
    let content = vec![7; 1000];
    let name = kbo_core::manifest::Sha256(sha2::Sha256::digest(&content).into()).to_string();
    bucket(&server, server.endpoint())
        .write(Kind::Pack, &name, &content)
        .unwrap();
    let after = |faults: &'static [Fault]| {
        let proxy = Proxy::before(&server, |number, _| faults.get(number).copied().unwrap_or(Fault::None));
        bucket(&server, format!("http://{}", proxy.address))
    };
    let mixed = &[Fault::Status(500), Fault::Status(503), Fault::Half];
    for faults in [mixed, &[Fault::Half; 3]] {
        assert_eq!(after(faults).read(Kind::Pack, &name).unwrap(), content);
        assert_eq!(
            after(faults).read_at(Kind::Pack, &name, 10, 900).unwrap(),
            content[..900]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_written_verified_rotated_pruned_restored_and_copied_whatever_the_network_does() {
    let Some(server) = Server::start() else { return };
    let proxy = Proxy::before(&server, stormy);
    let (scene, one) = (Scene::new(), dev());
    let backend = bucket(&server, format!("http://{}", proxy.address));
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &one, 1).await.unwrap();
    scene.grow("since");
    backup(&store, &scene, &one, 2).await.unwrap();
    assert_eq!(ids(&store).await, [id(1), id(2)]);
    assert!(is_whole(&store, &id(1)).await && is_whole(&store, &id(2)).await);
    store.remove(&id(1)).await.unwrap();
    assert!(store.prune().await.unwrap().files > 0);
    assert!(is_restored(&store, &id(2)).await);
    let second = Bucket::new(&settings(&server, format!("http://{}", proxy.address), "second"));
    let second = stored(&scene, Arc::new(second));
    second.copy_from(&store, &id(2), &mut |_| true).unwrap();
    assert!(is_restored(&second, &id(2)).await);
    let findings = store
        .opened()
        .unwrap()
        .check(Some(Part::WHOLE), &mut |_, _| true)
        .unwrap();
    assert_eq!(findings.lines(), [""; 0]);
    let requests = backend.requests().unwrap();
    assert!(requests.repeated > 10 && requests.uploaded > 9_000_000, "{requests}");
    if has("restic", &["version"]) {
        for prefix in [PREFIX, "second"] {
            let told = restic(&server, &["check", "--read-data", "-r", &place(&server, prefix)]);
            assert!(told.contains("no errors were found"), "{told}");
        }
        let target = scene.temp.path().join("restored").display().to_string();
        restic(&server, &["restore", "latest", "--target", &target]);
        let restored = std::path::Path::new(&target).join("nodes/b1/data/orders-0");
        assert!(content(&restored) == content(&scene.node("b1").join("orders-0")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_restic_makes_in_another_place_is_a_repository_for_kbo() {
    let Some(server) = Server::start() else { return };
    if !has("restic", &["version"]) {
        return;
    }
    let (scene, one) = (Scene::new(), dev());
    let store = stored(&scene, bucket(&server, server.endpoint()));
    backup(&store, &scene, &one, 1).await.unwrap();
    let (from, to) = (place(&server, PREFIX), place(&server, "copy"));
    restic(
        &server,
        &["init", "--copy-chunker-params", "-r", &to, "--from-repo", &from],
    );
    restic(&server, &["copy", "-r", &to, "--from-repo", &from]);
    let copy = Bucket::new(&settings(&server, server.endpoint(), "copy"));
    let copy = scene.store_of(one, Arc::new(copy));
    assert!(ids(&copy).await == [id(1)] && is_whole(&copy, &id(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_lists_the_packs_once_and_a_second_one_uploads_next_to_nothing() {
    let Some(server) = Server::start() else { return };
    let proxy = Proxy::before(&server, |_, _| Fault::None);
    let (scene, one) = (Scene::new(), dev());
    let backend = bucket(&server, format!("http://{}", proxy.address));
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &one, 1).await.unwrap();
    let first = backend.requests().unwrap();
    backup(&store, &scene, &one, 2).await.unwrap();
    store.list().await.unwrap();
    let second = backend.requests().unwrap();
    assert!(second.uploaded - first.uploaded < 300_000, "{first}, then {second}");
    let of_packs = |line: &String| line.contains("list-type") && line.contains("data");
    let listed: Vec<String> = proxy.asked().into_iter().filter(of_packs).collect();
    assert_eq!(listed.len(), 2, "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_finds_packs_that_are_gone_or_others_without_sending_them() {
    let Some(server) = Server::start() else { return };
    let (scene, one) = (Scene::new(), dev());
    let backend = bucket(&server, server.endpoint());
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &one, 1).await.unwrap();
    let asked = |ids: Option<&[_]>| {
        store
            .opened()
            .unwrap()
            .verify_by_server(&one, ids, &mut |_, _| true)
            .unwrap()
    };
    let found = asked(None);
    assert!(found.packs >= 2 && found.unknown == 0, "{found:?}");
    assert_eq!(found.backups, [(id(1), vec![])]);
    let before = backend.requests().unwrap().downloaded;
    asked(Some(&[id(1)]));
    let more = backend.requests().unwrap().downloaded - before;
    assert!(more < 1_000_000, "{more} bytes");

    let packs = backend.list(Kind::Pack).unwrap();
    let largest = packs.iter().max_by_key(|pack| pack.size).unwrap();
    let others = vec![7; usize::try_from(largest.size).unwrap()];
    backend.write(Kind::Pack, &largest.name, &others).unwrap();
    let found = asked(None);
    assert!(found.backups[0].1[0].contains("checksum"), "{found:?}");
    backend.remove(Kind::Pack, &largest.name).unwrap();
    let found = asked(None);
    assert!(found.backups[0].1[0].contains("missing"), "{found:?}");
    let findings = store.opened().unwrap().check(None, &mut |_, _| true).unwrap();
    assert!(
        findings.lines().iter().any(|finding| finding.contains("it is missing")),
        "{findings:?}"
    );
    let inspected = store.inspect(&Reading::Nothing, &mut |_, _| true).unwrap();
    let repaired = inspected.repaired.unwrap().unwrap();
    assert!(repaired.packs == 1 && repaired.kept == 0, "{repaired:?}");
    let found = asked(None);
    assert!(found.backups[0].1[0].contains("not in the index"), "{found:?}");
    backup(&store, &scene, &one, 2).await.unwrap();
    assert!(
        is_whole(&store, &id(2)).await,
        "it has stored again what the bucket had lost"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_a_check_has_found_damaged_is_listed_so_until_it_is_whole_again() {
    let Some(server) = Server::start() else { return };
    let (scene, one) = (Scene::new(), dev());
    let backend = bucket(&server, server.endpoint());
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &one, 1).await.unwrap();
    let packs = backend.list(Kind::Pack).unwrap();
    let largest = packs.iter().max_by_key(|pack| pack.size).unwrap();
    // This one shares the data of that pack, and has its manifest in another.
    backup(&store, &scene, &one, 2).await.unwrap();
    let whole = backend.read(Kind::Pack, &largest.name).unwrap();
    backend.remove(Kind::Pack, &largest.name).unwrap();
    // A store of its own knows no more than another process would.
    let is_good = async || {
        let listed = store.clone().append_only().list().await.unwrap();
        assert!(listed[1].manifest.is_ok());
        listed[1].missing.is_none()
    };
    assert!(!is_good().await, "a listing looks at the packs");
    store
        .clone()
        .append_only()
        .inspect(&Reading::Nothing, &mut |_, _| true)
        .unwrap();
    assert!(!is_good().await);
    backend.write(Kind::Pack, &largest.name, &whole).unwrap();
    assert!(is_good().await);
    store.inspect(&Reading::Nothing, &mut |_, _| true).unwrap();
    assert!(!restic(&server, &["snapshots"]).contains("damaged"));

    backend.remove(Kind::Pack, &largest.name).unwrap();
    store.inspect(&Reading::Nothing, &mut |_, _| true).unwrap();
    assert!(
        !is_good().await,
        "the index has forgotten the pack, and the backup still needs it"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn of_packs_that_others_have_uploaded_the_server_knows_the_size() {
    let Some(server) = Server::start() else { return };
    if !has("aws", &["--version"]) {
        return;
    }
    let (scene, one) = (Scene::new(), dev());
    let backend = bucket(&server, server.endpoint());
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &one, 1).await.unwrap();
    let packs = backend.list(Kind::Pack).unwrap();
    let name = &packs.iter().max_by_key(|pack| pack.size).unwrap().name;
    let whole = backend.read(Kind::Pack, name).unwrap();
    let file = scene.temp.path().join("pack");
    let uploaded = |bytes: &[u8]| {
        std::fs::write(&file, bytes).unwrap();
        let key = format!("{PREFIX}/data/{}/{name}", &name[..2]);
        server.aws(&["put-object", "--key", &key, "--body", file.to_str().unwrap()]);
        let repository = store.opened().unwrap();
        repository.verify_by_server(&one, None, &mut |_, _| true).unwrap()
    };
    let found = uploaded(&whole);
    assert_eq!((found.unknown, &found.backups[..]), (1, &[(id(1), vec![])][..]));
    let found = uploaded(&whole[..100]);
    assert!(
        found.unknown == 0 && found.backups[0].1[0].contains("100 bytes of"),
        "{found:?}"
    );
}

#[test]
fn a_refusal_says_what_to_do_and_nobody_waits_for_it() {
    let Some(server) = Server::start() else { return };
    let told = |change: &dyn Fn(&mut Settings)| {
        let mut settings = settings(&server, server.endpoint(), PREFIX);
        change(&mut settings);
        let bucket = Bucket::new(&settings).waits_at_most(Duration::from_secs(1));
        let opened = Repository::open(Arc::new(bucket), &Secret::new(PASSWORD));
        kbo_core::run::report::chain(&opened.err().unwrap())
    };
    type Change<'a> = &'a dyn Fn(&mut Settings);
    let cases: [(Change<'_>, &str); 5] = [
        (&|_| (), "there is no repository"),
        (
            &|settings| settings.name = "elsewhere".to_owned(),
            "the bucket does not exist",
        ),
        (
            &|settings| {
                let key = r#"{"AccessKeyId":"kbo-test","SecretAccessKey":"hunter2"}"#;
                settings.credentials = Credentials::Command(format!("echo '{key}'"));
            },
            "the secret of the access key is wrong",
        ),
        (
            &|settings| settings.credentials = Credentials::Command("exit 3".to_owned()),
            "s3.credentials_command ended with",
        ),
        (
            &|settings| settings.endpoint = Some("http://127.0.0.1:1".to_owned()),
            "does not answer",
        ),
    ];
    for (change, expected) in cases {
        let told = told(change);
        assert!(
            told.contains(expected) && !told.contains("hunter2"),
            "{expected:?} in {told}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_deletes_only_locks_is_enough_for_a_repository_that_is_append_only() {
    let Some(server) = Server::start() else { return };
    if !has("aws", &["--version"]) {
        return;
    }
    let document = include_str!("../../../docs/object-storage.md");
    let locks = r#""arn:aws:s3:::backups/kafka/locks/*""#;
    assert!(document.contains(&format!("`{locks}`")));
    let policy = documented("json").replacen(
        r#""Action": ["s3:DeleteObject"],
      "Resource": ["arn:aws:s3:::backups/*"]"#,
        &format!(r#""Action": ["s3:DeleteObject"], "Resource": [{locks}]"#),
        1,
    );
    let mut settings = settings(&server, server.endpoint(), "kafka");
    settings.credentials = Credentials::File {
        path: Some(server.protected_by(&policy)),
        profile: None,
    };
    let (scene, one) = (Scene::of(300), dev());
    let backend: Arc<dyn Backend> = Arc::new(Bucket::new(&settings));
    let store = stored(&scene, Arc::clone(&backend)).append_only();
    for second in [1, 2] {
        backup(&store, &scene, &one, second).await.unwrap();
    }
    assert!(is_whole(&store, &id(1)).await && is_restored(&store, &id(2)).await);
    assert_eq!(backend.list(Kind::Lock).unwrap(), []);
    for kind in [Kind::Key, Kind::Snapshot, Kind::Index, Kind::Pack] {
        let refused = backend.remove(kind, &backend.list(kind).unwrap()[0].name).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::PermissionDenied, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_attacker_deletes_and_overwrites_comes_back_by_the_documents_program() {
    let Some(server) = Server::start() else { return };
    if !has("aws", &["--version"]) || !has("python3", &["--version"]) {
        return;
    }
    let of_kbo = server.protected();
    let mut settings = settings(&server, server.endpoint(), PREFIX);
    settings.credentials = Credentials::File {
        path: Some(of_kbo.clone()),
        profile: None,
    };
    let (scene, one) = (Scene::new(), dev());
    let backend: Arc<dyn Backend> = Arc::new(Bucket::new(&settings));
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &one, 1).await.unwrap();

    // With kbo's own key: it hides objects, and removes no version.
    for (number, kind) in (0..).zip([Kind::Key, Kind::Snapshot, Kind::Index, Kind::Pack]) {
        for entry in backend.list(kind).unwrap() {
            match number % 2 {
                0 => backend.remove(kind, &entry.name).unwrap(),
                _ => backend.write(kind, &entry.name, b"pay").unwrap(),
            }
        }
    }
    let open = || Repository::open(Arc::clone(&backend), &Secret::new(PASSWORD));
    open().err().unwrap();

    let is_refused = |command: &mut Command| {
        let command = server.introduced(command).env("AWS_SHARED_CREDENTIALS_FILE", &of_kbo);
        let output = command.env_remove("AWS_ACCESS_KEY_ID").output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("AccessDenied")
    };
    let config = format!("{PREFIX}/config");
    let version = server.aws(&[
        "head-object",
        "--key",
        &config,
        "--query",
        "VersionId",
        "--output",
        "text",
    ]);
    let version = version.trim();
    let several = format!(r#"{{"Objects":[{{"Key":"{config}","VersionId":"{version}"}}]}}"#);
    for attempt in [
        &["delete-object", "--key", &config, "--version-id", version][..],
        &["delete-objects", "--delete", &several],
        &[
            "put-bucket-versioning",
            "--versioning-configuration",
            "Status=Suspended",
        ],
        &["delete-bucket-policy"],
    ] {
        assert!(is_refused(&mut server.aws_command(attempt)), "{attempt:?}");
    }

    let file = scene.temp.path().join("undelete.py");
    std::fs::write(&file, documented("python")).unwrap();
    let undelete = || {
        let mut command = Command::new("python3");
        command.arg(&file).args([BUCKET, PREFIX]);
        command
    };
    assert!(
        is_refused(&mut undelete()),
        "it must not report a success with kbo's key"
    );
    let output = server.introduced(&mut undelete()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let store = scene.store_of(one, Arc::clone(&backend));
    assert!(is_whole(&store, &id(1)).await);
    assert_eq!(
        open()
            .unwrap()
            .check(Some(Part::WHOLE), &mut |_, _| true)
            .unwrap()
            .lines(),
        [""; 0]
    );
}
