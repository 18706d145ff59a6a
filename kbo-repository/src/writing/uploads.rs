//! Packs on their way to a disk or into a bucket, while the next one is filled. Several travel to a bucket at the same time: a single
//! connection does not fill a long line. Their number does not depend on that of the nodes, so neither does the memory that they take.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::{Mutex, MutexGuard};

use crate::backend::Kind;
use crate::error::Error;
use crate::format::Pack;
use crate::format::pack::Packing;
use crate::repository::Repository;

/// Packs that are uploaded at the same time. Each is in memory until the server has it.
const AT_ONCE: usize = 4;

/// A pack that has arrived, and its memory if the backend has not taken it.
type Durable = (Pack, Vec<u8>);

/// The packs that one backup or copy writes.
#[derive(Default)]
pub(crate) struct Uploads {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    running: VecDeque<JoinHandle<Result<Durable, Error>>>,
    /// The memory of the pack that was last written to a disk. Fresh pages would cost more than the encryption.
    spare: Vec<u8>,
    /// Why a pack did not arrive. It has chunks of any archive, so everybody who comes later is told, too.
    failure: Option<(io::ErrorKind, String)>,
}

impl Uploads {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Begins to write a pack, once there is room for it. Until then it stays where it was filled, so that nobody begins another one.
    /// Returns a pack that is durable by now.
    pub(crate) fn add(
        &self,
        repository: &Arc<Repository>,
        mut filled: MutexGuard<'_, Packing>,
    ) -> Result<Option<Pack>, Error> {
        let at_once = if repository.backend().is_near() { 1 } else { AT_ONCE };
        let mut state = self.state();
        let arrived = state.wait(repository, at_once - 1)?;
        let packing = std::mem::replace(&mut *filled, Packing::within(std::mem::take(&mut state.spare)));
        drop(filled);
        let of_thread = Arc::clone(repository);
        let thread = std::thread::Builder::new().name("kbo-repository-upload".to_owned());
        match thread.spawn(move || upload(&of_thread, packing)) {
            Ok(thread) => state.running.push_back(thread),
            Err(error) => return Err(state.fails(Error::io("start a thread that uploads", "a pack")(error))),
        }
        Ok(arrived)
    }

    /// Waits for the next pack to be durable. `None` once all are.
    pub(crate) fn next(&self, repository: &Repository) -> Result<Option<Pack>, Error> {
        self.state().wait(repository, 0)
    }
}

impl State {
    /// Waits for the oldest upload if more than `most` are running.
    fn wait(&mut self, repository: &Repository, most: usize) -> Result<Option<Pack>, Error> {
        let failed = |why| Error::io("write a pack to", repository.backend().root().display())(why);
        if let Some((kind, why)) = &self.failure {
            return Err(failed(io::Error::new(*kind, why.clone())));
        }
        let is_full = self.running.len() > most;
        let Some(oldest) = is_full.then(|| self.running.pop_front()).flatten() else {
            return Ok(None);
        };
        let ended = oldest.join();
        let ended = ended.unwrap_or_else(|_| Err(failed(io::Error::other("its thread has died"))));
        let (pack, memory) = ended.map_err(|error| self.fails(error))?;
        self.spare = memory;
        Ok(Some(pack))
    }

    fn fails(&mut self, error: Error) -> Error {
        self.failure = Some(match &error {
            Error::Io { source, .. } => (source.kind(), source.to_string()),
            error => (io::ErrorKind::Other, error.to_string()),
        });
        error
    }
}

fn upload(repository: &Repository, packing: Packing) -> Result<Durable, Error> {
    let (pack, bytes) = packing.finish(repository.key())?;
    if repository.backend().is_near() {
        return repository.put(Kind::Pack, pack.id, &bytes).map(|()| (pack, bytes));
    }
    let written = repository.backend().write_pack(&pack.id.to_string(), bytes);
    written.map_err(Error::io("write", repository.shown(Kind::Pack, pack.id)))?;
    Ok((pack, vec![]))
}
