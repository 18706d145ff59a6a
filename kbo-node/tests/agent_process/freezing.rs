//! A frozen container runs again, whoever is gone: with real processes, and a real cgroup.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{Fence, FenceReport, FenceRequest};

use super::{lives, node, node_dir, until};

#[expect(dead_code, reason = "the tests of the library use the rest")]
#[path = "../../../kbo-node/src/local/freeze/freezer/testing.rs"]
pub(crate) mod testing;

/// The container id by which an agent finds the process of `Frozen::each(test)`. It names the group around it, because
/// other tests have containers with the same id.
pub(crate) fn id_of(test: &str) -> String {
    format!("kbo-test-{}-{test}", std::process::id())
}

/// Long enough to see that the container stands still.
const LIMIT: Duration = Duration::from_secs(3);

/// Freezes the container, reports this, and waits to be killed. It is the central machine.
pub(crate) async fn freeze(dir: &Path) {
    let (node, run) = (node(dir), "20261122T030000Z".parse().unwrap());
    let link = FenceRequest::Link {
        run,
        datasets: vec![Dataset::Data],
        limit: LIMIT,
    };
    assert_eq!(node.fence(&link).await, Ok(FenceReport::Linked));
    let run = link.run().clone();
    assert_eq!(node.fence(&FenceRequest::Freeze { run }).await, Ok(FenceReport::Frozen));
    println!("frozen");
    std::future::pending::<()>().await;
}

pub(crate) async fn a_frozen_node_runs_again_whoever_is_gone() {
    let signal = |name: &str, pid: &str| Command::new("kill").args([name, pid]).status().unwrap().success();
    for gone in ["the agent", "the centre", "both", "the connection"] {
        let Some(container) = testing::Frozen::each("gone").pop() else {
            return;
        };
        let dir = node_dir();
        std::fs::write(dir.path().join("id"), id_of("gone")).unwrap();
        let mut centre = Command::new(std::env::current_exe().unwrap())
            .arg("freezing")
            .arg(dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(centre.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "frozen\n");
        assert!(container.stands(), "{gone}: it was not frozen");
        let agent = std::fs::read_to_string(dir.path().join("agent.pid")).unwrap();
        match gone {
            "the agent" => assert!(signal("-KILL", &agent)),
            "the centre" => centre.kill().unwrap(),
            "both" => assert!(signal("-STOP", &agent) && centre.kill().is_ok() && signal("-KILL", &agent)),
            // Nothing comes any more, and nobody is told.
            _ => assert!(signal("-STOP", &centre.id().to_string())),
        }
        assert!(container.runs(), "{gone}: it stays frozen");
        centre.kill().unwrap();
        centre.wait().unwrap();
        // One that has lost its client waits for it to come back.
        signal("-KILL", &agent);
        until("the agent ends", || !lives(&agent)).await;
    }
    println!("a frozen node runs again, whoever is gone: ok");
}
