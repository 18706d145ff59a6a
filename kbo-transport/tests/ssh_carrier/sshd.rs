//! A real sshd for one test, with its own keys and port. It is stopped at the end.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

pub(crate) use kbo_testing::needs::left_out as skipped;
use kbo_transport::carriers::AgentPipe;
use kbo_transport::carriers::ssh::{Identity, SshCarrier, SshSettings};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;

/// The stand-in for the agent. It is small, so that uploads are fast, and can misbehave on request.
const STAND_IN: &str = r#"#!/bin/sh
case "$1" in
--version) echo stand-in ;;
echo) exec cat ;;
hash) exec sha256sum ;;
count) exec wc -c ;;
zeros) exec head -c "$2" /dev/zero ;;
flood) head -c "$2" /dev/zero | tr '\0' e >&2; echo done; exec cat ;;
fail) echo "this cannot be done" >&2; exit 3 ;;
killed) kill -9 $$ ;;
pid) echo $$; exec cat ;;
endless) exec cat /dev/zero ;;
sleep) exec sleep 1000 ;;
*) exit 9 ;;
esac
"#;

/// A running sshd, and a user who may log in.
pub(crate) struct Sshd {
    pub(crate) dir: TempDir,
    pub(crate) port: u16,
    child: Child,
    pub(crate) has_openssh_client: bool,
}

impl Sshd {
    /// Starts a server. If something is missing, prints what it is, and fails in CI. `{here}` in the options is its
    /// directory.
    pub(crate) fn start(options: &str) -> Option<Self> {
        Self::start_with(options, |_| ())
    }

    /// The same, with additional files in its directory.
    pub(crate) fn start_with(options: &str, prepare: impl FnOnce(&Path)) -> Option<Self> {
        kbo_testing::needs::lab().then_some(())?;
        match Self::try_start(options, prepare) {
            Ok(sshd) => Some(sshd),
            Err(missing) => {
                skipped(&format!("no sshd for this test: {missing}"));
                None
            }
        }
    }

    fn try_start(options: &str, prepare: impl FnOnce(&Path)) -> Result<Self, String> {
        let program = ["/usr/sbin/sshd", "/usr/local/sbin/sshd"]
            .into_iter()
            .find(|path| Path::new(path).exists());
        let program = program.ok_or("sshd is not installed")?;
        // sshd requires this directory when it is started as root. Packages create it when the service starts.
        if user() == "root" {
            fs::create_dir_all("/run/sshd").map_err(|error| error.to_string())?;
        }
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        for kind in ["ed25519", "ecdsa"] {
            keygen(kind, &dir.path().join(format!("host_{kind}")), "");
        }
        keygen("ed25519", &dir.path().join("key"), "");
        fs::copy(dir.path().join("key.pub"), dir.path().join("authorized_keys")).map_err(|error| error.to_string())?;
        prepare(dir.path());
        // Another test may take a free port before sshd does.
        for _ in 0..5 {
            if let Some((port, child)) = listen(program, dir.path(), options).map_err(|error| error.to_string())? {
                let sshd = Self {
                    dir,
                    port,
                    child,
                    has_openssh_client: false,
                };
                sshd.trust("host_ed25519.pub");
                return Ok(sshd);
            }
        }
        let log = fs::read_to_string(dir.path().join("sshd.log")).unwrap_or_default();
        Err(format!("sshd does not start: {log}"))
    }

    /// From now on its settings use the system's ssh, whose configuration is `ssh_config` in the directory.
    pub(crate) fn for_openssh(mut self) -> Self {
        self.has_openssh_client = true;
        self
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("sshd.log")).unwrap_or_default()
    }

    /// Process id of the listening server.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Makes a host key, given as a file in the directory, the only trusted one.
    pub(crate) fn trust(&self, public: &str) {
        let key = fs::read_to_string(self.path(public)).unwrap();
        fs::write(self.path("known_hosts"), format!("[127.0.0.1]:{} {key}", self.port)).unwrap();
    }

    /// Valid settings for a connection to the stand-in with this role.
    pub(crate) fn settings(&self, role: &[&str]) -> SshSettings {
        let binary = self.path("stand-in");
        if !binary.exists() {
            fs::write(&binary, STAND_IN).unwrap();
        }
        let mut settings = SshSettings::new("127.0.0.1", user(), self.path("known_hosts"));
        settings.port = self.port;
        settings.identities = vec![Identity::new(self.path("key"))];
        settings.agent_dirs = vec![self.path("agents").display().to_string()];
        settings.agent_binary = binary;
        settings.agent_args = role.iter().map(|word| (*word).to_owned()).collect();
        settings.retries = 0;
        if self.has_openssh_client {
            let given = settings.openssh.insert(Default::default());
            (given.name, given.port, given.files) =
                ("127.0.0.1".to_owned(), Some(self.port), vec![self.path("ssh_config")]);
            (given.key, given.known_hosts) = (Some(self.path("key")), Some(self.path("known_hosts")));
        }
        settings
    }

    pub(crate) fn carrier(&self, role: &[&str]) -> SshCarrier {
        SshCarrier::new(self.settings(role))
    }
}

/// Starts sshd on a free port; `None` if it does not come to listen.
fn listen(program: &str, dir: &Path, options: &str) -> std::io::Result<Option<(u16, Child)>> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let here = dir.display();
    let options = options.replace("{here}", &here.to_string());
    // For each option the first value counts, so those of the test come before the defaults.
    // With SHLVL, bash does not run the user's .bashrc, which can take longer than the command.
    let config = format!(
        "{options}\nPort {port}\nListenAddress 127.0.0.1\nHostKey {here}/host_ed25519\nHostKey {here}/host_ecdsa\n\
         AuthorizedKeysFile {here}/authorized_keys\nStrictModes no\nUsePAM no\nPidFile {here}/sshd.pid\nSetEnv SHLVL=1\n\
         PermitRootLogin yes\nPasswordAuthentication no\nKbdInteractiveAuthentication no\nMaxStartups 100\nLogLevel ERROR\n"
    );
    fs::write(dir.join("sshd_config"), config)?;
    let mut child = Command::new(program)
        .args(["-D", "-e", "-f"])
        .arg(dir.join("sshd_config"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(fs::File::create(dir.join("sshd.log"))?)
        .spawn()?;
    let end = Instant::now() + Duration::from_secs(10);
    // sshd writes this file once it listens. A connection proves less: what another test has just forked still holds the socket from above.
    while !dir.join("sshd.pid").exists() {
        if child.try_wait()?.is_some() || Instant::now() > end {
            let _ = child.kill();
            return child.wait().map(|_| None);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(Some((port, child)))
}

impl Sshd {
    /// Stops the server and keeps its files.
    pub(crate) fn stop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Options of a server that accepts passwords, and the keys in a user's own authorized_keys.
pub(crate) const PASSWORDS: &str =
    "AuthorizedKeysFile .ssh/authorized_keys\nStrictModes yes\nPasswordAuthentication yes";

/// A user of the machine with a password. The test creates and removes it.
pub(crate) struct Someone(pub(crate) &'static str);

impl Someone {
    pub(crate) const PASSWORD: &'static str = "correct horse $(touch x) 'battery\"";

    pub(crate) fn new(name: &'static str) -> Option<Self> {
        kbo_testing::needs::lab().then_some(())?;
        let made = Command::new("useradd")
            .args(["-m", "-s", "/bin/sh", name])
            .output()
            .is_ok_and(|made| made.status.success());
        assert!(made, "cannot create the user {name}");
        let someone = Self(name);
        let mut child = Command::new("chpasswd").stdin(Stdio::piped()).spawn().unwrap();
        let line = format!("{name}:{}\n", Self::PASSWORD);
        child.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success());
        Some(someone)
    }

    /// Path of the user's authorized_keys.
    pub(crate) fn file(&self) -> PathBuf {
        Path::new("/home").join(self.0).join(".ssh/authorized_keys")
    }
}

impl Drop for Someone {
    fn drop(&mut self) {
        let _ = Command::new("userdel").args(["-r", "-f", self.0]).output();
    }
}

/// A running ssh-agent.
pub(crate) struct KeyAgent {
    pub(crate) socket: PathBuf,
    child: Child,
}

impl KeyAgent {
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        let socket = dir.join("agent.sock");
        let Ok(child) = Command::new("ssh-agent")
            .arg("-D")
            .arg("-a")
            .arg(&socket)
            .stdout(Stdio::null())
            .spawn()
        else {
            skipped("ssh-agent is not installed");
            return None;
        };
        while std::os::unix::net::UnixStream::connect(&socket).is_err() {
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(Self { socket, child })
    }

    /// Adds a key, and its certificate if there is one.
    pub(crate) fn add(&self, key: &Path) {
        let added = Command::new("ssh-add")
            .arg("-q")
            .arg(key)
            .env("SSH_AUTH_SOCK", &self.socket)
            .output()
            .unwrap();
        assert!(added.status.success(), "{added:?}");
    }

    pub(crate) fn stop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for KeyAgent {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Signs a public key with the authority `ca` in the same directory, and creates the authority if necessary.
pub(crate) fn sign(dir: &Path, public: &str, options: &[&str]) {
    let authority = dir.join("ca");
    if !authority.exists() {
        keygen("ed25519", &authority, "");
    }
    let mut sign = Command::new("ssh-keygen");
    sign.args(["-q", "-I", "test", "-s"])
        .arg(authority)
        .args(options)
        .arg(dir.join(public));
    let signed = sign.output().unwrap();
    assert!(signed.status.success(), "{signed:?}");
}

/// The fingerprint of a key, from `ssh-keygen -l`.
pub(crate) fn fingerprint(public: &Path) -> String {
    let shown = Command::new("ssh-keygen")
        .args(["-l", "-f"])
        .arg(public)
        .output()
        .unwrap();
    let text = String::from_utf8(shown.stdout).unwrap();
    text.split_whitespace().nth(1).unwrap().to_owned()
}

/// Creates a key pair.
pub(crate) fn keygen(kind: &str, path: &Path, passphrase: &str) {
    let made = Command::new("ssh-keygen")
        .args(["-q", "-t", kind, "-N", passphrase, "-C", "test", "-f"])
        .arg(path)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
}

/// Name of the user who runs the tests.
pub(crate) fn user() -> String {
    let id = Command::new("id").arg("-un").output().unwrap();
    String::from_utf8(id.stdout).unwrap().trim().to_owned()
}

/// Reads all data until end of file.
pub(crate) async fn read_all(pipe: &mut AgentPipe) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.reader.read_to_end(&mut bytes).await?;
    Ok(bytes)
}

/// Sets the mode of a file.
pub(crate) fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}
