//! Passes the effects of applied batches to the leader's parts.
//!
//! Invariant: nothing here waits, because the shard applies nothing meanwhile.

use std::{sync::Arc, time::Instant};

use lockstep_model::{
    Batch, Effect, LogIndex, Refusal, Reply, Revision, SessionId, SessionRefusal, ShardTime,
    locks::change::Change, session::EndReason,
};
use tokio::sync::Notify;

use super::{
    Leading,
    clock::SessionClock,
    consumers::Consumers,
    expiry_clock::ExpiryClock,
    history::History,
    read_leases::ReadLeases,
    shard_clock::ShardClock,
    waiters::{END, Waiters},
};
use crate::{process::boot_time::BootTime, raft::types::LogId, storage::EffectSink};

/// Carries out effects. On a follower nobody waits and no clock runs, and so they do nothing.
pub struct Effects {
    shard_time: Arc<ShardClock>,
    time: Arc<ExpiryClock>,
    waiters: Arc<Waiters>,
    consumers: Arc<Consumers>,
    clock: Arc<SessionClock>,
    history: Arc<History>,
    read_leases: Arc<ReadLeases>,
    state_changed: Arc<Notify>,
}

impl Effects {
    /// Effects that go to the leader's parts.
    #[must_use]
    pub fn new(leading: &Leading) -> Self {
        Self {
            shard_time: Arc::clone(&leading.shard_time),
            time: Arc::clone(&leading.time),
            waiters: Arc::clone(&leading.waiters),
            consumers: Arc::clone(&leading.consumers),
            clock: Arc::clone(&leading.clock),
            history: Arc::clone(&leading.history),
            read_leases: Arc::clone(&leading.read_leases),
            state_changed: Arc::clone(&leading.state_changed),
        }
    }

    /// Every stream of the session hears of it at once.
    fn tell_end(&self, session: SessionId, reason: EndReason) {
        let refusal = Refusal::Session(SessionRefusal::SessionEnded { session, reason });
        self.waiters.complete(session, END, Reply::Refused(refusal));
    }
}

impl EffectSink for Effects {
    fn effects(&self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Complete {
                    session,
                    serial,
                    reply,
                } => {
                    self.waiters.complete(session, serial, reply);
                }
                Effect::SessionAlive {
                    session,
                    ttl,
                    epoch: _,
                } => self.clock.alive(session, ttl, BootTime::now()),
                Effect::SessionRevoked { session } => {
                    self.clock.revoke(session);
                    let reason = EndReason::Closed;
                    self.tell_end(session, reason);
                }
                Effect::SessionEnding { session, reason } => {
                    self.clock.ended(session);
                    self.tell_end(session, reason);
                }
                Effect::NextDeadline(_) => self.clock.changed.notify_one(),
                Effect::Queue(effect) => self.consumers.effect(effect),
            }
        }
    }

    fn changes(&self, changes: Vec<Change>) {
        self.history.append(changes);
    }

    fn time(&self, (now, reported): (ShardTime, Option<ShardTime>)) {
        self.shard_time.applied(now, Instant::now());
        if let Some(reported) = reported {
            self.time.raise(reported);
        }
        // The time is reported after every entry and every snapshot, whatever they contain.
        self.state_changed.notify_waiters();
    }

    fn applying(&self, entry: LogId, batch: Option<&Batch>) {
        self.read_leases.apply(entry, batch);
    }

    fn installing(&self, last: LogIndex) {
        self.read_leases.install(last);
    }

    fn stalled(&self, since: BootTime) {
        self.clock.stalled(since, BootTime::now());
    }

    fn restored(&self, revision: Revision) {
        self.history.restart(revision);
    }
}
