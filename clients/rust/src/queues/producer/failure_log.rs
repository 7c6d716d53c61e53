//! Logs failed sends whose confirmations nobody has looked at.
//!
//! Invariant: every such failure is counted in some line, and a producer writes few lines however many fail.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::queues::error::PublishError;

/// The least time between two lines of a running producer.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct FailureLog {
    destination: String,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    logged_at: Option<Instant>,
    /// How many have failed since, and the last error.
    unlogged: Option<(u64, PublishError)>,
}

impl FailureLog {
    pub(super) fn new(destination: String) -> Self {
        Self {
            destination,
            state: Mutex::default(),
        }
    }

    pub(super) fn add(&self, error: PublishError) {
        let mut state = self.state.lock();
        let before = state.unlogged.take().map_or(0, |(count, _)| count);
        state.unlogged = Some((before + 1, error));
        let is_due = state.logged_at.is_none_or(|at| at.elapsed() >= PAUSE);
        drop(state);
        if is_due {
            self.flush();
        }
    }

    pub(super) fn flush(&self) {
        let mut state = self.state.lock();
        if let Some((messages, error)) = state.unlogged.take() {
            state.logged_at = Some(Instant::now());
            tracing::warn!(to = self.destination, messages, %error, "sends failed, and nobody awaited their confirmations");
        }
    }
}

impl Drop for FailureLog {
    fn drop(&mut self) {
        self.flush();
    }
}
