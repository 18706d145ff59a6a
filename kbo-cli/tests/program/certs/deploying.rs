//! Deployment of stores to a node, and rollback to the previous ones.

use super::*;

/// A node on this machine with a directory for its stores.
fn deployable() -> Scene {
    let scene = Scene::new((-1, 60));
    fs::create_dir(scene.path("node")).unwrap();
    fs::create_dir(scene.path("data")).unwrap();
    let certs = format!(
        "password_file = {:?}\ndir = {:?}\nmode = \"0640\"\n",
        scene.path("password"),
        scene.path("node/stores")
    );
    let node = format!(
        "[[node]]\nname = \"k1\"\nrole = \"combined\"\ntransport = \"local\"\ndata = {:?}\ncerts_hosts = [\"k1.example.org\"]\n",
        scene.path("data")
    );
    scene.configure(&certs, &node);
    scene
}

#[test]
fn stores_are_put_on_a_node_once_and_those_of_before_come_back() {
    let scene = deployable();
    let node = |name: &str| scene.path("node/stores").join(name);
    assert_eq!(scene.json(&["certs", "deploy"]).0, 3, "nothing is made yet");
    scene.make(&[]);
    let (code, document) = scene.json(&["certs", "deploy", "--dry-run"]);
    assert_eq!(
        (code, document["data"]["changed"].as_bool()),
        (0, Some(true)),
        "{document}"
    );
    assert!(!node("keystore.p12").exists());
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!(
        (code, document["data"]["changed"].as_bool()),
        (0, Some(true)),
        "{document}"
    );
    assert_eq!(document["data"]["serial"], "4d");
    assert_eq!(fs::read(node("keystore.p12")).unwrap(), scene.out("keystore.p12"));
    assert_eq!(fs::read(node("truststore.p12")).unwrap(), scene.out("truststore.p12"));
    let mode = fs::metadata(node("keystore.p12")).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o640);
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!(
        (code, document["data"]["changed"].as_bool()),
        (0, Some(false)),
        "{document}"
    );
    let old = scene.out("keystore.p12");
    scene.renewed(78, (-1, 90));
    scene.make(&[]);
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!(code, 0, "{document}");
    assert_eq!(fs::read(node("keystore.p12")).unwrap(), scene.out("keystore.p12"));
    let (code, document) = scene.json(&["certs", "deploy", "--rollback"]);
    assert_eq!(code, 0, "{document}");
    assert_eq!(fs::read(node("keystore.p12")).unwrap(), old);
    scene.json(&["certs", "deploy", "--rollback"]);
    assert_eq!(fs::read(node("keystore.p12")).unwrap(), scene.out("keystore.p12"));
}

/// This happens when the authority changes.
#[test]
fn a_further_authority_is_no_stranger_to_a_deployment() {
    let scene = deployable();
    let other = Authority::new().root.certificate.to_pem().unwrap();
    fs::write(scene.path("other.pem"), other).unwrap();
    let text = fs::read_to_string(scene.path("kbo.toml")).unwrap();
    let roots = format!("[certs]\nroots = [{:?}]\n", scene.path("other.pem"));
    fs::write(scene.path("kbo.toml"), text.replace("[certs]\n", &roots)).unwrap();
    assert_eq!(scene.make(&[]).0, 0);
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!((code, document["data"]["findings"].as_array()), (0, None), "{document}");
}

#[test]
fn what_was_altered_or_has_expired_since_it_was_made_is_not_deployed() {
    let scene = deployable();
    scene.make(&[]);
    let store = scene.path("out/keystore.p12");
    let whole = fs::read(&store).unwrap();
    fs::write(&store, &whole[..whole.len() - 1]).unwrap();
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!(code, 3, "{document}");
    assert!(
        document["data"]["verdict"]
            .as_str()
            .unwrap()
            .contains("was changed since kbo certs make wrote it")
    );
    scene.renewed(79, (-3, -1));
    assert_eq!(scene.make(&["--force"]).0, 0);
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!(code, 3, "{document}");
    assert!(
        document["data"]["verdict"].as_str().unwrap().contains("expired on"),
        "{document}"
    );
    assert!(!scene.path("node/stores").exists());
    let (code, document) = scene.json(&["certs", "deploy", "--rollback"]);
    assert_eq!(code, 3, "{document}");
    assert_eq!(scene.json(&["certs", "deploy", "--force"]).0, 0);
    assert!(scene.path("node/stores/keystore.p12").exists());
}

#[test]
fn a_node_that_cannot_take_the_files_keeps_them_all_away() {
    let scene = deployable();
    scene.make(&[]);
    fs::remove_dir(scene.path("node")).unwrap();
    fs::write(scene.path("node"), "no folder").unwrap();
    let (code, document) = scene.json(&["certs", "deploy"]);
    assert_eq!(code, 3, "{document}");
    assert_eq!(document["data"]["failures"][0]["node"], "k1", "{document}");
}

#[test]
fn a_container_that_copies_its_stores_once_is_not_said_to_read_them_at_its_next_start() {
    for (mounted, is_copied) in [
        ("/bitnami/kafka/config/certs", true),
        ("/opt/bitnami/kafka/config/certs", false),
    ] {
        let scene = deployable();
        let inspected = serde_json::json!({
            "Id": "k1", "State": { "Status": "exited", "StartedAt": "2026-11-22T03:00:00Z" },
            "Config": { "Cmd": ["/opt/bitnami/scripts/kafka/run.sh"] },
            "Mounts": [{ "Type": "bind", "Source": scene.path("node/stores"), "Destination": mounted }],
        });
        let engine = crate::engines::engine(&scene.path("engine"), inspected);
        let text = fs::read_to_string(scene.path("kbo.toml")).unwrap();
        fs::write(
            scene.path("kbo.toml"),
            format!("{text}[engine]\nsocket = {:?}\n", engine.address),
        )
        .unwrap();
        scene.make(&[]);
        let (code, document) = scene.json(&["certs", "deploy"]);
        let is_warned = document["warnings"].to_string().contains("docker exec k1 rm");
        let is_promised = document["data"]["verdict"].to_string().contains("at its next start");
        assert_eq!((code, is_warned, is_promised), (0, is_copied, !is_copied), "{document}");
    }
}

#[test]
fn a_dry_run_of_a_rollback_has_the_refusals_of_the_rollback() {
    let scene = deployable();
    let [(code, dry), (_, real)] =
        [&["--dry-run"][..], &[]].map(|more| scene.json(&[&["certs", "deploy", "--rollback"], more].concat()));
    assert_eq!((code, &dry["data"]["failures"]), (3, &real["data"]["failures"]));
}
