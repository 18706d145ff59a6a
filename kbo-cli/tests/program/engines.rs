//! Engines other than Docker, played by a mock.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::mock::Mock;
use crate::scene::Scene;

/// An engine with one container, `k1`, which stays as it is.
pub(crate) fn engine(socket: &Path, inspected: Value) -> Mock {
    Mock::on_socket(socket, move |request| {
        let path = request.target.split('?').next().unwrap();
        let answer = match path.rsplit('/').take(2).collect::<Vec<_>>()[..] {
            ["version", _] => json!({ "Version": "5.5.0", "ApiVersion": "1.41" }),
            ["json", "k1"] => inspected.clone(),
            ["json", "containers"] => json!([{ "Id": "k1", "State": inspected["State"]["Status"] }]),
            ["start", "k1"] => return (204, vec![]),
            _ => return (404, vec![]),
        };
        (200, answer.to_string().into())
    })
}

#[test]
fn a_container_in_a_state_that_only_podman_has_is_seen_and_started() {
    for (state, seen) in [
        (json!({ "Status": "stopped", "Running": false }), "stopped"),
        (json!({ "Status": "initialized", "Running": false }), "stopped"),
        (
            json!({ "Status": "exited", "Health": { "Status": "stopped" } }),
            "stopped",
        ),
        (
            json!({ "Status": "running", "Health": { "Status": "reset" } }),
            "running",
        ),
    ] {
        let scene = Scene::new();
        let at = |name: &str| scene.temp.path().join(name);
        let variables = [
            "KAFKA_PROCESS_ROLES=broker,controller",
            "KAFKA_NODE_ID=1",
            "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:1",
        ];
        let inspected = json!({
            "Id": "k1", "Name": "/k1", "State": state, "HostConfig": { "RestartPolicy": { "Name": "never" } },
            "Config": { "Image": "apache/kafka:4.1.1", "Cmd": ["/etc/kafka/docker/run"], "Env": variables },
        });
        let engine = engine(&at("engine"), inspected);
        fs::create_dir(at("data")).unwrap();
        let text = format!(
            "[cluster]\nname = \"podman\"\n[storage]\ncold = {:?}\n[engine]\nsocket = {:?}\n[kafka]\nready_timeout_seconds = 1\n\
             [[node]]\nname = \"k1\"\nrole = \"combined\"\ntransport = \"local\"\ndata = {:?}\n",
            at("store"),
            engine.address,
            at("data")
        );
        fs::write(at("kbo.toml"), text).unwrap();
        let (_, status) = scene.json(&["status"]);
        assert_eq!(status["data"]["nodes"][0]["state"], seen, "{status}");
        if seen == "stopped" {
            // No Kafka answers, so the start fails in the end.
            let (_, started) = scene.json(&["start"]);
            let requests = engine.requests();
            assert!(
                requests.iter().any(|request| request.target.contains("/k1/start")),
                "{started}"
            );
        }
    }
}
