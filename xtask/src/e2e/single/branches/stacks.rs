//! The rest of a test's stack reaches a branch: from containers, at a fixed address, and on an engine of another machine.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Project, SOON, Scene, states};
use crate::e2e::branch::start;
use crate::e2e::kbo::Kbo;
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Debian, Machine, Single};

/// The values of `orders` in the seed.
const SEEDED: &str = "1\n2\n3\n";

/// Writes `seed.tar` into kbo's folder.
fn save_seed(kbo: &Kbo, options: &[&str]) -> Result<()> {
    let script = "seq 3 | timeout 60 kcat -b $KAFKA_BOOTSTRAP_SERVERS -P -t orders";
    let args: [&[&str]; 3] = [&["--empty", "--save=seed.tar"], options, &["--", "sh", "-c", script]];
    start(kbo, &args.concat()).map(drop)
}

/// Fails unless a client on this machine reads these values of `orders`.
fn reads(project: &Project<'_>, address: &str, expected: &str) -> Result<()> {
    let found = project.run(Command::new("timeout").args(["60", "kcat", "-b", address, "-Cqe", "-t", "orders"]))?;
    ensure!(found == expected, "{address} serves {found:?}, not {expected:?}");
    Ok(())
}

/// A Compose project with a seed and no broker. Its containers are created, and do not run yet.
struct Stack<'a>(Project<'a>);

impl<'a> Stack<'a> {
    fn new(project: Project<'a>, services: &str) -> Result<Self> {
        let text = format!("services: {services}").replace("IMAGE", &project.node.image);
        fs::write(project.folder.join("compose.yml"), text)?;
        let stack = Self(project);
        save_seed(&stack.0.kbo, &["--image", &stack.0.node.image])?;
        stack.0.compose(&["up", "--no-start"]).map(|_| stack)
    }

    fn network(&self) -> String {
        format!("{}_default", self.0.node.name)
    }

    /// Asks for a branch on the project's network, and returns its address if it gets one.
    fn branch(&self, code: i32, options: &[&str], said: &str) -> Result<String> {
        let network = self.network();
        let args: &[&str] = &[
            "branch",
            "seed.tar",
            "--image",
            &self.0.node.image,
            "--network",
            &network,
        ];
        let ran = self.0.kbo.expect(code, &[args, options].concat())?.says(said)?;
        Ok(ran.stdout.trim().to_owned())
    }

    /// Removes the branches, of which one has a name on the network, and fails if the engine keeps anything of them.
    fn leaves_nothing(&self) -> Result<()> {
        let (node, beside) = (self.0.node, format!("--filter=network={}", self.network()));
        let door = node.docker(&["ps", "--format={{.Names}}", "--filter=label=kbo.forwards", &beside])?;
        let (host, _) = door
            .split_once("-address-")
            .context("no container has the branch's name")?;
        let mounts = "--format={{range .Mounts}}{{.Name}} {{end}}";
        let volumes = node.docker(&["inspect", mounts, host, door.trim()])?;
        ensure!(!volumes.trim().is_empty(), "{host} has no volume");
        for _ in 0..2 {
            self.0
                .kbo
                .expect(0, &["branches", "remove", "--all"])?
                .says("of files in this folder")?;
        }
        wait_until("the containers and volumes of the branches are gone", SOON, || {
            let left = node.docker(&["ps", "--all", "--format={{.Names}}"])? + &node.docker(&["volume", "ls"])?;
            Ok(!left.contains(host) && !volumes.split_whitespace().any(|name| left.contains(name)))
        })
    }
}

impl Drop for Stack<'_> {
    fn drop(&mut self) {
        // After a failure, a branch would keep the project's network.
        let _ = self.0.kbo.run(&["branches", "remove", "--all"]);
    }
}

pub(super) fn fixed_address(scene: &mut Scene) -> Result<()> {
    let services = "{app: {image: 'IMAGE', command: [sleep, infinity]}}";
    let stack = Stack::new(Project::empty(scene)?, services)?;
    let (project, port) = (&stack.0, scene.node.port.to_string());
    project.compose(&["up", "-d"])?;
    let (fixed, inside) = (
        ["--hostname=kafka", "--port", &port, "--with-registry"],
        format!("kafka:{port}"),
    );
    let app_writes = |value: &str| {
        let script = "echo $0 | /opt/kafka/bin/kafka-console-producer.sh --bootstrap-server $1 --topic orders";
        project.compose(&["exec", "-T", "app", "sh", "-c", script, value, &inside])
    };

    stack.branch(3, &["--hostname=app"], "has the name app")?;
    let other_program = TcpListener::bind(("127.0.0.1", scene.node.port))?;
    stack.branch(3, &fixed, "is taken")?;
    drop(other_program);

    let address = stack.branch(0, &fixed, &inside)?;
    ensure!(address == format!("127.0.0.1:{port}"), "the branch is at {address}");
    stack.branch(3, &["--hostname=kafka"], "has the name kafka")?;
    stack.branch(3, &["--hostname=other", "--port", &port], "is taken")?;
    ensure!(
        states(&project.kbo)? == ["running"],
        "a refusal has changed the branches"
    );
    app_writes("before")?;
    let subjects = format!("http://{inside}/subjects");
    let found = project.compose(&[&["exec", "-T", "app"][..], &lab::request("GET", &subjects, "")].concat())?;
    ensure!(found.trim() == "[]", "the registry at {inside} answers {found}");
    reads(project, &address, &format!("{SEEDED}before\n"))?;

    project.kbo.expect(0, &["branches", "reset", &address])?;
    app_writes("after")?;
    reads(project, &address, &format!("{SEEDED}after\n"))?;

    // The next run of a test suite asks for the same name and port at once.
    project.kbo.expect(0, &["branches", "remove", &address])?;
    stack.branch(0, &fixed, &inside)?;
    app_writes("next")?;
    reads(project, &address, &format!("{SEEDED}next\n"))?;
    stack.leaves_nothing()
}

const WORKER: &str = "{connect: {image: 'IMAGE', volumes: ['./programs:/programs:ro'], \
    command: [/programs/java, org.apache.kafka.connect.cli.ConnectDistributed, /programs/worker.properties]}}";
const SOURCE: &str = r#"{"connector.class": "FileStreamSource", "file": "/programs/lines", "topic": "orders"}"#;
const SINK: &str = r#"{"connector.class": "FileStreamSink", "file": "/tmp/sunk", "topics": "orders"}"#;

/// The steps are those of docs/branches.md.
pub(super) fn connect(scene: &mut Scene) -> Result<()> {
    let project = Project::empty(scene)?;
    let programs = project.folder.join("programs");
    lab::stack_programs(&Single::version(), &programs)?;
    let settings = programs.join("worker.properties");
    fs::write(&settings, fs::read_to_string(&settings)?.replace(":19092", ":9092"))?;
    fs::write(programs.join("lines"), "sourced\n")?;

    let stack = Stack::new(project, WORKER)?;
    let address = stack.branch(0, &["--hostname=kafka"], "kafka:9092")?;
    stack.0.compose(&["up", "-d"])?;
    let in_worker = |command: &[&str]| stack.0.compose(&[&["exec", "-T", "connect"], command].concat());
    for (path, config) in [("/connectors/source/config", SOURCE), ("/connectors/sink/config", SINK)] {
        let url = format!("http://connect:8083{path}");
        wait_until(&format!("the worker accepts {path}"), SOON * 3, || {
            Ok(in_worker(&["/programs/request", "PUT", &url, config]).is_ok())
        })?;
    }
    let all = format!("{SEEDED}sourced\n");
    wait_until("the sink has the records of the seed and the source", SOON * 2, || {
        Ok(in_worker(&["cat", "/tmp/sunk"]).is_ok_and(|sunk| sunk == all))
    })?;
    reads(&stack.0, &address, &all)?;
    stack.leaves_nothing()
}

/// Nothing else uses this engine, so the folders need no Compose file, and whatever is left is kbo's.
pub(super) fn over_tcp(scene: &mut Scene) -> Result<()> {
    let machine = Machine::with_engines(&format!("{}-tcp", scene.node.name), Debian::STABLE)?;
    let (engine, image) = (format!("tcp://{}:2375", machine.ip), &scene.node.image);
    machine.sh(&format!(
        "sed -i '/^ExecStart=/s|$| --tls=false -H {engine}|' /usr/lib/systemd/system/docker.service
         systemctl daemon-reload; systemctl start docker"
    ))?;
    machine.feed_image(image, &["docker", "load", "--quiet"].map(str::to_owned))?;
    machine.sh(&format!("docker tag {image} apache/kafka:4.4.0"))?;
    let (project, folder) = (Project::empty(scene)?, scene.dir.join("other"));
    fs::create_dir(&folder)?;
    let other = scene.kbo.unconfigured(&folder, &scene.dir.join("home"))?;
    let [kbo, other] = [&project.kbo, &other].map(|kbo| kbo.with("DOCKER_HOST", &engine));
    let is_empty = || {
        machine
            .sh("docker ps -aq; docker volume ls -q")
            .map(|left| left.is_empty())
    };

    kbo.expect(2, &["branch", "--empty"])?.says("--publish")?;
    ensure!(is_empty()?, "the refusal has left something on the engine");
    save_seed(&kbo, &["--publish"])?;
    fs::copy(project.folder.join("seed.tar"), folder.join("seed.tar"))?;
    let fixed = ["branch", "seed.tar", "--publish", "--port=9092"];
    let ours = format!("{}:9092", machine.ip);
    kbo.expect(0, &fixed)?.says(&ours)?.says("without a password")?;
    reads(&project, &ours, SEEDED)?;

    ensure!(states(&other)?.is_empty(), "another folder sees the branch");
    other.expect(3, &fixed)?.says("is taken")?;
    let theirs = start(&other, &["seed.tar", "--publish"])?;
    for action in ["reset", "remove"] {
        kbo.expect(2, &["branches", action, &theirs])?
            .says("there is no branch")?;
    }
    kbo.expect(0, &["branches", "remove", "--all"])?
        .says("removed 1 branch")?;
    ensure!(TcpStream::connect(&ours).is_err(), "a removed branch still listens");
    reads(&project, &theirs, SEEDED)?;
    other
        .expect(0, &["branches", "remove", "--all"])?
        .says("removed 1 branch")?;
    wait_until("the engine has no container and no volume", SOON, is_empty)
}
