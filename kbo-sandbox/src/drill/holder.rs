//! The program of the container that holds a rehearsal.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use kbo_core::ids::NodeName;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{NodeError, StageRequest};
use kbo_node::data::{stage, swap};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::inquiry::Inquiry;
use super::{Order, Prepared, ROOT, Room, setup, unpacked};
use crate::line::failed;
use crate::line::holder::{Holder, frames};

/// Takes orders from standard input. When that ends, or on SIGTERM, it ends the nodes, removes their data and exits.
///
/// # Errors
/// Fails if this is not the first process of a container, or cannot wait for signals.
pub async fn serve() -> io::Result<()> {
    // It kills every other process that it sees.
    if std::process::id() != 1 {
        return Err(io::Error::other("only `kbo drill` starts this, in a container"));
    }
    let mut terminated = signal(SignalKind::terminate())?;
    let (sender, orders) = sync_channel(4);
    let is_kept = Arc::new(AtomicBool::new(false));
    let mut rehearsing = Rehearsing {
        inquiry: None,
        is_kept: Arc::clone(&is_kept),
    };
    std::thread::spawn(move || rehearsing.attend(orders.into_iter(), io::stdout()));
    // Standard input has its own thread, so that its end is noticed during any order.
    let input =
        tokio::task::spawn_blocking(move || frames(io::stdin().lock()).try_for_each(|frame| sender.send(frame)));
    tokio::select! {
        _ = terminated.recv() => {}
        _ = input => if is_kept.load(Ordering::SeqCst) {
            terminated.recv().await;
        },
    }
    clear_up();
    std::process::exit(0);
}

/// The engine removes the volume with the last container that uses it, unless they go at the same moment. So it is emptied here.
fn clear_up() {
    for _ in 0..50 {
        let names = std::fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name());
        let others: Vec<Pid> = names
            .filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?))
            .filter(|pid| !pid.is_init())
            .collect();
        if others.is_empty() {
            break;
        }
        others.into_iter().for_each(|pid| _ = kill_process(pid, Signal::KILL));
        std::thread::sleep(Duration::from_millis(100));
        // Processes whose parents have died are this one's children.
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    }
    // The mount point itself stays.
    let _ = std::fs::remove_dir_all(ROOT);
}

/// A rehearsal, as its holder knows it.
struct Rehearsing {
    inquiry: Option<Inquiry>,
    is_kept: Arc<AtomicBool>,
}

impl Holder for Rehearsing {
    type Order = Order;

    fn unpack(&mut self, node: &NodeName, request: &StageRequest, archive: &mut dyn Read) -> Result<(), NodeError> {
        unpack(Path::new(ROOT), node, request, archive, &|_| {}, &|| false)
    }

    fn obey(&mut self, order: Order, progress: &dyn Fn(u64)) -> Result<Value, NodeError> {
        Ok(match order {
            Order::Room => json!(room(ROOT)?),
            Order::Prepare(subject) => {
                let mut warnings = vec![];
                let members = setup::prepare(&subject, &mut warnings)?;
                let brokers = members.iter().filter(|member| member.is_broker());
                let brokers = brokers.map(|member| member.address.to_string()).collect();
                self.inquiry = Some(Inquiry::new(&subject, members, &mut warnings, progress));
                json!(Prepared { warnings, brokers })
            }
            Order::Judge => {
                let inquiry = self.inquiry.take().ok_or_else(|| failed("nothing is prepared"))?;
                json!(inquiry.run(progress)?)
            }
            Order::Keep => {
                self.is_kept.store(true, Ordering::SeqCst);
                Value::Null
            }
        })
    }
}

/// The memory that this container can still get, and the free space of a folder's disk.
pub(crate) fn room(folder: &str) -> Result<Room, NodeError> {
    let unknown = |why: &dyn std::fmt::Display| failed(&format!("cannot find out what is free: {why}"));
    let number = |file: &str, label: &str| {
        let text = std::fs::read_to_string(file).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix(label))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let kib = number("/proc/meminfo", "MemAvailable:").ok_or_else(|| unknown(&"/proc/meminfo lacks MemAvailable"))?;
    // The two versions of cgroups.
    let limits = [
        ("memory.max", "memory.stat", "anon "),
        ("memory/memory.limit_in_bytes", "memory/memory.stat", "total_rss "),
    ];
    let left = limits.into_iter().filter_map(|(limit, usage, label)| {
        let [limit, usage] = [limit, usage].map(|file| format!("/sys/fs/cgroup/{file}"));
        Some(number(&limit, "")?.saturating_sub(number(&usage, label)?))
    });
    let disk = rustix::fs::statvfs(folder).map_err(|error| unknown(&error))?;
    Ok(Room {
        memory: left.fold(kib << 10, u64::min),
        disk: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}

/// Unpacks and verifies an archive as a restore does, into its node's folder below `root`.
pub(crate) fn unpack(
    root: &Path,
    node: &NodeName,
    request: &StageRequest,
    archive: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(), NodeError> {
    let root = unpacked(root, node, request.dataset);
    let dirs = request.dirs.iter().map(|dir| DirSpec {
        dataset: request.dataset,
        label: dir.path.clone(),
        path: root.join(&dir.prefix).components().collect(),
        name: dir.name.clone(),
        of_companion: false,
    });
    let dirs: Vec<DirSpec> = dirs.collect();
    stage::unpack(request, &dirs, archive, progress, cancel)?;
    swap::swap(&request.run, &dirs)?;
    Ok(())
}
