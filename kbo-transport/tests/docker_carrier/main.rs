//! The Docker carrier with a real engine.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod node;

use std::time::{Duration, Instant};

use kbo_core::inventory::Role;
use kbo_core::ports::node::{NodeContainer, NodeError, NodeErrorKind, StopOutcome, StopRequest};
use kbo_kafka::client::tls::KafkaAccess;
use kbo_node::local::LocalNode;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::docker::{DockerCarrier, DockerSettings, HELPER_LABEL, NODE_LABEL};
use kbo_transport::carriers::{AgentPipe, Carrier};
use node::{Node, docker, engine, succeeds};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const LONG: Duration = Duration::from_secs(120);

async fn refusal(settings: DockerSettings) -> NodeError {
    DockerCarrier::new(settings)
        .open()
        .await
        .err()
        .expect("the connection must be refused")
}

async fn all(pipe: &mut AgentPipe) -> String {
    let mut text = String::new();
    timeout(LONG, pipe.reader.read_to_string(&mut text))
        .await
        .unwrap()
        .unwrap();
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn both_directions_at_once_lose_nothing_and_the_helper_goes() {
    let Some(node) = Node::start() else { return };
    let AgentPipe {
        mut reader,
        mut writer,
        guard,
        ..
    } = node.carrier(&["echo"]).open().await.unwrap();
    assert_eq!(node.helpers().len(), 1);
    let sending = tokio::spawn(async move {
        let mut hash = Sha256::new();
        for n in 0..100u32 {
            let block: Vec<u8> = (0..262_144u32).flat_map(|i| (i * 31 + n).to_le_bytes()).collect();
            hash.update(&block);
            writer.write_all(&block).await.unwrap();
        }
        // Drop the writer without shutting it down. The agent must notice the end anyway.
        hash.finalize()
    });
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 256 * 1024];
    loop {
        let read = timeout(LONG, reader.read(&mut buffer)).await.unwrap().unwrap();
        if read == 0 {
            break;
        }
        hash.update(&buffer[..read]);
    }
    assert_eq!(sending.await.unwrap(), hash.finalize());
    drop(guard);
    assert!(node.no_helper_within(Duration::from_secs(20)).await);
}

#[tokio::test]
async fn the_helper_sees_the_volume_its_neighbourhood_and_the_engine() {
    let Some(node) = Node::start() else { return };
    let mut pipe = node.carrier(&["look"]).open().await.unwrap();
    assert_eq!(pipe.paths, [("/data".to_owned(), "/kbo/m0/_data".to_owned())]);
    assert_eq!(pipe.engine_socket.as_deref(), Some("/kbo/engine.sock"));
    let seen = all(&mut pipe).await;
    assert_eq!(
        seen,
        "uid 0\ncontent kafka\nlinked\nengine\n",
        "{}",
        (pipe.stderr_tail)()
    );
}

#[tokio::test]
async fn what_a_helper_that_freezes_leaves_behind_outlives_it() {
    let Some(node) = Node::start() else { return };
    let mut settings = node.settings(&["outlive"]);
    settings.freezes = true;
    let mut pipe = DockerCarrier::new(settings).open().await.unwrap();
    assert_eq!(all(&mut pipe).await, "", "{}", (pipe.stderr_tail)());
    drop(pipe);
    assert!(node.no_helper_within(Duration::from_secs(20)).await);
    let begun = Instant::now();
    let outlived = || docker(&["exec", &node.name, "/bin/cat", "/data/outlived"]);
    while outlived() != "done" {
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "it ended together with its helper"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_program_is_mounted_if_it_can_run_as_it_is_and_copied_otherwise() {
    let Some(node) = Node::start() else { return };
    // Not so if the tests run in a container beside the engine, or with mounts of their own.
    let proc = |name: &str| std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
    let field = |format| docker(&["inspect", "-f", format, &node.name]);
    let is_here = proc(&format!("{}/cgroup", field("{{.State.Pid}}"))).contains(&field("{{.Id}}"))
        && (0..10).any(|_| proc("1/mountinfo") == proc("self/mountinfo"));
    for (mode, is_capable, is_mounted) in [
        (0o755, false, is_here),
        (0o700, false, false),
        (0o4755, false, false),
        (0o755, true, false),
    ] {
        let settings = node.settings(&["mounts"]);
        let mode = std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(&settings.agent_binary, mode).unwrap();
        // As `setcap cap_dac_read_search=ep` writes it, which only root may.
        let capability = [0x0200_0001, 4, 0, 0, 0].map(u32::to_le_bytes).concat();
        let flags = rustix::fs::XattrFlags::empty();
        if is_capable
            && rustix::fs::setxattr(&settings.agent_binary, "security.capability", &capability, flags).is_err()
        {
            continue;
        }
        let mounts = all(&mut DockerCarrier::new(settings).open().await.unwrap()).await;
        assert!(mounts.contains(" /kbo/m0 "), "{mounts}");
        assert_eq!(mounts.contains(" /kbo-agent ro,"), is_mounted, "{mounts}");
    }
}

#[tokio::test]
async fn complaints_and_status_come_back() {
    let Some(node) = Node::start() else { return };
    let mut pipe = node.carrier(&["fail"]).open().await.unwrap();
    assert_eq!(all(&mut pipe).await, "");
    assert_eq!((pipe.stderr_tail)(), "this cannot be done\n(ended with status 3)");
    let mut pipe = node.carrier(&["flood"]).open().await.unwrap();
    assert_eq!(all(&mut pipe).await, "done\n");
    assert!((pipe.stderr_tail)().len() <= 4096);
}

#[tokio::test]
async fn dropping_the_pipe_ends_the_helper() {
    let Some(node) = Node::start() else { return };
    for role in ["echo", "busy"] {
        let mut pipe = node.carrier(&[role]).open().await.unwrap();
        if role == "busy" {
            pipe.reader.read_u8().await.unwrap();
        }
        assert_eq!(node.helpers().len(), 1);
        drop(pipe);
        assert!(node.no_helper_within(Duration::from_secs(30)).await, "{role}");
    }
}

#[tokio::test]
async fn helpers_that_ended_are_swept_and_running_ones_stay() {
    let Some(node) = Node::start() else { return };
    let label = format!("{NODE_LABEL}={}", node.name);
    let helper = |name: &str, command: &[&str]| {
        let name = format!("{}-{name}", node.name);
        let flag = format!("{HELPER_LABEL}=1");
        let mut arguments = vec![
            "run",
            "-d",
            "--name",
            &name,
            "--network",
            "none",
            "--label",
            &flag,
            "--label",
            &label,
            node::IMAGE,
        ];
        arguments.extend(command);
        succeeds(&arguments);
    };
    helper("ended", &["/bin/sh", "-c", "exit 0"]);
    helper("runs", &["/bin/sleep", "1000"]);
    let end = Instant::now() + Duration::from_secs(20);
    while docker(&[
        "ps",
        "-aq",
        "--filter",
        "status=exited",
        "--filter",
        &format!("label={label}"),
    ])
    .is_empty()
    {
        assert!(Instant::now() < end);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    drop(node.carrier(&["echo"]).open().await.unwrap());
    let names = node.helpers();
    assert!(
        names.iter().any(|name| name.ends_with("-runs")) && !names.iter().any(|name| name.ends_with("-ended")),
        "{names:?}"
    );
}

#[tokio::test]
async fn what_is_not_there_is_named_with_a_hint() {
    let Some(node) = Node::start() else { return };
    let mut settings = node.settings(&["echo"]);
    settings.container = "kbo-no-such-container".into();
    let error = refusal(settings).await;
    assert_eq!(error.kind, NodeErrorKind::State);
    assert!(
        error.message.contains("kbo-no-such-container") && error.hint.is_some(),
        "{error:?}"
    );

    let mut settings = node.settings(&["echo"]);
    settings.dirs.push("/somewhere/else".into());
    // It may be a log dir without a volume, which only the agent can tell.
    let paths = DockerCarrier::new(settings).open().await.unwrap().paths;
    let is_placed = |(dir, seen): &(String, String)| dir == "/somewhere/else" && seen.starts_with("/kbo/");
    assert!(paths.iter().any(is_placed), "{paths:?}");
    kbo_transport::carriers::docker::helpers_gone().await;

    let mut settings = node.settings(&["echo"]);
    settings.socket_on_engine = Some("/nonexistent/docker.sock".into());
    let error = refusal(settings).await;
    assert_eq!(error.kind, NodeErrorKind::Engine);
    assert!(
        error.message.contains("/nonexistent/docker.sock") && error.hint.is_some(),
        "{error:?}"
    );

    let mut settings = node.settings(&["echo"]);
    settings.helper_image = Some("kbo-no-such-image:1".into());
    let error = refusal(settings).await;
    assert!(
        error.message.contains("kbo-no-such-image") && error.hint.is_some(),
        "{error:?}"
    );

    let mut settings = node.settings(&["echo"]);
    std::fs::write(node.dir.path().join("broken"), "#!/nonexistent\n").unwrap();
    settings.agent_binary = node.dir.path().join("broken");
    // Some runtimes report the problem when they start the container, others only afterwards.
    match DockerCarrier::new(settings).open().await {
        Err(error) => assert_eq!(error.kind, NodeErrorKind::Engine),
        Ok(mut pipe) => {
            assert_eq!(all(&mut pipe).await, "");
            assert!((pipe.stderr_tail)().contains("kbo-agent"), "{}", (pipe.stderr_tail)());
        }
    }
    assert!(
        node.no_helper_within(Duration::from_secs(20)).await,
        "{:?}",
        node.helpers()
    );
}

#[tokio::test]
async fn a_program_for_another_processor_sends_the_one_of_its_package() {
    let Some(node) = Node::start() else { return };
    let (mut settings, package) = (node.settings(&["echo"]), node.dir.path().join("package"));
    let mut packing = std::process::Command::new("sh");
    packing
        .args(["-ec", include_str!("../package.sh"), "sh"])
        .args([&package, &settings.agent_binary]);
    assert!(packing.status().unwrap().success());
    settings.agent_binary = package.join("bin/kbo");
    let mut pipe = DockerCarrier::new(settings).open().await.unwrap();
    pipe.writer.write_all(b"it runs").await.unwrap();
    pipe.writer.shutdown().await.unwrap();
    assert_eq!(all(&mut pipe).await, "it runs");
}

#[tokio::test]
async fn a_dynamic_program_runs_on_its_own_libraries_in_an_image_with_or_without_any() {
    let Some(node) = Node::start() else { return };
    let tar = node.dir.path().join("empty.tar");
    std::fs::write(&tar, [0; 1024]).unwrap();
    docker(&["import", tar.to_str().unwrap(), "kbo-test/empty:1"]);
    for image in [None, Some("kbo-test/empty:1".to_owned())] {
        let mut settings = node.settings(&["/proc/self/maps"]);
        settings.agent_binary = "/bin/cat".into();
        settings.helper_image = image;
        let mut pipe = DockerCarrier::new(settings).open().await.unwrap();
        let maps = all(&mut pipe).await;
        assert!(
            maps.contains("/kbo-agent.lib/libc.so.6"),
            "{maps}{}",
            (pipe.stderr_tail)()
        );
    }
}

#[tokio::test]
async fn a_container_that_was_not_listening_yet_is_asked_again_to_end() {
    let Some(node) = Node::said(Node::prepared()) else {
        return;
    };
    // Like a Java that is just starting, it has no handler for SIGTERM at first.
    let command = "sleep 2; trap 'exit 3' TERM; while :; do sleep 0.2; done";
    node.run(&[], &["/bin/sh", "-c", command]).unwrap();
    let spec = NodeSpec {
        node: "kafka-1".parse().unwrap(),
        role: Role::Broker,
        container: node.name.clone(),
        engine_socket: engine(),
        dirs: Vec::new(),
        hosts: Vec::new(),
        kafka: KafkaAccess::default(),
        engine_paths: Vec::new(),
        seen_paths: Vec::new(),
        unit: None,
        runner: Default::default(),
        companion: None,
    };
    let request = StopRequest {
        run: "20261221T223244Z".parse().unwrap(),
        timeout: Duration::from_secs(60),
        may_lack_quorum: false,
        lease: None,
    };
    let stopped = LocalNode::new(spec, None).stop(&request).await;
    assert_eq!(stopped.unwrap(), StopOutcome::Stopped);
    let status = docker(&["inspect", "--format", "{{.State.ExitCode}}", &node.name]);
    assert_eq!(status, "3", "it was killed");
}

#[tokio::test]
async fn an_engine_that_is_not_there_is_unreachable() {
    let settings = |host: &str| DockerSettings::new(host, "kafka", vec![]);
    let error = refusal(settings("unix:///nonexistent/engine.sock")).await;
    assert_eq!(error.kind, NodeErrorKind::Unreachable);
    assert!(
        error.message.contains("/nonexistent/engine.sock") && error.hint.is_some(),
        "{error:?}"
    );
    let error = refusal(settings("tcp://127.0.0.1:1")).await;
    assert_eq!(error.kind, NodeErrorKind::Unreachable);
    assert!(error.hint.is_some(), "{error:?}");
    let error = refusal(settings("ssh://somewhere")).await;
    assert_eq!(error.kind, NodeErrorKind::Engine);
    assert!(error.hint.unwrap().contains("ssh -N -L"));
}

#[tokio::test]
async fn an_engine_over_tcp_will_do() {
    let Some(node) = Node::start() else { return };
    // A relay to the engine's socket simulates a remote engine.
    let socket = engine().trim_start_matches("unix://").to_owned();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut settings = node.settings(&["echo"]);
    settings.host = format!("tcp://{}", listener.local_addr().unwrap());
    settings.socket_on_engine = Some(socket.clone());
    let relay = tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let mut to = tokio::net::UnixStream::connect(&socket).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
        }
    });
    let mut pipe = DockerCarrier::new(settings).open().await.unwrap();
    pipe.writer.write_all(b"hello").await.unwrap();
    pipe.writer.shutdown().await.unwrap();
    assert_eq!(all(&mut pipe).await, "hello");
    relay.abort();
}
