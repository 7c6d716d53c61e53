//! Recalls the lines of a job's keys beside its queue. Their holder may hang, and a batch would wait for it as a whole.
//!
//! Invariant: a job is set aside only once, so readers that keep taking its lines cannot starve it.

use std::{collections::VecDeque, sync::Arc};

use lockstep_model::cache::id::CacheKey;

use super::{queue::Job, submit::enqueue, task::Failure};
use crate::service::{cache::coherence::home::ShardHome, context::NodeContext};

/// Takes the jobs out of a batch whose keys an agent holds. They are queued again once the lines are back.
pub(super) fn set_aside(
    context: &Arc<NodeContext>,
    home: &Arc<ShardHome>,
    batch: &mut VecDeque<Job>,
) {
    let new = batch.iter().filter(|job| !job.has_recalled);
    let mut held = home.held_keys(new.flat_map(|job| &job.task.keys));
    if held.is_empty() {
        return;
    }
    held.sort_unstable();
    held.dedup();
    let is_held = |key: &CacheKey| held.binary_search(key).is_ok();
    let waits = |job: &Job| !job.has_recalled && job.task.keys.iter().any(is_held);
    let waiting: VecDeque<Job>;
    (waiting, *batch) = batch.drain(..).partition(waits);
    let (context, home) = (Arc::clone(context), Arc::clone(home));
    tokio::spawn(async move {
        // The batch's own reservation could queue behind an agent that waits for this one, so this one ends first.
        let are_back = home.reserve(held).await.is_some();
        for mut job in waiting {
            job.has_recalled = true;
            match are_back {
                true => enqueue(&context, home.shard(), job),
                false => job.answer(Err(Failure::NotDone)),
            }
        }
    });
}
