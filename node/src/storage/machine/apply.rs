//! Applies an entry, and passes on what came of it.
//!
//! Invariant: a heavy entry holds up no runtime worker, and the sink hears how long it took before anybody can read the
//! machine again.

use std::io;

use lockstep_model::{Applied, Machine};

use super::{MachineStore, revision};
use crate::{
    process::{blocking::block_in_place_if, boot_time::BootTime},
    raft::{
        batch_bytes::LARGE_BYTES,
        types::{EntryResponder, Outcomes, Payload},
    },
    storage::migration::first_entries,
};

/// The [work](Machine::work) of an entry apart from its commands.
const ENTRY_WORK: usize = 8;

impl MachineStore {
    /// Returns how much work it was.
    pub(super) fn apply_entry(&mut self, (entry, responder): EntryResponder) -> io::Result<usize> {
        let (core, sink, recent_acks) = (&self.core, &self.sink, &mut self.recent_acks);
        // However small the last piece of a migrated state is, all of that state is decoded with it.
        let is_migrated =
            first_entries::is_one(&entry.log_id) && !first_entries::is_partial(&entry.log_id);
        let is_large = is_migrated
            || matches!(&entry.payload, Payload::Normal(it) if it.0.len() > LARGE_BYTES);
        let content = block_in_place_if(is_large, || core.content(&entry, &mut self.assembly))?;
        let batch = content.batch.as_ref();
        let work = batch.map_or(0, |batch| core.machine.read().work(batch));
        core.captures.applies(work);
        let is_rollback = content.rollback.is_some();
        let is_heavy = is_large || is_rollback || work >= Machine::HEAVY_WORK;
        let heavy_since = is_heavy.then(BootTime::now);
        let apply = || {
            let (applied, now) = core.apply(entry, content, (recent_acks, &**sink), || {
                if let Some(since) = heavy_since {
                    sink.stalled(since);
                }
            });
            if is_migrated || is_rollback {
                sink.restored(revision(&core.machine.read()));
            }
            let Applied {
                outcomes,
                effects,
                changes,
            } = applied;
            sink.time(now);
            // Effects first: a client that has its answer may act on it at once, and must find
            // what it brought about (its session watched over) already there.
            if !effects.is_empty() {
                sink.effects(effects);
            }
            if !changes.is_empty() {
                sink.changes(changes);
            }
            if let Some(responder) = responder {
                responder.send(Outcomes(outcomes));
            }
        };
        match heavy_since {
            Some(_) => core.machine.run_heavy(apply),
            None => apply(),
        }
        Ok(work.saturating_add(ENTRY_WORK))
    }
}
