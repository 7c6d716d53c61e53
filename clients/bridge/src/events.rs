//! What waits for the host to fetch it.
//!
//! Invariant: the host is notified whenever the queue stops being empty, and adding to it never waits for the host.

use parking_lot::Mutex;

use crate::{Error, Value};

/// While the host leaves so many events unfetched, warnings are dropped. Replies are bounded by their calls.
const MAX_EVENTS_BEFORE_WARNINGS: usize = 4_096;

/// Something that the host is told.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The call of this number is over.
    Reply(u64, Result<Value, Error>),
    /// A line for the host's log, about a problem that reaches no caller.
    Warning(String),
}

pub(crate) struct Events {
    queue: Mutex<Vec<Event>>,
    notify: Box<dyn Fn() + Send + Sync>,
}

impl Events {
    pub(crate) fn new(notify: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            queue: Mutex::default(),
            notify: Box::new(notify),
        }
    }

    pub(crate) fn push(&self, event: Event) {
        let mut queue = self.queue.lock();
        if matches!(event, Event::Warning(_)) && queue.len() >= MAX_EVENTS_BEFORE_WARNINGS {
            return;
        }
        queue.push(event);
        let is_first = queue.len() == 1;
        drop(queue);
        if is_first {
            (self.notify)();
        }
    }

    pub(crate) fn take(&self) -> Vec<Event> {
        std::mem::take(&mut self.queue.lock())
    }
}
