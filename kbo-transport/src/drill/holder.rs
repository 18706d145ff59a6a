//! The program of the container that holds a rehearsal.

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kbo_archive::{DirSpec, stage, swap};
use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use super::inquiry::Inquiry;
use super::{Order, Prepared, ROOT, Reply, Room, setup, unpacked};

/// Time between two reports of progress.
const REPORTS: Duration = Duration::from_millis(250);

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
    let (sender, frames) = sync_channel(4);
    let is_kept = Arc::new(AtomicBool::new(false));
    let keeps = Arc::clone(&is_kept);
    std::thread::spawn(move || obey(&frames, &keeps));
    let input = tokio::task::spawn_blocking(move || listen(&sender));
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

/// Passes on the frames of standard input until it ends. This has its own thread, so that the end is noticed during any order.
fn listen(frames: &SyncSender<Bytes>) -> io::Result<()> {
    let mut input = io::stdin().lock();
    loop {
        let (mut length, mut frame) = ([0; 4], vec![]);
        input.read_exact(&mut length)?;
        let length = u64::from(u32::from_be_bytes(length));
        if (&mut input).take(length).read_to_end(&mut frame)? as u64 != length {
            return Ok(());
        }
        frames.send(frame.into()).map_err(io::Error::other)?;
    }
}

fn say(reply: &Reply) {
    let mut line = serde_json::to_vec(reply).unwrap_or_default();
    line.push(b'\n');
    // If nobody listens any more, standard input ends too.
    let _ = io::stdout().write_all(&line);
}

fn obey(frames: &Receiver<Bytes>, is_kept: &AtomicBool) {
    say(&room().map_or_else(
        |error| Reply::Failed(failed(&format!("cannot find out what is free: {error}"))),
        Reply::Room,
    ));
    let mut inquiry = None;
    while let Ok(frame) = frames.recv() {
        let (read, told) = (Cell::new(0), Cell::new(Instant::now()));
        let progress = |bytes: u64| {
            read.set(read.get() + bytes);
            if told.get().elapsed() > REPORTS {
                told.set(Instant::now());
                say(&Reply::Read(read.get()));
            }
        };
        let reply = match serde_json::from_slice(&frame) {
            Err(error) => Err(failed(&format!("an order cannot be read: {error}"))),
            Ok(Order::Unpack(node, request)) => unpack(&node, &request, frames).map(|()| Reply::Done),
            Ok(Order::Prepare(subject)) => {
                let mut warnings = vec![];
                setup::prepare(&subject, &mut warnings).map(|members| {
                    let brokers = members.iter().filter(|member| member.is_broker());
                    let brokers = brokers.map(|member| member.address.to_string()).collect();
                    inquiry = Some(Inquiry::new(&subject, members, &mut warnings, &progress));
                    Reply::Prepared(Prepared { warnings, brokers })
                })
            }
            Ok(Order::Judge) => {
                let inquiry = inquiry.take().ok_or_else(|| failed("nothing is prepared"));
                inquiry
                    .and_then(|inquiry| inquiry.run(&progress))
                    .map(|found| Reply::Judged(Box::new(found)))
            }
            Ok(Order::Keep) => {
                is_kept.store(true, Ordering::SeqCst);
                Ok(Reply::Done)
            }
        };
        say(&reply.unwrap_or_else(Reply::Failed));
    }
}

fn failed(why: &str) -> NodeError {
    NodeError::new(NodeErrorKind::Agent, why)
}

fn room() -> io::Result<Room> {
    let told = std::fs::read_to_string("/proc/meminfo")?;
    let line = told.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    let disk = rustix::fs::statvfs(ROOT)?;
    Ok(Room {
        memory: kib.ok_or_else(|| io::Error::other("/proc/meminfo lacks MemAvailable"))? << 10,
        disk: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}

/// Unpacks and verifies an archive as a restore does.
fn unpack(node: &NodeName, request: &StageRequest, frames: &Receiver<Bytes>) -> Result<(), NodeError> {
    let root = unpacked(node, request.dataset);
    let dirs = request.dirs.iter().map(|dir| DirSpec {
        dataset: request.dataset,
        label: dir.path.clone(),
        path: root.join(&dir.prefix).components().collect(),
        name: dir.name.clone(),
        of_companion: false,
    });
    let dirs: Vec<DirSpec> = dirs.collect();
    let mut archive = Arriving {
        frames,
        rest: Bytes::new(),
        has_ended: false,
    };
    let staged = stage::unpack(request, &dirs, &mut archive, &|_| {}, &|| false);
    // The next order follows the whole archive.
    let _ = io::copy(&mut archive, &mut io::sink());
    staged?;
    swap::swap(&request.run, &dirs)?;
    Ok(())
}

/// An archive, up to the empty frame.
struct Arriving<'a> {
    frames: &'a Receiver<Bytes>,
    rest: Bytes,
    has_ended: bool,
}

impl Read for Arriving<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() && !self.has_ended {
            self.rest = self.frames.recv().map_err(io::Error::other)?;
            self.has_ended = self.rest.is_empty();
        }
        let length = self.rest.len().min(buffer.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
