//! A real S3 server for one test, and a proxy before it that does what networks and clouds do.
//!
//! `KBO_TEST_S3` names the program: versitygw, or minio. `cargo xtask test --suite s3` builds and names it.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const KEY: &str = "kbo-test";
const SECRET: &str = "of-the-tests";
pub(crate) const BUCKET: &str = "backups";
/// A name that the server answers to, also with a bucket's name before it. Only a proxy finds it.
pub(crate) const DOMAIN: &str = "s3.invalid";

/// The first block of docs/object-storage.md in this language.
pub(crate) fn documented(language: &str) -> &'static str {
    let document = include_str!("../../../docs/object-storage.md");
    let block = document.split(&format!("```{language}\n")).nth(1).unwrap();
    block.split("```").next().unwrap()
}

/// A server with one empty bucket.
pub(crate) struct Server {
    program: PathBuf,
    pub process: Child,
    address: String,
    temp: TempDir,
}

impl Server {
    /// Starts one. `None` if no program is named.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(None)
    }

    /// The same, with TLS if there is a folder with `public.crt` and `private.key`.
    pub(crate) fn start_with(certificates: Option<&Path>) -> Option<Self> {
        let Some(program) = std::env::var_os("KBO_TEST_S3") else {
            kbo_testing::needs::left_out("KBO_TEST_S3 names no S3 server; `cargo xtask test --suite s3` does");
            return None;
        };
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name);
        let (data, versions, users) = (at("data"), at("versions"), at("users"));
        fs::create_dir_all(&versions).unwrap();
        fs::create_dir_all(&users).unwrap();
        // In a server's folder every folder is a bucket.
        fs::create_dir_all(data.join(BUCKET)).unwrap();
        let address = free();
        let mut command = Command::new(&program);
        match Path::new(&program).file_name().is_some_and(|name| name == "minio") {
            true => {
                command.args(["server", "--quiet", "--address", &address, "--certs-dir"]);
                command.arg(certificates.unwrap_or(&users)).arg(&data)
            }
            false => {
                if let Some(folder) = certificates {
                    command.arg("--cert").arg(folder.join("public.crt"));
                    command.arg("--key").arg(folder.join("private.key"));
                }
                command.args(["--port", &address, "--iam-dir"]).arg(&users);
                command.args(["posix", "--versioning-dir"]).arg(&versions).arg(&data)
            }
        };
        let process = command
            .envs([("ROOT_ACCESS_KEY", KEY), ("ROOT_SECRET_KEY", SECRET)])
            .envs([("MINIO_ROOT_USER", KEY), ("MINIO_ROOT_PASSWORD", SECRET)])
            .envs([
                ("VGW_VIRTUAL_DOMAIN", DOMAIN),
                ("MINIO_DOMAIN", DOMAIN),
                ("MINIO_BROWSER", "off"),
            ])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self {
            program: program.into(),
            process,
            address,
            temp,
        };
        server.write("credentials", &[KEY, SECRET]);
        let begun = Instant::now();
        while TcpStream::connect(&server.address).is_err() {
            assert!(
                begun.elapsed() < Duration::from_secs(60),
                "{} does not listen",
                server.program.display()
            );
            std::thread::yield_now();
        }
        Some(server)
    }

    /// Where it is reached.
    pub(crate) fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A file with its access key.
    pub(crate) fn credentials(&self) -> PathBuf {
        self.temp.path().join("credentials")
    }

    /// Writes an access key, its secret and perhaps a token to a file that only its owner may read.
    fn write(&self, file: &str, key: &[&str]) -> PathBuf {
        let path = self.temp.path().join(file);
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        let lines = names.iter().zip(key).map(|(name, value)| format!("{name} = {value}\n"));
        fs::write(&path, format!("[default]\n{}", lines.collect::<Vec<_>>().concat())).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    }

    /// Turns on versions, and returns a file with an access key that may do what the policy of the document says.
    pub(crate) fn protected(&self) -> PathBuf {
        self.protected_by(documented("json"))
    }

    /// The same with another policy.
    pub(crate) fn protected_by(&self, policy: &str) -> PathBuf {
        self.aws(&["put-bucket-versioning", "--versioning-configuration", "Status=Enabled"]);
        let endpoint = self.endpoint();
        if self.is_minio() {
            // It has policies of users only. Temporary keys with one need no other program than `aws`.
            let policy: String = policy.lines().filter(|line| !line.contains("Principal")).collect();
            let mut command = Command::new("aws");
            command.args(["--endpoint-url", &endpoint, "sts", "assume-role", "--policy", &policy]);
            command.args(["--role-arn", "arn:aws:iam::0:role/of-kbo", "--role-session-name", "kbo"]);
            command.args(["--query", "Credentials.[AccessKeyId,SecretAccessKey,SessionToken]"]);
            let key = self.done(command.args(["--output", "text"]));
            return self.write("credentials-of-kbo", &key.split_whitespace().collect::<Vec<_>>());
        }
        let mut command = Command::new(&self.program);
        command.args([
            "admin",
            "--access",
            KEY,
            "--secret",
            SECRET,
            "--endpoint-url",
            &endpoint,
        ]);
        self.done(command.args([
            "create-user",
            "--access",
            "kbo",
            "--secret",
            "of-kbo-alone",
            "--role",
            "user",
        ]));
        self.aws(&["put-bucket-policy", "--policy", policy]);
        self.write("credentials-of-kbo", &["kbo", "of-kbo-alone"])
    }

    /// The AWS command line for the bucket. Older versions learn the server by this option only.
    pub(crate) fn aws_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("aws");
        command.args(["--endpoint-url", &self.endpoint(), "s3api"]);
        command.args(arguments).args(["--bucket", BUCKET]);
        command
    }

    /// Does something with the bucket as its owner. Returns what is printed.
    pub(crate) fn aws(&self, arguments: &[&str]) -> String {
        self.done(&mut self.aws_command(arguments))
    }

    fn done(&self, command: &mut Command) -> String {
        let output = self.introduced(command).output().unwrap();
        assert!(
            output.status.success(),
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    fn is_minio(&self) -> bool {
        self.program.file_name().is_some_and(|name| name == "minio")
    }

    /// Lets a program of others use the server, as the owner of the bucket.
    pub(crate) fn introduced<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("AWS_ACCESS_KEY_ID", KEY)
            .env("AWS_SECRET_ACCESS_KEY", SECRET)
            .env("AWS_DEFAULT_REGION", "us-east-1")
            .env("AWS_ENDPOINT_URL", self.endpoint())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn free() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

/// What the proxy does to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Passes it on.
    None,
    /// Cuts the connection in the middle of it.
    Cut,
    /// Has it done, and cuts the connection in the middle of the answer.
    CutAnswer,
    /// Has it done, and does not tell.
    Silent,
    /// Answers with this status instead.
    Status(u16),
    /// Sends the first half of the answer as if it were all of it.
    Half,
    /// Answers late.
    Late,
}

/// Every fault there is.
const FAULTS: [Fault; 7] = [
    Fault::Cut,
    Fault::CutAnswer,
    Fault::Silent,
    Fault::Status(500),
    Fault::Status(503),
    Fault::Half,
    Fault::Late,
];

/// Has every third request meet a fault, and each fault its turn.
pub(crate) fn stormy(number: usize, _request: &str) -> Fault {
    match number % 3 {
        2 => FAULTS[number / 3 % FAULTS.len()],
        _ => Fault::None,
    }
}

/// Stands before a server. `judge` gets the number of a request and its first line.
pub(crate) struct Proxy {
    pub(crate) address: String,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    pub(crate) fn before(server: &Server, judge: impl Fn(usize, &str) -> Fault + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (asked, upstream) = (Arc::new(Mutex::new(vec![])), server.address.clone());
        let (known, judge) = (Arc::clone(&asked), Arc::new(judge));
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let (known, judge, upstream) = (Arc::clone(&known), Arc::clone(&judge), upstream.clone());
                // A connection that breaks is what this is for.
                std::thread::spawn(move || drop(one(&client, &upstream, &known, &*judge)));
            }
        });
        Self { address, asked }
    }

    /// The first lines of all requests so far.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

/// Handles the only request of a connection.
fn one(
    client: &TcpStream,
    upstream: &str,
    asked: &Mutex<Vec<String>>,
    judge: &(dyn Fn(usize, &str) -> Fault + Send + Sync),
) -> std::io::Result<()> {
    let mut from = BufReader::new(client);
    let head = head(&mut from)?;
    let first = head.lines().next().unwrap_or_default().to_owned();
    let fault = {
        let mut asked = asked.lock().unwrap();
        asked.push(first.clone());
        judge(asked.len() - 1, &first)
    };
    let mut client = client;
    let mut body = vec![0; length(&head)];
    match fault {
        Fault::Cut => {
            let half = body.len() / 2;
            from.read_exact(&mut body[..half])?;
            return client.shutdown(Shutdown::Both);
        }
        Fault::Status(status) => {
            from.read_exact(&mut body)?;
            return write!(
                client,
                "HTTP/1.1 {status} No\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            );
        }
        _ => from.read_exact(&mut body)?,
    }
    // A client that knows of the proxy names the server in the first line.
    let named = first.split_once(" http://").and_then(|(_, rest)| rest.split_once('/'));
    let head = named.map_or(head.clone(), |(server, _)| {
        head.replacen(&format!("http://{server}"), "", 1)
    });
    let mut server = TcpStream::connect(upstream)?;
    // Each connection has one request, so that the end of the answer is the end of the connection.
    server.write_all(head.replacen("\r\n", "\r\nConnection: close\r\n", 1).as_bytes())?;
    server.write_all(&body)?;
    let mut answer = BufReader::new(server);
    let answered = self::head(&mut answer)?;
    let mut content = vec![];
    answer.read_to_end(&mut content)?;
    match fault {
        Fault::Silent => return client.shutdown(Shutdown::Both),
        Fault::Late => std::thread::sleep(Duration::from_millis(300)),
        _ => {}
    }
    let told = length(&answered);
    // The answer to HEAD has the length of an object, and no content.
    if fault == Fault::Half && content.len() > 1 {
        content.truncate(told / 2);
        let shorter = answered.replace(&format!(": {told}\r\n"), &format!(": {}\r\n", told / 2));
        client.write_all(shorter.as_bytes())?;
    } else {
        client.write_all(answered.as_bytes())?;
    }
    if fault == Fault::CutAnswer {
        content.truncate(content.len() / 2);
    }
    client.write_all(&content)
}

/// Everything up to the empty line.
fn head(from: &mut impl BufRead) -> std::io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if from.read_line(&mut head)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

fn length(head: &str) -> usize {
    let lines = head.lines().filter_map(|line| line.split_once(':'));
    let mut lengths = lines.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    lengths.next().map_or(0, |(_, value)| value.trim().parse().unwrap())
}
