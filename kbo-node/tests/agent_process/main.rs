//! Tests the agent as a process, and the real container engine.
//!
//! This program uses no test harness. It is the test, the agent that the test starts, the client that gets killed, and
//! the process in the container. Without arguments it runs the tests.

#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod carriers;
#[expect(dead_code, reason = "the tests of the Docker carrier use the rest")]
#[path = "../../../kbo-transport/tests/docker_carrier/node.rs"]
mod docker_node;
mod engine;
mod freezing;
mod pod;
#[expect(dead_code, reason = "the tests of the SSH carrier use the rest")]
#[path = "../../../kbo-transport/tests/ssh_carrier/sshd.rs"]
mod sshd;
mod systemd;

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use engine::FileEngine;
use kbo_core::agent::{AgentTimes, UndoLimits};
use kbo_core::inventory::{Dataset, DirSpec, Role};
use kbo_core::ports::node::{
    ContainerState, FactsRequest, Lease, NodeContainer, NodeData, NodeError, NodeErrorKind, NodeLease, StartOutcome,
    StopOutcome, StopRequest,
};
use kbo_kafka::client::tls::KafkaAccess;
use kbo_node::agent::serve::AgentLimits;
use kbo_node::agent::stdio::serve_stdio;
use kbo_node::local::{EngineSocket, Runtime, serve_switch};
use kbo_transport::agent::RemoteNode;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::process::ChildCarrier;
use kbo_transport::engine_api::sockets::DOCKER_SOCKET;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    match arguments.first().map(String::as_str) {
        Some("agent") => {
            let served = runtime.block_on(agent(arguments.get(1).map(Path::new)));
            std::process::exit(i32::from(served.is_err()));
        }
        Some("client") => runtime.block_on(client(Path::new(&arguments[1]))),
        Some("freezing") => runtime.block_on(freezing::freeze(Path::new(&arguments[1]))),
        Some("freeze-agent") => serve_switch().unwrap(),
        Some("job-agent") => runtime.block_on(kbo_node::agent::keeper::keep_job()).unwrap(),
        Some("pods") => runtime.block_on(carriers::a_pod_conforms(&arguments[1])),
        Some("foreign-pod") => runtime.block_on(pod::gets_the_program_of_its_architecture(&arguments[1])),
        Some("sleep") => runtime.block_on(sleep_until_told()),
        // Arguments of a test harness: `--list`, or a filter, which matches nothing here.
        Some("--list") => {}
        _ => {
            runtime.block_on(a_child_serves_and_ends());
            println!("a child serves and ends: ok");
            runtime.block_on(a_killed_client_leaves_a_running_container());
            println!("a killed client leaves a running container: ok");
            runtime.block_on(freezing::a_frozen_node_runs_again_whoever_is_gone());
            runtime.block_on(a_program_that_is_no_agent_is_shown());
            println!("the output of a program that is not an agent is shown: ok");
            runtime.block_on(an_engine_that_is_not_there_is_said_so());
            println!("a missing engine is reported: ok");
            runtime.block_on(a_real_engine_obeys());
            runtime.block_on(carriers::every_carrier_conforms());
        }
    }
}

/// With a folder it has the container that is a file there, else those of the real engine.
async fn agent(dir: Option<&Path>) -> Result<(), NodeError> {
    let undo = UndoLimits {
        poll: Duration::from_millis(50),
        ready: Duration::from_millis(100),
        settle: Duration::from_millis(100),
        ..UndoLimits::default()
    };
    let engine = dir.map(|dir| -> Arc<dyn Runtime> {
        std::fs::write(dir.join("agent.pid"), std::process::id().to_string()).unwrap();
        Arc::new(FileEngine::new(dir))
    });
    serve_stdio(AgentLimits {
        engine,
        times: AgentTimes {
            undo,
            ..AgentTimes::default()
        },
        ..AgentLimits::default()
    })
    .await
}

fn node(dir: &Path) -> RemoteNode<ChildCarrier> {
    let own = std::env::current_exe().unwrap();
    let carrier = ChildCarrier::new(own, [OsString::from("agent"), dir.into()]);
    RemoteNode::new(spec(dir, "b1", "/nowhere"), carrier)
}

fn spec(dir: &Path, container: &str, socket: &str) -> NodeSpec {
    let data = dir.join("node/data");
    NodeSpec {
        unit: None,
        runner: Default::default(),
        companion: None,
        engine_paths: Vec::new(),
        seen_paths: Vec::new(),
        node: "b1".parse().unwrap(),
        role: Role::Broker,
        container: container.to_owned(),
        engine_socket: socket.to_owned(),
        dirs: vec![DirSpec {
            name: None,
            dataset: Dataset::Data,
            label: data.to_string_lossy().into_owned(),
            path: data,
            of_companion: false,
        }],
        hosts: Vec::new(),
        kafka: KafkaAccess::default(),
    }
}

fn stop_request(grace: Duration) -> StopRequest {
    StopRequest {
        run: "20261122T030000Z".parse().unwrap(),
        timeout: Duration::from_secs(30),
        may_lack_quorum: false,
        lease: Some(Lease {
            turn: Default::default(),
            grace,
        }),
    }
}

fn node_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("node/data")).unwrap();
    std::fs::write(dir.path().join("container"), "running").unwrap();
    dir
}

fn container(dir: &Path) -> String {
    let text = std::fs::read_to_string(dir.join("container")).unwrap();
    text.split(' ').next().unwrap_or_default().to_owned()
}

fn lives(pid: &str) -> bool {
    // A zombie is dead.
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(20), "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn a_child_serves_and_ends() {
    let dir = node_dir();
    let node = node(dir.path());
    let facts = node
        .facts(&FactsRequest {
            datasets: vec![Dataset::Data],
        })
        .await
        .unwrap();
    assert_eq!(facts.dirs.len(), 1);
    assert_eq!(
        node.stop(&stop_request(Duration::from_secs(1))).await.unwrap(),
        StopOutcome::Stopped
    );
    let pid = std::fs::read_to_string(dir.path().join("agent.pid")).unwrap();
    assert!(lives(&pid));
    node.release().await.unwrap();
    until("the agent ends", || !lives(&pid)).await;
    assert_eq!(container(dir.path()), "stopped");
    assert!(!dir.path().join("node/.kbo").exists());
}

/// Stops the container, reports this, and waits to be killed.
async fn client(dir: &Path) {
    let node = node(dir);
    node.stop(&stop_request(Duration::from_millis(500))).await.unwrap();
    println!("stopped");
    std::future::pending::<()>().await;
}

async fn a_killed_client_leaves_a_running_container() {
    let dir = node_dir();
    let own = std::env::current_exe().unwrap();
    let mut client = Command::new(own)
        .arg("client")
        .arg(dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(client.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert_eq!(line, "stopped\n");
    assert_eq!(container(dir.path()), "stopped");
    let pid = std::fs::read_to_string(dir.path().join("agent.pid")).unwrap();
    // A closing login session sends the same signal.
    assert!(Command::new("kill").args(["-HUP", &pid]).status().unwrap().success());
    client.kill().unwrap();
    client.wait().unwrap();
    until("the container runs", || container(dir.path()) == "running").await;
    until("the agent ends", || !lives(&pid)).await;
    let left = engine::left(&dir.path().join("node/.kbo"));
    assert!(left.iter().all(|name| name.ends_with(".undone")), "{left:?}");
}

async fn a_program_that_is_no_agent_is_shown() {
    let dir = node_dir();
    let carrier = ChildCarrier::new(
        "/bin/sh",
        ["-c", "echo sudo: a terminal is required >&2; exit 1"].map(OsString::from),
    );
    let error = RemoteNode::new(spec(dir.path(), "b1", ""), carrier)
        .state()
        .await
        .unwrap_err();
    assert_eq!(error.kind, NodeErrorKind::Agent);
    assert!(error.message.contains("a terminal is required"), "{}", error.message);
    let error = RemoteNode::new(spec(dir.path(), "b1", ""), ChildCarrier::new("/nowhere/kbo", []))
        .state()
        .await;
    assert!(error.unwrap_err().message.contains("/nowhere/kbo"));
}

async fn an_engine_that_is_not_there_is_said_so() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("docker.sock");
    let error = EngineSocket::new(&path.to_string_lossy()).facts().await.unwrap_err();
    assert!(
        error.kind == NodeErrorKind::Engine && error.message.contains("no such socket"),
        "{error:?}"
    );
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let error = EngineSocket::new(&path.to_string_lossy()).facts().await.unwrap_err();
    assert!(
        error.kind == NodeErrorKind::Engine && error.message.contains("nothing listens"),
        "{error:?}"
    );
    assert!(error.hint.is_some());
}

/// The process in the container. It exits one second after the stop signal, since Kafka does not exit immediately,
/// either.
async fn sleep_until_told() {
    let mut told = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).unwrap();
    told.recv().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Removes the container and its image, even if the test fails.
struct Cleanup(String);

impl Drop for Cleanup {
    fn drop(&mut self) {
        let _ = docker(&["rm", "-f", &self.0]);
        let _ = docker(&["rmi", "-f", &self.0]);
    }
}

fn docker(arguments: &[&str]) -> Option<String> {
    let output = Command::new("docker")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

async fn a_real_engine_obeys() {
    if !kbo_testing::needs::lab() {
        return;
    }
    if !Path::new(DOCKER_SOCKET).exists() || docker(&["version"]).is_none() {
        kbo_testing::needs::left_out(&format!("no Docker engine answers at {DOCKER_SOCKET}"));
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::copy(std::env::current_exe().unwrap(), dir.path().join("main")).unwrap();
    let name = format!("kbo-test-engine-{}", std::process::id());
    let _cleanup = Cleanup(name.clone());
    let tarball = dir.path().join("rootfs.tar");
    let packed = Command::new("tar")
        .arg("-C")
        .arg(dir.path())
        .arg("-cf")
        .arg(&tarball)
        .arg("main")
        .status()
        .unwrap();
    assert!(packed.success());
    docker(&["import", &tarball.to_string_lossy(), &name]).expect("import");
    let run = [
        "run",
        "-d",
        "--name",
        &name,
        "--restart",
        "always",
        "--stop-timeout",
        "1",
        "-e",
        "A_PASSWORD=hunter2",
        "-e",
        "B=c",
    ];
    docker(&[&run[..], &["-v", "/tmp:/there:ro", &name, "/main", "sleep"]].concat()).expect("run");

    let engine = EngineSocket::new(DOCKER_SOCKET);
    let facts = engine.facts().await.unwrap();
    println!("  engine: {} (API {})", facts.version, facts.api);
    a_container_is_described_without_its_secrets(&engine, &name).await;
    a_container_is_stopped_and_started(&engine, &name).await;
    a_restarting_container_is_stopped(&engine, &name).await;
    println!("a real engine obeys: ok");
}

async fn a_container_is_described_without_its_secrets(engine: &EngineSocket, name: &str) {
    let found = engine.inspect(name).await.unwrap().unwrap();
    assert_eq!(
        (found.facts.state, found.facts.restart_policy.as_str()),
        (ContainerState::Running, "always")
    );
    assert!(
        found
            .facts
            .mounts
            .iter()
            .any(|mount| mount.source == "/tmp" && mount.destination == "/there" && !mount.writable)
    );
    assert!(found.env.contains(&("A_PASSWORD".to_owned(), "hunter2".to_owned())));
    assert!(found.env.contains(&("B".to_owned(), "c".to_owned())));
    let definition = found.facts.definition.to_string();
    assert!(!definition.contains("hunter2") && definition.contains("A_PASSWORD") && definition.contains("B=c"));
    assert!(!format!("{found:?}").contains("hunter2"));
    assert_eq!(found.command, ["/main", "sleep"]);
    assert_eq!(
        engine
            .inspect("kbo-test-no-such-container")
            .await
            .unwrap()
            .map(|found| found.facts.id),
        None
    );
    assert!(engine.inspect("../../images/json?x").await.is_err());
}

/// The timeout of the request must apply, not the container's own of one second. And a stopped container with this
/// restart policy must stay stopped.
async fn a_container_is_stopped_and_started(engine: &EngineSocket, name: &str) {
    let begun = Instant::now();
    assert_eq!(engine.start(name).await.unwrap(), StartOutcome::AlreadyRunning);
    engine.stop(name, Duration::from_secs(30)).await.unwrap();
    assert!(begun.elapsed() >= Duration::from_millis(900), "it was killed");
    let code = docker(&["inspect", "-f", "{{.State.ExitCode}}", name]).unwrap();
    assert_eq!(code, "0", "it was killed");
    assert_eq!(
        engine.inspect(name).await.unwrap().unwrap().facts.state,
        ContainerState::Stopped
    );
    engine.stop(name, Duration::from_secs(30)).await.unwrap();
    assert_eq!(engine.start(name).await.unwrap(), StartOutcome::Started);
    assert_eq!(
        engine.inspect(name).await.unwrap().unwrap().facts.state,
        ContainerState::Running
    );
}

/// A container that keeps exiting and restarting can be stopped, too.
async fn a_restarting_container_is_stopped(engine: &EngineSocket, name: &str) {
    docker(&["rm", "-f", name]).expect("rm");
    docker(&[
        "run",
        "-d",
        "--name",
        name,
        "--restart",
        "always",
        name,
        "/main",
        "--list",
    ])
    .expect("run");
    until("the container restarts", || {
        docker(&["inspect", "-f", "{{.State.Status}}", name]).as_deref() == Some("restarting")
    })
    .await;
    assert!(engine.inspect(name).await.unwrap().unwrap().facts.state.is_up());
    engine.stop(name, Duration::from_secs(10)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(
        engine.inspect(name).await.unwrap().unwrap().facts.state,
        ContainerState::Stopped
    );
}
