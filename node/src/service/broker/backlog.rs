//! This node's events that some peer has not acknowledged, numbered from 0.
//!
//! Invariant: all peers share it, so [`MAX_BYTES`] bounds what waits for one peer and for all together.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use lockstep_proto::raft::v2::{BrokerEvent, broker_event::Event};

use crate::process::memory::{Buffers, Permit, PermitKind};

/// A few of the largest messages.
pub(super) const MAX_BYTES: usize = 64 << 20;
/// Long enough to find a way around a cut link.
const MAX_AGE: Duration = Duration::from_secs(30);
/// A request takes no further event once it has so much.
const BATCH_BYTES: usize = 1 << 20;

/// About the memory that an event takes here.
pub(super) fn weight(event: &Event) -> usize {
    event.encoded_len() + size_of::<(Instant, Event)>()
}

/// True if a peer that never gets it has to close its subscribers. A snapshot makes up for the others.
pub(super) const fn is_message(event: &Event) -> bool {
    matches!(
        event,
        Event::Message(_) | Event::Invalidation(_) | Event::MissedNotifications(_)
    )
}

/// How long ago a moment was, for another node. 5 % are taken off for clocks that run at different rates.
pub(super) fn age_ms(moment: Instant) -> u64 {
    u64::try_from(moment.elapsed().as_millis() * 95 / 100).unwrap_or(u64::MAX)
}

/// The moment of an [`age_ms`] by this node's clock: never earlier than it was.
pub(super) fn moment(age_ms: u64) -> Instant {
    let now = Instant::now();
    now.checked_sub(Duration::from_millis(age_ms))
        .unwrap_or(now)
}

pub(super) struct Backlog {
    events: VecDeque<(Instant, Event)>,
    /// The number of the oldest event.
    pub(super) start: u64,
    /// The number after the latest message.
    pub(super) messages_end: u64,
    /// For the [`weight`] of all events.
    pub(super) permit: Permit,
}

impl Backlog {
    pub(super) fn new(buffers: &Buffers) -> Self {
        Self {
            events: VecDeque::new(),
            start: 0,
            messages_end: 0,
            permit: buffers.permit_anyway(PermitKind::BrokerBacklog, 0),
        }
    }

    pub(super) fn end(&self) -> u64 {
        self.start + self.events.len() as u64
    }

    pub(super) fn push(&mut self, event: Event) {
        if is_message(&event) {
            self.messages_end = self.end() + 1;
        }
        self.permit
            .resize_anyway(self.permit.bytes() + weight(&event));
        self.events.push_back((Instant::now(), event));
    }

    /// Removes the oldest event if its number is below `acknowledged`, or it is beyond a bound.
    pub(super) fn pop(&mut self, acknowledged: u64) -> Option<(Instant, Event)> {
        let ((at, _), bytes) = (self.events.front()?, self.permit.bytes());
        if self.start >= acknowledged && bytes <= MAX_BYTES && at.elapsed() <= MAX_AGE {
            return None;
        }
        let (at, event) = self.events.pop_front()?;
        self.start += 1;
        self.permit.resize_anyway(bytes - weight(&event));
        Some((at, event))
    }

    /// The events of one request.
    pub(super) fn batch(&self, first: u64) -> Vec<BrokerEvent> {
        let skipped = usize::try_from(first.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (at, event) in self.events.iter().skip(skipped) {
            batch.push(BrokerEvent {
                age_ms: age_ms(*at),
                event: Some(event.clone()),
            });
            bytes += weight(event);
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        batch
    }
}
