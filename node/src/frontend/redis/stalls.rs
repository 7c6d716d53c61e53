//! Whether the node has just stood still, so that input which it reads now may be seconds old.
//!
//! Invariant: a stall counts from its first moment on, also before the task that ticks has run again.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How often a node that runs ticks. Other timers fire at the same instants.
pub(super) const TICK: Duration = Duration::from_millis(200);
/// A longer gap between two ticks is a stall. Clients' default timeouts begin at 2 s.
const STALL: Duration = Duration::from_secs(1);
/// For how long a node may be reading what has arrived during a stall.
pub(super) const BACKLOG: Duration = Duration::from_secs(5);

/// A detector of the node's stalls, which it notices by late ticks.
pub(super) struct Stalls(Mutex<State>);

struct State {
    ticked: Instant,
    stalled_until: Option<Instant>,
}

impl Stalls {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            ticked: Instant::now(),
            stalled_until: None,
        }))
    }

    pub(super) fn tick(&self) {
        let (now, mut state) = (Instant::now(), self.0.lock());
        if now - state.ticked > STALL {
            state.stalled_until = Some(now);
        }
        state.ticked = now;
    }

    pub(super) fn is_recent(&self, now: Instant) -> bool {
        let state = self.0.lock();
        now - state.ticked > STALL || state.stalled_until.is_some_and(|end| now - end < BACKLOG)
    }
}
