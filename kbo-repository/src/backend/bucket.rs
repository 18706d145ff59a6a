//! A repository in a bucket of an S3 server.
//!
//! Every object is written once, and all but `config` are named by their content. So any request can be repeated, and an upload whose answer
//! was lost does no harm. Requests are repeated here and not by the library, because each attempt needs a new signature, and perhaps a new
//! access key.

mod ahead;
mod classes;
mod credentials;
mod problem;
mod role;
mod wire;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use ahead::Ahead;
use bytes::Bytes;
use classes::Archived;
use credentials::Keys;
use futures_util::{StreamExt, TryStreamExt, stream};
use kbo_core::config::bucket::{Bucket as Settings, Credentials};
use kbo_core::ports::login::AwsKey;
use kbo_core::run::report::Requests;
use kbo_core::secret::Secret;
use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider, Checksum as Algorithm,
};
use object_store::path::Path as Object;
use object_store::{
    ClientOptions, GetOptions, GetRange, HeaderMap, HeaderValue, ObjectStore, PutMode, PutPayload, RetryConfig,
};
use parking_lot::Mutex;
use problem::Problem;
use role::Role;
use tokio::runtime::{Builder, Runtime};
use wire::{Checksum, Counts, Wire};

use super::{Backend, Entry, Kind, RemoteChecksum};
use crate::format::crypto::hash;

/// How long a server is waited for that has answered before. No cluster is down meanwhile: a backup uploads after the nodes have started.
const OUTAGE: Duration = Duration::from_secs(10 * 60);
/// How long a server is waited for that has not answered yet. Its address may be wrong.
const FIRST: Duration = Duration::from_secs(30);
/// Time between two attempts: at first, and at most.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(15)];
/// An outage is reported after this time.
const REPORTED: Duration = Duration::from_secs(5);
/// Bytes that are uploaded at once, if there is a limit for the rate.
const PIECE: usize = 256 << 10;

/// A bucket, or what is below a prefix in it. It is connected when it is first used.
pub struct Bucket {
    settings: Settings,
    root: PathBuf,
    connected: Mutex<Option<Arc<Connected>>>,
    counts: Arc<Counts>,
    ahead: Ahead,
    archived: Archived,
    /// Whether the server has answered since it was last given up.
    answers: AtomicBool,
    patience: Duration,
}

struct Connected {
    /// For requests that read an object. They ask for its checksum, which servers otherwise keep to themselves.
    reading: AmazonS3,
    /// For all others. Some servers refuse an upload that asks for a checksum.
    others: AmazonS3,
    /// Always there, except while this is dropped.
    runtime: Option<Runtime>,
}

impl Drop for Connected {
    fn drop(&mut self) {
        // Whoever drops this may run on another runtime, and must not wait.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The access key of a profile, or the one that a bucket without settings would get. Blocks.
///
/// # Errors
/// Fails with the place that has no key.
pub fn access_key(profile: Option<&str>) -> io::Result<AwsKey> {
    // A profile that is not in the file must not lead to the role of the machine.
    let named = std::env::var("AWS_PROFILE")
        .ok()
        .filter(|name| !name.is_empty() && std::env::var_os("AWS_ACCESS_KEY_ID").is_none());
    let from = profile
        .or(named.as_deref())
        .map_or(Credentials::Usual, |profile| Credentials::File {
            path: None,
            profile: Some(profile.to_owned()),
        });
    // The library has its ways to a key only in the client of a bucket.
    let builder = AmazonS3Builder::from_env()
        .with_bucket_name("none")
        .with_http_connector(Wire::local()?);
    let keys: AwsCredentialProvider = match (Keys::new(&from), Role::of(&builder)?) {
        (Some(keys), _) => Arc::new(keys),
        (_, Some(role)) => Arc::new(role),
        _ => Arc::clone(builder.build().map_err(|error| Problem::of(&error))?.credentials()),
    };
    let key = Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(keys.get_credential());
    let key = key.map_err(|error| Problem::of(&error))?;
    Ok(AwsKey {
        id: key.key_id.clone(),
        secret: Secret::new(&key.secret_key),
        session: key.token.as_ref().map(Secret::new),
    })
}

impl Connected {
    fn new(settings: &Settings, counts: &Arc<Counts>, archived: &Archived) -> io::Result<Self> {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-checksum-mode", HeaderValue::from_static("ENABLED"));
        let once = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(&settings.name)
            .with_client_options(ClientOptions::new().with_allow_http(true))
            .with_http_connector(archived.watching(Wire::new(settings, counts)?))
            .with_checksum_algorithm(Algorithm::SHA256)
            // Some servers do not have it.
            .with_disable_bulk_delete(true)
            .with_retry(once);
        if let Some(region) = &settings.region {
            builder = builder.with_region(region);
        }
        let of_environment = |key| builder.get_config_value(&key);
        let endpoint = settings.endpoint.clone();
        let endpoint = endpoint.or_else(|| of_environment(Key::S3Endpoint).or_else(|| of_environment(Key::Endpoint)));
        // A certificate for all buckets does not cover names with a dot.
        let path_style = settings
            .path_style
            .unwrap_or(endpoint.is_some() || settings.name.contains('.'));
        builder = builder.with_virtual_hosted_style_request(!path_style);
        if let Some(endpoint) = endpoint {
            let endpoint = match (path_style, endpoint.split_once("://")) {
                (false, Some((scheme, host))) => format!("{scheme}://{}.{host}", settings.name),
                _ => endpoint,
            };
            builder = builder.with_config(Key::S3Endpoint, endpoint);
        }
        if let Some(keys) = Keys::new(&settings.credentials) {
            builder = builder.with_credentials(Arc::new(keys));
        } else if let Some(role) = Role::of(&builder)? {
            builder = builder.with_credentials(Arc::new(role));
        }
        let asking = ClientOptions::new().with_default_headers(headers).with_allow_http(true);
        let reading = builder.clone().with_client_options(asking).build();
        let reading = reading.map_err(|error| Problem::of(&error))?;
        let others = builder.build().map_err(|error| Problem::of(&error))?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("kbo-bucket")
            .enable_all()
            .build()?;
        Ok(Self {
            reading,
            others,
            runtime: Some(runtime),
        })
    }

    /// Does something on the runtime, and waits for it. This also works on a thread of another runtime.
    fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
        let (tell, told) = mpsc::sync_channel(1);
        if let Some(runtime) = &self.runtime {
            runtime.spawn(async move {
                let _ = tell.send(work.await);
            });
        }
        told.recv().map_err(|_| io::Error::other("the request has died"))
    }
}

impl Bucket {
    /// The one of a configuration. Nothing is touched yet.
    pub fn new(settings: &Settings) -> Self {
        Self {
            root: settings.address().into(),
            settings: settings.clone(),
            connected: Mutex::default(),
            counts: Arc::default(),
            ahead: Ahead::default(),
            archived: Archived::default(),
            answers: AtomicBool::new(false),
            patience: OUTAGE,
        }
    }

    /// Waits no longer than `limit` for a server that does not answer. Without this, it waits ten minutes.
    #[must_use]
    pub fn waits_at_most(self, limit: Duration) -> Self {
        Self {
            patience: limit,
            ..self
        }
    }

    fn connected(&self) -> io::Result<Arc<Connected>> {
        let mut connected = self.connected.lock();
        if let Some(connected) = &*connected {
            return Ok(Arc::clone(connected));
        }
        let new = Arc::new(Connected::new(&self.settings, &self.counts, &self.archived)?);
        *connected = Some(Arc::clone(&new));
        Ok(new)
    }

    /// Sends a request, again and again while the server does not answer or is overloaded.
    fn ask<T, F>(&self, request: impl Fn(&Connected) -> F) -> io::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let connected = self.connected()?;
        let (begun, [mut pause, longest]) = (Instant::now(), PAUSES);
        let (mut is_reported, mut garbled) = (false, 0);
        loop {
            let problem = match connected.run(request(&connected))? {
                Ok(answer) => {
                    self.answers.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) => Problem::of(&error),
            };
            if problem.is_answer() {
                self.answers.store(true, Ordering::Relaxed);
            }
            let limit = match self.answers.load(Ordering::Relaxed) {
                true => self.patience,
                false => FIRST.min(self.patience),
            };
            // Attempts that came to nothing for other reasons are no evidence that the object is damaged.
            garbled += u32::from(matches!(problem, Problem::Garbled(_)));
            if !problem.passes(garbled) {
                return Err(problem.into());
            }
            if begun.elapsed() + pause > limit {
                // Whatever else is asked of it now, such as the removal of a lock, must not take as long again.
                self.answers.store(false, Ordering::Relaxed);
                return Err(problem.into());
            }
            if !is_reported && begun.elapsed() > REPORTED {
                is_reported = true;
                tracing::warn!(
                    "{}: {problem}; trying again for up to {} s",
                    self.root.display(),
                    limit.as_secs()
                );
            }
            self.counts.repeated.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(pause);
            pause = (pause * 2).min(longest);
        }
    }

    fn object(&self, place: &str) -> Object {
        match self.settings.prefix.as_str() {
            "" => Object::from(place),
            prefix => Object::from(format!("{prefix}/{place}")),
        }
    }

    fn put(&self, place: &str, bytes: &[u8], mode: &PutMode) -> io::Result<()> {
        self.put_shared(place, &Bytes::copy_from_slice(bytes), mode)
    }

    fn put_shared(&self, place: &str, all: &Bytes, mode: &PutMode) -> io::Result<()> {
        let object = self.object(place);
        let pieces = (0..all.len()).step_by(PIECE);
        let payload: PutPayload = pieces.map(|at| all.slice(at..all.len().min(at + PIECE))).collect();
        self.ask(|to| {
            let (s3, object, payload, mode) = (to.others.clone(), object.clone(), payload.clone(), mode.clone());
            async move { s3.put_opts(&object, payload, mode.into()).await }
        })?;
        Ok(())
    }

    /// Writes a note for people beside the files of the repository.
    pub(crate) fn note(&self, name: &str, text: &str) -> io::Result<()> {
        self.put(name, text.as_bytes(), &PutMode::Overwrite)
    }

    /// Whether the server refuses to overwrite an object if it is asked to. `config` must exist, with this content.
    pub(crate) fn refuses_to_overwrite(&self, config: &[u8]) -> io::Result<bool> {
        match self.put(&Kind::Config.place(""), config, &PutMode::Create) {
            Ok(()) => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// A range of a pack, which may be cut short by its end.
    fn range(&self, object: &Object, from: u64, length: usize) -> io::Result<Bytes> {
        let range = GetRange::Bounded(from..from + length as u64);
        self.ask(|to| {
            let (s3, object, range) = (to.reading.clone(), object.clone(), range.clone());
            async move {
                let options = GetOptions {
                    range: Some(range),
                    ..GetOptions::default()
                };
                let found = s3.get_opts(&object, options).await?;
                let of = found.range.end - found.range.start;
                // `bytes()` reports a short response with an error that cannot be told from damage.
                let bytes = object_store::collect_bytes(found.into_stream(), Some(of)).await?;
                match bytes.len() as u64 {
                    sent if sent == of => Ok(bytes),
                    sent => Err(Problem::Short { sent, of }.into()),
                }
            }
        })
    }
}

fn exactly(found: Bytes, length: usize) -> io::Result<Vec<u8>> {
    match found.len() == length {
        true => Ok(found.into()),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

impl Backend for Bucket {
    fn root(&self) -> &Path {
        &self.root
    }

    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>> {
        let folder = self.object(kind.folder());
        let listed = self.ask(|to| {
            let (s3, folder) = (to.others.clone(), folder.clone());
            async move { s3.list(Some(&folder)).try_collect::<Vec<_>>().await }
        })?;
        let entry = |object: object_store::ObjectMeta| {
            let name = object.location.filename()?.to_owned();
            Some(Entry::new(
                name,
                object.size,
                object.last_modified.into(),
                &object.e_tag,
            ))
        };
        // Whatever else is there does not belong to the repository.
        let is_ours = |entry: &Entry| entry.name.len() == 64 && entry.name.bytes().all(|c| c.is_ascii_hexdigit());
        Ok(listed.into_iter().filter_map(entry).filter(is_ours).collect())
    }

    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        let object = self.object(&kind.place(name));
        let whole = self.ask(|to| {
            let (s3, object) = (to.reading.clone(), object.clone());
            async move { s3.get_opts(&object, GetOptions::default()).await?.bytes().await }
        });
        let is_it = |bytes: &Bytes| kind == Kind::Config || hash(bytes).to_string() == name;
        let is_doubtful = match &whole {
            Ok(bytes) => !is_it(bytes),
            Err(error) => error.kind() == io::ErrorKind::InvalidData,
        };
        // A response that was cut short on its way looks like a damaged object. One with a range says how long it should be.
        if is_doubtful && let Some(RemoteChecksum { size: size @ 1.., .. }) = self.vouched(kind, name)? {
            let again = self.range(&object, 0, usize::try_from(size).map_err(io::Error::other)?)?;
            if kind != Kind::Config && is_it(&again) {
                return Ok(again.into());
            }
        }
        Ok(whole?.into())
    }

    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let object = self.object(&kind.place(name));
        let found = self
            .ahead
            .read(name, at, length, |from, length| self.range(&object, from, length))?;
        exactly(found, length)
    }

    fn read_only_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        exactly(self.range(&self.object(&kind.place(name)), at, length)?, length)
    }

    fn write_pack(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.put_shared(&Kind::Pack.place(name), &bytes.into(), &PutMode::Overwrite)
    }

    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()> {
        if kind != Kind::Config {
            return self.put(&kind.place(name), bytes, &PutMode::Overwrite);
        }
        match self.put(&kind.place(name), bytes, &PutMode::Create) {
            // The first attempt may have succeeded without an answer.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && self.read(kind, name)? == bytes => Ok(()),
            // Backblaze B2 and Alibaba OSS do not know `If-None-Match`.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => match self.read(kind, name) {
                Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.put(&kind.place(name), bytes, &PutMode::Overwrite)
                }
                Err(error) => Err(error),
            },
            written => written,
        }
    }

    fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        let object = self.object(&kind.place(name));
        let removed = self.ask(|to| {
            let s3 = to.others.clone();
            let one = stream::iter([Ok(object.clone())]).boxed();
            async move { s3.delete_stream(one).try_collect::<Vec<_>>().await.map(drop) }
        });
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn is_near(&self) -> bool {
        false
    }

    fn vouched(&self, kind: Kind, name: &str) -> io::Result<Option<RemoteChecksum>> {
        let object = self.object(&kind.place(name));
        self.ask(|to| {
            let (s3, object) = (to.reading.clone(), object.clone());
            async move {
                let options = GetOptions {
                    head: true,
                    ..GetOptions::default()
                };
                let found = s3.get_opts(&object, options).await?;
                let checksum = found.extensions.get::<Checksum>();
                Ok::<_, object_store::Error>(Some(RemoteChecksum {
                    size: found.meta.size,
                    sha256: checksum.map(|Checksum(sha256)| *sha256),
                }))
            }
        })
    }

    fn is_archived(&self, pack: &str) -> bool {
        self.archived.has(pack)
    }

    fn requests(&self) -> Option<Requests> {
        Some(self.counts.now())
    }
}
