//! The program of a host: it takes lines, and removes what has expired.

use std::fs::DirBuilder;
use std::io::{self, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixListener;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use kbo_core::ports::node::NodeError;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

use super::PRIVATE;
use super::gate::Gate;
use super::jvm::Java;
use super::registry::{Registry, Unpacked};
use super::server::Server;
use super::session::Session;
use crate::branch::ports::pool::Ports;
use crate::branch::shortcut::Shortcut;
use crate::branch::{BranchRequest, GUEST, HostAddress, ROOT, SOCKET, proxy, shortcut};
use crate::drill::holder::room;
use crate::line::holder::{Holder, frames};

/// Takes orders until everything has expired, or SIGTERM comes. The kernel then ends the JVMs, and the engine removes the volume.
pub async fn serve() -> io::Result<()> {
    if std::process::id() != 1 {
        return Err(io::Error::other("only `kbo branch` starts this, in a container"));
    }
    let mut terminated = signal(SignalKind::terminate())?;
    kbo_disk::system::allow_many_files();
    if let Ok(proxy) = std::env::var(proxy::VARIABLE) {
        return tokio::select! {
            ended = proxy::server::serve(&proxy) => ended,
            _ = terminated.recv() => Ok(()),
        };
    }
    // `docker restart` leaves the volume, and nothing that is known of its files. The mount point itself stays.
    let _ = std::fs::remove_dir_all(ROOT);
    DirBuilder::new().mode(0o700).create(PRIVATE)?;
    let listener = UnixListener::bind(SOCKET)?;
    let host: &Daemon = Box::leak(Box::new(Daemon {
        java: Java::find(),
        runtime: Handle::current(),
        registry: Mutex::new(Registry::new()),
        starts: Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)),
        ports: Mutex::default(),
        awaited: Mutex::default(),
    }));
    if let Some(shortcut) = std::env::var(shortcut::VARIABLE)
        .ok()
        .as_deref()
        .and_then(Shortcut::parse)
        && let Ok(listener) = shortcut.listen()
    {
        std::thread::spawn(move || host.take_lines(&listener, Some(&shortcut)));
    }
    std::thread::spawn(move || host.take_lines(&listener, None));
    let is_guest = std::env::var_os(GUEST).is_some() && has_route();
    while tokio::time::timeout(Duration::from_secs(1), terminated.recv())
        .await
        .is_err()
    {
        host.ports.lock().watch(Instant::now());
        let mut registry = host.registry.lock();
        let expired = registry.expire();
        if registry.is_over() || is_guest && !has_route() {
            // With the lock, so that no line is greeted any more.
            std::process::exit(0);
        }
        tokio::task::spawn_blocking(move || drop(expired));
    }
    Ok(())
}

/// The engine disconnects a container that ends, also if another one still shares its network.
fn has_route() -> bool {
    !std::fs::read_to_string("/proc/net/route").is_ok_and(|routes| routes.lines().count() <= 1)
}

/// What all lines share.
pub(crate) struct Daemon {
    java: Result<Java, NodeError>,
    runtime: Handle,
    /// A start keeps a processor busy. If more ran at once, all of them would be late.
    starts: Semaphore,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) ports: Mutex<Ports>,
    /// Where the lifeline of the forwarder is expected that a line is starting. Other lines start none meanwhile.
    pub(crate) awaited: Mutex<Weak<TcpListener>>,
}

impl Daemon {
    fn take_lines(&'static self, listener: &UnixListener, shortcut: Option<&Shortcut>) {
        let _runtime = self.runtime.enter();
        std::thread::scope(|scope| {
            let callers = listener.incoming().flatten();
            for socket in callers.filter(|caller| shortcut.is_none_or(|shortcut| shortcut.knows(caller))) {
                let _ = std::thread::Builder::new().spawn_scoped(scope, move || {
                    if shortcut.is_none_or(|shortcut| shortcut.admits(&socket)) {
                        Session::new(self, &socket).attend(frames(BufReader::new(&socket)), &socket);
                    }
                });
            }
        });
    }

    pub(crate) fn java(&self) -> Result<&Java, NodeError> {
        self.java.as_ref().map_err(Clone::clone)
    }

    /// The registry, if there is room for so many bytes and for one more Kafka. Further spares give way, and then unused templates.
    pub(crate) fn with_room(&self, bytes: u64, partitions: usize) -> Result<MutexGuard<'_, Registry>, NodeError> {
        let begun = Instant::now();
        loop {
            let kafkas = self.registry.lock().starting + 1;
            let jvms = self.java().map_or(1, |java| java.jvms_for(kafkas));
            let mut registry = self.registry.lock();
            let Err(refusal) = registry.check_room(bytes, partitions, jvms) else {
                return Ok(registry);
            };
            let retired = Vec::from_iter(registry.templates.values_mut().flat_map(|one| one.spares.retire()));
            if !retired.is_empty() {
                drop(registry);
                continue;
            }
            let (is_busy, evicted) = (registry.starts_spares(), registry.evict(bytes, room(ROOT)?.disk));
            drop(registry);
            if evicted.is_empty() {
                if !is_busy || begun.elapsed() > std::time::Duration::from_secs(10) {
                    return Err(refusal);
                }
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
        }
    }

    /// Starts a Kafka if there is room for it. `None` if there is no port for it now.
    pub(crate) fn start(
        &self,
        backup: &Unpacked,
        wanted: &BranchRequest,
        host_address: &HostAddress,
    ) -> Result<Option<Server>, NodeError> {
        self.gates(wanted, host_address)?
            .map(|gates| self.start_behind(gates, backup, wanted))
            .transpose()
    }

    pub(crate) fn start_behind(
        &self,
        gates: Arc<[Gate]>,
        backup: &Unpacked,
        wanted: &BranchRequest,
    ) -> Result<Server, NodeError> {
        let (java, _turn) = (self.java()?, self.runtime.block_on(self.starts.acquire()));
        self.with_room(backup.template.sizes().1, backup.settings.metadata.partitions())?
            .starting += 1;
        let server = Server::start(java, backup, wanted, gates);
        self.registry.lock().starting -= 1;
        server
    }

    fn gates(&self, wanted: &BranchRequest, host_address: &HostAddress) -> Result<Option<Arc<[Gate]>>, NodeError> {
        let (_runtime, mut ports, hostname) = (self.runtime.enter(), self.ports.lock(), wanted.hostname.as_deref());
        let first = match wanted.port {
            None => ports.take(Instant::now()).map(|port| Gate::new(port, hostname)),
            Some(port) if host_address.forwarded.is_empty() => {
                ports.vacate((host_address.address, port).into());
                Some(Gate::fixed((host_address.address, port).into(), hostname)?)
            }
            Some(port) => Some(Gate::behind_proxy(hostname.unwrap_or("127.0.0.1"), port, None)?),
        };
        let second = wanted
            .alias
            .iter()
            .map(|alias| Gate::behind_proxy(&alias.hostname, alias.port, Some(alias.clone())));
        first
            .map(|first| std::iter::once(Ok(first)).chain(second).collect())
            .transpose()
    }
}
