//! Notes about containers that an agent has started on its own.
//!
//! After such a start the lease becomes a note. It requires no further action, but whoever undoes the run from its
//! journal must know who started the container. The note is removed with the run's work folder.

use std::time::Duration;

use super::lease_store::{LeaseName, State};
use super::leases::Leases;
use crate::ids::RunId;
use crate::ports::node::{NodeError, StartedAlone};

impl Leases {
    /// Turns a completed pending undo into a note about the started container. If there is no file, or it cannot be written,
    /// the lease is released instead.
    pub fn leave_note(&mut self, run: &RunId, alone: StartedAlone) {
        let noted = self.note(run, Duration::ZERO, |pending| {
            (pending.start, pending.stopping, pending.agreed) = (false, false, false);
            pending.swapped.clear();
            pending.alone = Some(alone);
        });
        if let Err(error) = &noted {
            tracing::warn!(%run, %error, "cannot record the container that was started here");
        }
        if noted.is_err() || !self.move_to(run, State::Undone) {
            self.drop_run(run);
        }
    }

    /// Records in the note that the container has become ready. If the note was removed, nobody needs it any more.
    pub fn note_ready(&mut self, run: &RunId) {
        let noted = self.note(run, Duration::ZERO, |pending| {
            if let Some(alone) = &mut pending.alone {
                alone.ready = true;
            }
        });
        if let Err(error) = noted {
            tracing::warn!(%run, %error, "cannot record that the container is ready");
        }
    }

    /// Containers that agents of this node have started on their own, from their notes and from the duties held here.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub fn started_alone(&self) -> Result<Vec<StartedAlone>, NodeError> {
        let duties = self.held.values().filter_map(|held| held.pending.alone.clone());
        let notes = self.notes()?.into_iter().map(|(_, alone)| alone);
        Ok(duties.chain(notes).collect())
    }

    /// Removes the notes selected by `which`.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub fn remove_notes(&mut self, which: impl Fn(&StartedAlone) -> bool) -> Result<(), NodeError> {
        for (slip, _) in self.notes()?.iter().filter(|(_, alone)| which(alone)) {
            let _ = self
                .lease_store
                .remove(slip)
                .inspect_err(|error| tracing::warn!("{error}"));
        }
        self.lease_store.tidy();
        Ok(())
    }

    fn notes(&self) -> Result<Vec<(LeaseName, StartedAlone)>, NodeError> {
        let slips = self
            .lease_store
            .list()?
            .into_iter()
            .filter(|slip| slip.state == State::Undone);
        let read = |slip: LeaseName| Some((self.lease_store.read(&slip).ok()??.alone?, slip));
        Ok(slips.filter_map(read).map(|(alone, slip)| (slip, alone)).collect())
    }
}
