//! What providers of buckets do, played by mocks: servers without conditional writes, and the service for a machine's role.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};

use crate::mock::{Mock, Request, Response};
use crate::scene::Scene;

/// An empty bucket `backups`, also as a proxy would be asked for it. `refusal` answers in its place.
fn bucket(refusal: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static) -> Mock {
    let objects = Mutex::new(BTreeMap::<String, Vec<u8>>::new());
    Mock::on_loopback(move |request| {
        if let Some(refusal) = refusal(request) {
            return refusal;
        }
        let mut objects = objects.lock().unwrap();
        let Some((_, rest)) = request.target.split_once("/backups") else {
            return (404, vec![]);
        };
        let key = rest.trim_start_matches('/').to_owned();
        match (request.method.as_str(), rest.split_once("prefix=")) {
            ("GET", Some((_, prefix))) => {
                let prefix = prefix.split('&').next().unwrap().replace("%2F", "/");
                let listed = objects
                    .iter()
                    .filter(|(key, _)| key.starts_with(&prefix))
                    .map(|(key, bytes)| {
                        let time = "<LastModified>2026-11-22T03:00:00Z</LastModified>";
                        format!(
                            "<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>",
                            bytes.len()
                        )
                    });
                (
                    200,
                    format!("<ListBucketResult>{}</ListBucketResult>", listed.collect::<String>()).into(),
                )
            }
            ("GET", None) => objects.get(&key).map_or((404, vec![]), |bytes| (200, bytes.clone())),
            ("PUT", _) if request.head.contains("if-none-match") && objects.contains_key(&key) => (412, vec![]),
            ("PUT", _) => {
                objects.insert(key, request.body.clone());
                (200, vec![])
            }
            _ => (400, vec![]),
        }
    })
}

/// The service for a role, whose keys are always about to expire. `fault` may answer in its place.
fn role(fault: impl Fn() -> Option<Response> + Send + Sync + 'static) -> Mock {
    Mock::on_loopback(move |request| {
        let until = Timestamp::now() + SignedDuration::from_mins(4);
        let key =
            format!(r#"{{"AccessKeyId":"of-the-role","SecretAccessKey":"s","Token":"t","Expiration":"{until}"}}"#);
        let body = if request.target.ends_with("/kbo") {
            key
        } else {
            "kbo".to_owned()
        };
        fault().unwrap_or((200, body.into()))
    })
}

fn scene(s3: &str) -> Scene {
    let scene = Scene::new();
    scene.configure(&format!("[s3]\n{s3}\n"));
    let file = scene.temp.path().join("kbo.toml");
    let more = "[storage]\nrepository = \"s3://backups/kafka\"\nencryption = \"none\"\n";
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("[storage]\n", more)).unwrap();
    scene
}

/// kbo on a machine whose only key is that of its role, which is always asked at the mock.
fn with_role(scene: &Scene, role: &Mock, arguments: &[&str]) -> Command {
    let mut command = scene.command(arguments);
    for (name, _) in
        std::env::vars().filter(|(name, _)| name.starts_with("AWS_") || name.to_lowercase().ends_with("_proxy"))
    {
        command.env_remove(name);
    }
    command
        .env("AWS_METADATA_ENDPOINT", &role.address)
        .env_remove("AWS_EC2_METADATA_DISABLED");
    command
}

/// Whether it succeeded, and what it printed.
fn ran(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    (
        output.status.success(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

const INIT: [&str; 2] = ["repository", "init"];

#[test]
fn a_repository_is_made_once_on_a_server_without_conditional_writes() {
    for status in [501, 400] {
        let refusal = (status, b"<Error><Code>NotImplemented</Code></Error>".to_vec());
        let server = bucket(move |request| request.head.contains("if-none-match").then(|| refusal.clone()));
        let (scene, role) = (scene(&format!("endpoint = {:?}", server.address)), role(|| None));
        let (is_done, said) = ran(&mut with_role(&scene, &role, &INIT));
        assert!(is_done && said.contains("never run two"), "{said}");
        let (is_done, said) = ran(&mut with_role(&scene, &role, &INIT));
        assert!(!is_done && said.contains("already exists"), "{said}");
        let (is_done, said) = ran(&mut with_role(&scene, &role, &["repository", "key", "list"]));
        assert!(is_done, "{said}");
    }
}

#[test]
fn the_role_is_never_asked_through_a_proxy() {
    let (proxy, role) = (bucket(|_| None), role(|| None));
    let scene = scene(&format!("endpoint = {0:?}\nproxy = {0:?}", proxy.address));
    let (is_done, said) = ran(with_role(&scene, &role, &INIT).env("http_proxy", &proxy.address));
    assert!(is_done, "{said}");
    for request in proxy.requests() {
        let is_for_bucket = request.target.starts_with(&format!("{}/backups", proxy.address));
        assert!(
            is_for_bucket && request.head.contains("of-the-role"),
            "{}",
            request.target
        );
    }
}

#[test]
fn a_role_that_is_forbidden_or_absent_is_no_key_and_no_missing_repository() {
    let (server, role) = (bucket(|_| None), role(|| Some((404, vec![]))));
    let scene = scene(&format!("endpoint = {:?}", server.address));
    let (is_done, said) = ran(with_role(&scene, &role, &INIT).env("AWS_EC2_METADATA_DISABLED", "TRUE"));
    assert!(
        !is_done && said.contains("there is no access key") && role.requests().is_empty(),
        "{said}"
    );
    let (is_done, said) = ran(&mut with_role(&scene, &role, &["repository", "stats"]));
    assert!(
        !is_done && said.contains("there is no access key") && server.requests().is_empty(),
        "{said}"
    );
}

#[test]
fn a_renewal_that_is_slow_and_fails_does_not_end_the_work() {
    let (is_busy, begun) = (Arc::new(AtomicBool::new(false)), Instant::now());
    let has_begun = Arc::clone(&is_busy);
    // The first request takes until the key is due for renewal.
    let server = bucket(move |_| {
        if !has_begun.swap(true, Ordering::Relaxed) {
            std::thread::sleep(Duration::from_secs(11));
        }
        None
    });
    let role = role(move || {
        is_busy.load(Ordering::Relaxed).then(|| {
            std::thread::sleep(Duration::from_secs(3));
            (403, vec![])
        })
    });
    let scene = scene(&format!("endpoint = {:?}", server.address));
    let (is_done, said) = ran(&mut with_role(&scene, &role, &INIT));
    assert!(is_done, "{said}");
    let renewals = role.requests().len() as u64 - 3;
    assert!((1..=begun.elapsed().as_secs() / 10).contains(&renewals), "{renewals}");
}
