//! Applies the committed log after a restart.
//!
//! openraft would read it 64 entries at a time, whatever their size, which a full node has no memory for.
//!
//! Invariant: what cannot be read here is left to openraft, which reports it.

use std::io;

use futures::stream;
use openraft::{RaftLogReader, storage::RaftStateMachine as _};

use super::MachineStore;
use crate::raft::types::{EntryResponder, LogId, TypeConfig};

impl MachineStore {
    /// Applies the entries up to `committed`, about a mebibyte at a time.
    ///
    /// # Errors
    /// If the disk fails, or an entry cannot be applied.
    pub async fn replay(
        &mut self,
        mut log: impl RaftLogReader<TypeConfig>,
        committed: Option<LogId>,
    ) -> io::Result<()> {
        let end = committed.map_or(0, |last| last.index.saturating_add(1));
        loop {
            let applied = self.core.applied.lock().last;
            let next = applied.map_or(0, |last| last.index.saturating_add(1));
            if applied >= committed || next >= end {
                return Ok(());
            }
            let entries = log.limited_get_log_entries(next, end).await?;
            if entries.is_empty() {
                return Ok(());
            }
            let entries: Vec<io::Result<EntryResponder>> =
                entries.into_iter().map(|entry| Ok((entry, None))).collect();
            self.apply(stream::iter(entries)).await?;
        }
    }
}
