//! What the writer does about damaged files.
//!
//! A compaction that meets a damaged table makes RocksDB refuse all writes until it is opened again. The writer then
//! reopens it with compactions paused, and gives it back from the journal what it had in memory, as a restart would.
//!
//! Invariant: nobody reads the database between its reopening and the end of that replay.

use tokio::sync::oneshot;

use super::{Done, Message, WriteFailed, Writer, Writing};
use crate::storage::{
    commit::journal::JournalError, database::engine::EngineError, volume::space::Writes,
};

impl From<JournalError> for EngineError {
    fn from(error: JournalError) -> Self {
        Self::Segment(error.to_string())
    }
}

impl Writer {
    /// Has the journal go on in a new segment. Once the database is flushed, no restart replays the present one.
    pub(crate) async fn rotate(&self) -> Result<(), WriteFailed> {
        let (done, told) = oneshot::channel();
        let done: Done = Box::new(move |result| {
            // The caller may have gone away.
            let _ = done.send(result);
        });
        let sent = self.queue.send(Message::Rotate(done)).await;
        sent.map_err(|_| WriteFailed::Stopped)?;
        told.await.unwrap_or(Err(WriteFailed::Stopped))
    }
}

impl Writing {
    pub(super) fn rotate(&mut self, done: Done) {
        self.journal.close_segment();
        let rotated = match self.failed.clone() {
            Some(error) => Err(error),
            None => self.make_room(),
        };
        if let Err(error) = &rotated {
            self.failed(error, 1);
        }
        done(rotated.map_err(WriteFailed::from));
    }

    /// Takes a step that writes to the database, and once more after reopening it if it has stopped at a damaged table.
    pub(super) fn recovering(
        &mut self,
        mut step: impl FnMut(&mut Self) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        match step(self) {
            Err(error) if error.damaged_table().is_some() => {
                self.damage.report_table(&error);
                tracing::warn!(%error, "the database has stopped at a damaged table: reopening it");
                self.reopen()?;
                step(self)
            }
            result => result,
        }
    }

    /// Makes up for a background flush that has failed, if a damaged table was the cause.
    pub(super) fn flush_after(&mut self, error: EngineError) -> Result<(), EngineError> {
        if error.damaged_table().is_none() {
            return Err(error);
        }
        self.recovering(|writing| {
            let flush = || writing.engine.flush();
            writing.space.with_room(Writes::Tables, flush)
        })
    }

    fn reopen(&self) -> Result<(), EngineError> {
        let applied = self.engine.applied();
        self.engine.reopen(|flushed, apply| {
            // Later groups are in the backlog, or in the step that is repeated.
            let found = self.journal.replay(flushed, |group, ops, places| {
                if group <= applied {
                    apply(group, ops, places)?;
                }
                Ok::<_, EngineError>(())
            })?;
            if found < applied {
                let what = format!("it ends at group {}, not {}", found.0, applied.0);
                return Err(EngineError::Segment(what));
            }
            Ok(())
        })
    }
}
