//! Passwords. Each has its own file with the master key, encrypted with a key that scrypt derives from the password.

pub(crate) mod init;
pub(crate) mod password;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use kbo_core::secret::Secret;
use openssl::pkcs5::scrypt;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::backend::{Backend, Kind};
use crate::error::Error;
use crate::format::crypto::{Key, hash, random};

/// Limit for the memory that a key file may make scrypt use. restic's key files need 32 MiB.
const MOST_MEMORY: u64 = 512 << 20;
/// Limit for scrypt's parallelisation parameter `p`.
const MOST_PASSES: u64 = 64;

/// The file of a password.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    #[serde(default)]
    created: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    hostname: String,
    kdf: String,
    #[serde(rename = "N")]
    n: u64,
    r: u64,
    p: u64,
    salt: String,
    data: String,
}

/// The master key, encrypted in [`KeyFile::data`].
#[derive(Serialize, Deserialize)]
struct Master {
    mac: Mac,
    encrypt: String,
}

#[derive(Serialize, Deserialize)]
struct Mac {
    k: String,
    r: String,
}

/// A password in a list, described by its key file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KeyInfo {
    /// Id of the key file.
    pub id: String,
    /// When it was added.
    pub created: String,
    /// Who added it, and on which host. kbo does not record this.
    pub by: String,
    /// Whether the repository was opened with it.
    pub is_current: bool,
}

fn derived(password: &Secret, file: &KeyFile) -> Result<Key, String> {
    let fits = file.n.is_power_of_two() && file.n > 1 && file.r > 0 && (1..=MOST_PASSES).contains(&file.p);
    let memory = file.n.checked_mul(file.r).and_then(|blocks| blocks.checked_mul(128));
    if file.kdf != "scrypt" || !fits || memory.is_none_or(|memory| memory > MOST_MEMORY) {
        return Err("its key derivation is not supported".to_owned());
    }
    let salt = BASE64.decode(&file.salt).map_err(|error| error.to_string())?;
    let mut bytes = [0; 64];
    let (n, r, p) = (file.n, file.r, file.p);
    scrypt(
        password.expose().as_bytes(),
        &salt,
        n,
        r,
        p,
        2 * MOST_MEMORY,
        &mut bytes,
    )
    .map_err(|error| error.to_string())?;
    let key = Key {
        encrypt: part(&bytes, 0),
        k: part(&bytes, 32),
        r: part(&bytes, 48),
    };
    bytes.zeroize();
    Ok(key)
}

fn part<const N: usize>(bytes: &[u8; 64], at: usize) -> [u8; N] {
    let mut part = [0; N];
    part.copy_from_slice(&bytes[at..at + N]);
    part
}

/// Adds a password and returns the id of its key file.
pub(crate) fn add(backend: &dyn Backend, master: &Key, password: &Secret) -> Result<String, Error> {
    let text = |bytes: &[u8]| BASE64.encode(bytes);
    // User and host stay empty: anybody who can list the folder could read them.
    let mut file = KeyFile {
        created: Timestamp::now().to_string(),
        username: String::new(),
        hostname: String::new(),
        kdf: "scrypt".to_owned(),
        n: 1 << 15,
        r: 8,
        p: 1,
        salt: text(&random::<64>()?),
        data: String::new(),
    };
    let master = Master {
        mac: Mac {
            k: text(&master.k),
            r: text(&master.r),
        },
        encrypt: text(&master.encrypt),
    };
    let unwritten = |why: String| Error::damaged("a new key", why);
    let mut json = serde_json::to_vec(&master).map_err(|error| unwritten(error.to_string()))?;
    file.data = text(&derived(password, &file).map_err(unwritten)?.seal(&json)?);
    json.zeroize();
    let bytes = serde_json::to_vec(&file).map_err(|error| unwritten(error.to_string()))?;
    let name = hash(&bytes).to_string();
    let written = backend.write(Kind::Key, &name, &bytes);
    written.map_err(Error::io("write", backend.path(Kind::Key, &name).display()))?;
    Ok(name)
}

/// Reads all key files. Unreadable ones are skipped with a warning.
fn files(backend: &dyn Backend) -> Result<Vec<(String, KeyFile)>, Error> {
    let listed = backend.list(Kind::Key);
    let listed = listed.map_err(Error::io("read", backend.root().join("keys").display()))?;
    let read = |name: String| {
        let file = backend.read(Kind::Key, &name).map_err(|error| error.to_string());
        match file.and_then(|bytes| serde_json::from_slice(&bytes).map_err(|error| error.to_string())) {
            Ok(file) => Some((name, file)),
            Err(why) => {
                tracing::warn!("the key {name} cannot be read: {why}");
                None
            }
        }
    };
    Ok(listed.into_iter().filter_map(|entry| read(entry.name)).collect())
}

/// The master keys that this password decrypts, with the ids of their files. It is lazy, because scrypt takes a while for
/// each.
pub(crate) fn opened(
    backend: &dyn Backend,
    password: &Secret,
) -> Result<impl Iterator<Item = Result<(Key, String), Error>>, Error> {
    let opened = move |(name, file): (String, KeyFile)| {
        let opened = derived(password, &file).and_then(|key| {
            let data = BASE64.decode(&file.data).map_err(|error| error.to_string())?;
            key.open(&data).map_err(|error| error.to_string())
        });
        match opened {
            Ok(Some(mut json)) => {
                let master = read(&json);
                json.zeroize();
                let damaged = || Error::damaged(format!("the key {name}"), "it contains no master key");
                Some(master.ok_or_else(damaged).map(|master| (master, name)))
            }
            Ok(None) => None,
            Err(why) => {
                tracing::warn!("the key {name}: {why}");
                None
            }
        }
    };
    // The key of the password file is made before the one for recovery.
    let mut files = files(backend)?;
    files.sort_by_cached_key(|(_, file)| file.created.parse::<Timestamp>().ok());
    Ok(files.into_iter().filter_map(opened))
}

fn read(json: &[u8]) -> Option<Key> {
    fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
        BASE64.decode(text).ok()?.try_into().ok()
    }
    let master: Master = serde_json::from_slice(json).ok()?;
    Some(Key {
        encrypt: bytes(&master.encrypt)?,
        k: bytes(&master.mac.k)?,
        r: bytes(&master.mac.r)?,
    })
}

pub(crate) fn list(backend: &dyn Backend, current: &str) -> Result<Vec<KeyInfo>, Error> {
    let info = |(id, file): (String, KeyFile)| KeyInfo {
        is_current: id == current,
        id,
        created: file.created,
        by: match (file.username.as_str(), file.hostname.as_str()) {
            ("", "") => "-".to_owned(),
            (user, host) => format!("{user}@{host}"),
        },
    };
    let mut keys: Vec<KeyInfo> = files(backend)?.into_iter().map(info).collect();
    keys.sort_by(|one, other| one.created.cmp(&other.created));
    Ok(keys)
}
