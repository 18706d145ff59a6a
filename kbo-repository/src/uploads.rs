//! Packs on their way to a disk or into a bucket, while the next one is filled. Several travel to a bucket at the same time: a single
//! connection does not fill a long line. Their number does not depend on that of the nodes, so neither does the memory that they take.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use crate::backend::Kind;
use crate::error::Error;
use crate::format::Pack;
use crate::pack::Packing;
use crate::repository::Repository;

/// Packs that are uploaded at the same time. Each is in memory until the server has it.
const AT_ONCE: usize = 4;

/// The packs that one backup or copy writes.
#[derive(Default)]
pub(crate) struct Uploads {
    state: Mutex<State>,
    /// Held while a pack is written to a disk. Keeps the memory of that pack for the next but one.
    writing: Mutex<Vec<u8>>,
}

#[derive(Default)]
struct State {
    running: VecDeque<JoinHandle<Result<Pack, Error>>>,
    /// Why a pack did not arrive. It has chunks of any archive, so everybody who comes later is told, too.
    failure: Option<(io::ErrorKind, String)>,
}

impl Uploads {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to write a pack, once there is room for it. Until then it stays where it was filled, so that nobody begins another one.
    /// Returns a pack that is durable by now: on a disk this one.
    pub(crate) fn add(
        &self,
        repository: &Arc<Repository>,
        filled: MutexGuard<'_, Packing>,
    ) -> Result<Option<Pack>, Error> {
        let taken = |mut filled: MutexGuard<'_, Packing>, room| std::mem::replace(&mut *filled, Packing::within(room));
        if repository.backend().is_near() {
            let mut bytes = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
            let pack;
            (pack, *bytes) = taken(filled, std::mem::take(&mut *bytes)).finish(repository.key())?;
            return repository.put(Kind::Pack, pack.id, &bytes).map(|()| Some(pack));
        }
        let mut state = self.state();
        let arrived = state.wait(repository, AT_ONCE - 1)?;
        let packing = taken(filled, vec![]);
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
        let failed = |why| Error::io("upload a pack to", repository.backend().root().display())(why);
        if let Some((kind, why)) = &self.failure {
            return Err(failed(io::Error::new(*kind, why.clone())));
        }
        let is_full = self.running.len() > most;
        let Some(oldest) = is_full.then(|| self.running.pop_front()).flatten() else {
            return Ok(None);
        };
        let ended = oldest.join();
        let ended = ended.unwrap_or_else(|_| Err(failed(io::Error::other("its thread has died"))));
        ended.map(Some).map_err(|error| self.fails(error))
    }

    fn fails(&mut self, error: Error) -> Error {
        self.failure = Some(match &error {
            Error::Io { source, .. } => (source.kind(), source.to_string()),
            error => (io::ErrorKind::Other, error.to_string()),
        });
        error
    }
}

fn upload(repository: &Repository, packing: Packing) -> Result<Pack, Error> {
    let (pack, bytes) = packing.finish(repository.key())?;
    let written = repository.backend().write_pack(&pack.id.to_string(), bytes);
    written.map_err(Error::io("write", repository.shown(Kind::Pack, pack.id)))?;
    Ok(pack)
}
