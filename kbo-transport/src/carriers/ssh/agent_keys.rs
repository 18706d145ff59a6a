//! Keys in an ssh-agent.

use std::fs::{self, DirBuilder};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread;

use ssh2::{Agent, PublicKey, Session};

use super::fields::Fields;
use super::known_hosts::{ShownKey, key_type};
use super::new_key::known_half;

/// A connection to an ssh-agent, with the list of its keys.
pub(super) struct AgentKeys {
    pub(super) agent: Agent,
    pub(super) keys: Vec<PublicKey>,
}

impl AgentKeys {
    /// Connects to the agent at a socket and lists its keys. The error is the reason as text.
    pub(super) fn open(session: &Session, socket: Option<&Path>) -> Result<Self, &'static str> {
        let socket = socket.ok_or("there is no ssh-agent (SSH_AUTH_SOCK is not set)")?;
        let agent = Self::connect(session, socket)?;
        if !agent.keys.iter().any(|key| key_type(key.blob()) == RSA_CERTIFICATE) {
            return Ok(agent);
        }
        let proxy = AgentProxy::new(socket).map_err(|_| "cannot create the proxy for the ssh-agent")?;
        Self::connect(session, &proxy.path)
    }

    fn connect(session: &Session, socket: &Path) -> Result<Self, &'static str> {
        const SILENT: &str = "the ssh-agent at SSH_AUTH_SOCK does not answer";
        let mut agent = session.agent().map_err(|_| SILENT)?;
        let connected = agent.set_identity_path(socket).and_then(|()| agent.connect());
        connected.map_err(|_| SILENT)?;
        let listed = agent.list_identities().and_then(|()| agent.identities());
        let keys = listed.map_err(|_| "the ssh-agent at SSH_AUTH_SOCK does not list its keys")?;
        match keys.is_empty() {
            true => Err("the ssh-agent at SSH_AUTH_SOCK has no keys"),
            false => Ok(Self { agent, keys }),
        }
    }

    /// Indices of the agent's entries for this key. Certificates come first, which is the order in which ssh tries
    /// them.
    pub(super) fn of(&self, key: &[u8]) -> Vec<usize> {
        let is_it = |at: &usize| ShownKey::read(self.keys[*at].blob()).is_some_and(|known| known.key == key);
        let mut found: Vec<usize> = (0..self.keys.len()).filter(is_it).collect();
        found.sort_by_key(|at| self.keys[*at].blob() == key);
        found
    }
}

/// Whether the ssh-agent in `SSH_AUTH_SOCK` holds the key of this file, so that the file need not be decrypted.
pub fn agent_has(key: &Path) -> bool {
    let socket = std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from);
    let Some((key, session)) = known_half(key).zip(Session::new().ok()) else {
        return false;
    };
    AgentKeys::open(&session, socket.as_deref()).is_ok_and(|agent| !agent.of(&key).is_empty())
}

const RSA_CERTIFICATE: &str = "ssh-rsa-cert-v01@openssh.com";

/// A proxy between libssh2 and an ssh-agent.
///
/// For an RSA certificate, libssh2 1.11 announces a SHA-2 signature but then asks the agent for a SHA-1 signature,
/// which servers have refused since OpenSSH 8.8. The proxy corrects the request.
struct AgentProxy {
    folder: PathBuf,
    path: PathBuf,
}

impl AgentProxy {
    fn new(agent: &Path) -> io::Result<Self> {
        let mut random = [0; 8];
        openssl::rand::rand_bytes(&mut random)?;
        let folder = std::env::temp_dir().join(format!("kbo-ssh-{}", hex::encode(random)));
        // Accessible to this user only, like the agent's own socket.
        DirBuilder::new().mode(0o700).create(&folder)?;
        let path = folder.join("agent");
        let proxy = Self { folder, path };
        let listener = UnixListener::bind(&proxy.path)?;
        let agent = UnixStream::connect(agent)?;
        thread::Builder::new().name("ssh-agent".to_owned()).spawn(move || {
            let passed = listener.accept().and_then(|(asking, _)| pass(asking, agent));
            tracing::debug!(?passed, "the proxy for the ssh-agent has ended");
        })?;
        Ok(proxy)
    }
}

impl Drop for AgentProxy {
    /// The proxy accepts only one connection, so its socket can be removed.
    fn drop(&mut self) {
        // Wakes the thread in case nobody has connected.
        drop(UnixStream::connect(&self.path));
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Forwards requests and responses one at a time, until the client closes the connection.
fn pass(mut asking: UnixStream, mut agent: UnixStream) -> io::Result<()> {
    loop {
        let mut question = message(&mut asking)?;
        if let Some(flags) = announced(&question) {
            let at = question.len() - 4;
            question[at..].copy_from_slice(&flags.to_be_bytes());
        }
        agent.write_all(&super::fields::string(&question))?;
        asking.write_all(&super::fields::string(&message(&mut agent)?))?;
    }
}

fn message(from: &mut UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    // The same limit as in ssh-agent.
    if length > 256 * 1024 {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length as usize];
    from.read_exact(&mut message)?;
    Ok(message)
}

/// The signature flags that match the algorithm announced at login with an RSA certificate; `None` for all other
/// requests.
fn announced(question: &[u8]) -> Option<u32> {
    const SIGN: u8 = 13;
    let mut fields = Fields(question.strip_prefix(&[SIGN])?);
    let (key, signed) = (fields.string()?, fields.string()?);
    if key_type(key) != RSA_CERTIFICATE || fields.0.len() != 4 {
        return None;
    }
    // Session id, then the request: message number, user, service, method, whether it is signed, and the algorithm.
    let mut signed = Fields(signed);
    signed.string()?;
    signed.take(1)?;
    for _ in 0..3 {
        signed.string()?;
    }
    signed.take(1)?;
    match signed.text()? {
        "rsa-sha2-256-cert-v01@openssh.com" => Some(2),
        "rsa-sha2-512-cert-v01@openssh.com" => Some(4),
        _ => None,
    }
}
