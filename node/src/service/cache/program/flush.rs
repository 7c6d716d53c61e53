//! Begins the flush of a namespace, in its place among the programs. The home then deletes the keys by itself.
//!
//! Invariant: no batch of the namespace runs while its mark may be on its way into the state, so none sees half a flush.

use std::sync::Arc;

use lockstep_model::{CacheCommand, cache::store::receipt::ProgramStatus};

use super::{
    runner::failure_of,
    task::{Failure, Outcome, Task},
};
use crate::service::cache::coherence::{agent::CallError, home::ShardHome};

/// Commits the mark, unless the task has done that before.
pub(super) async fn begin(home: &Arc<ShardHome>, task: &Task) -> Outcome {
    let id = task.id.ok_or(Failure::NotDone)?;
    let reservation = home.reserve(Vec::new()).await.ok_or(Failure::NotDone)?;
    let refusal = |error: CallError| Err(Failure::Refused(error.into()));
    match home.store(|store| store.program_status(id)) {
        Some(ProgramStatus::New) => {}
        Some(ProgramStatus::Done(_)) => return Ok(Vec::new()),
        Some(ProgramStatus::NoRoom) => return refusal(CallError::Busy),
        Some(ProgramStatus::Forgotten) => return refusal(CallError::Unknown(home.shard())),
        None => return Err(Failure::NotDone),
    }
    let command = CacheCommand::BeginFlush {
        namespace: task.namespace.record.namespace,
        slot: id.slot,
        sequence: id.sequence,
    };
    let proposed = reservation.propose(command, Vec::new());
    let failure = failure_of(proposed.map_err(|_| Failure::NotDone)?.wait().await);
    if matches!(failure, Some(Failure::Unknown)) {
        reservation.settle().await;
    }
    home.tend_flushes();
    failure.map_or(Ok(Vec::new()), Err)
}
