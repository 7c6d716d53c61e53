//! The pace at which a node syncs, for shards that are busy to keep step with.
//!
//! An entry that is proposed during a sync cannot be written before that sync ends. Waiting for the end lets it take
//! more commands, and lets all shards propose, write and send together.
//!
//! Invariant: nobody waits while the writer is idle, nor for longer than [`PATIENCE`].

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::{sync::Notify, time::timeout};

/// Longer than a healthy disk takes for a group. A stalled one must not keep entries from the followers.
const PATIENCE: Duration = Duration::from_millis(5);

/// Whether the storage's writer is at work.
#[derive(Debug, Default)]
pub struct Beat {
    is_writing: AtomicBool,
    written: Notify,
}

impl Beat {
    /// Runs the writer's work on one group.
    pub(in crate::storage) fn during(&self, write: impl FnOnce()) {
        self.is_writing.store(true, Ordering::SeqCst);
        write();
        self.is_writing.store(false, Ordering::SeqCst);
        self.written.notify_waiters();
    }

    /// Returns when the group that is being written is done; at once if there is none.
    pub async fn next(&self) {
        let written = self.written.notified();
        if self.is_writing.load(Ordering::SeqCst) {
            let _stalled = timeout(PATIENCE, written).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_a_write_is_waited_for_and_not_for_ever() {
        let beat = Beat::default();
        assert!(beat.next().now_or_never().is_some());
        let mut next = Box::pin(beat.next());
        beat.during(|| assert!((&mut next).now_or_never().is_none()));
        assert!(next.now_or_never().is_some());

        beat.is_writing.store(true, Ordering::SeqCst);
        beat.next().await;
    }
}
