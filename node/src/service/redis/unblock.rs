//! Runs the commands of blocked clients on the shard's leader, inside the program that has written their keys.
//!
//! Invariant: a waiter's command cannot fail that program. If it passes a limit, it is undone, and its client is woken to
//! run it by itself.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Instant,
};

use bytes::Bytes;
use lockstep_model::cache::{id::CacheKey, view::View};

use super::{
    commands::{arguments, wait},
    notifications,
    program::{Call, Program, Step},
    reply::{Protocol, Reply},
    reply_charge::ReplyCharge,
    store::Store,
};
use crate::service::cache::coherence::events::Events;

/// Most bytes of the replies that one program gives to waiters. They share its log entry.
const MAX_SERVED_BYTES: usize = 2 << 20;
/// What a reply takes there beside its own bytes, about.
const FIXED_BYTES: usize = 32;
/// Most bytes of the commands that one program runs for waiters. Its transaction has to hold all their keys.
const MAX_COMMAND_BYTES: usize = 1 << 20;

enum Attempt {
    /// It goes on waiting.
    Nothing,
    /// With true if it may have written.
    Served(Vec<u8>, bool),
    TooMuch,
}

/// Serves the waiters of one run.
pub(super) struct Unblocker<'a> {
    events: &'a mut Events,
    /// When it has to leave a worker of the runtime.
    deadline: Option<Instant>,
    /// Of the replies.
    bytes: usize,
    command_bytes: usize,
}

/// The keys that were written since a mark.
pub(super) fn written_since(store: &mut Store<'_>, mark: usize) -> Vec<CacheKey> {
    let changes = store.view().map(|view| view.changes_since(mark));
    changes.into_iter().flatten().map(|it| it.key).collect()
}

impl<'a> Unblocker<'a> {
    /// None if nobody waits.
    pub(super) fn new(events: &'a mut Events, deadline: Option<Instant>) -> Option<Self> {
        events.has_waiters().then_some(Self {
            events,
            deadline,
            bytes: 0,
            command_bytes: 0,
        })
    }

    /// Serves those who wait for these keys, and for the keys that their commands write. None if the deadline passes.
    pub(super) fn serve(&mut self, store: &mut Store<'_>, keys: Vec<CacheKey>) -> Option<()> {
        let (mut ready, mut queued, mut written) = (VecDeque::new(), BTreeSet::new(), keys);
        loop {
            ready.extend(written.drain(..).filter(|key| queued.insert(key.clone())));
            let Some(key) = ready.pop_front() else {
                return Some(());
            };
            let (mark, mut passed) = (store.view().map_or(0, View::mark_changes), None);
            while let Some(cohort) = self.events.next_cohort(&key, passed.as_ref()) {
                if !self.serve_cohort(store, &key, &cohort)? && wait::rules_out_later(&cohort) {
                    break;
                }
                passed = Some(cohort);
            }
            written = written_since(store, mark);
            written.retain(|other| *other != key);
            queued.remove(&key);
        }
    }

    /// Serves a cohort while its key has something for it. False if that ends first; none if the deadline passes.
    fn serve_cohort(
        &mut self,
        store: &mut Store<'_>,
        key: &CacheKey,
        cohort: &Bytes,
    ) -> Option<bool> {
        while self.deadline.is_none_or(|end| Instant::now() <= end) {
            if !wait::is_ready(store, key.name(), cohort) {
                return Some(false);
            }
            let Some(mut claim) = self.events.claim(key, cohort) else {
                return Some(true);
            };
            self.command_bytes += claim.code.len();
            match self.attempt(store, &claim.code) {
                Some(Attempt::Nothing) => {
                    claim.put_back();
                    return Some(true);
                }
                Some(Attempt::Served(reply, has_written)) => {
                    self.bytes += reply.len() + FIXED_BYTES;
                    claim.set_reply(reply, has_written);
                }
                // Those behind it would probably fare the same.
                Some(Attempt::TooMuch) | None => self.bytes = MAX_SERVED_BYTES,
            }
            self.events.claims.push(claim);
        }
        None
    }

    /// None if the code is no blocking command.
    fn attempt(&self, store: &mut Store<'_>, code: &[u8]) -> Option<Attempt> {
        if self.bytes >= MAX_SERVED_BYTES || self.command_bytes > MAX_COMMAND_BYTES {
            return Some(Attempt::TooMuch);
        }
        let (protocol, Call { command, request }) = decode(code)?;
        let args = arguments(&request);
        command.blocking(args)?.ok()?;
        let (mut charge, is_on_worker) = (store.room.passive_charge(), store.is_on_worker);
        let notifier = store.outbox.notifier;
        let (view, (function, writes)) = (store.view()?, command.function()?);
        let savepoint = view.savepoint();
        let mut own = Store::of_view(view, ReplyCharge::of_leader(charge.as_mut()));
        (own.is_on_worker, own.outbox.notifier) = (is_on_worker, notifier);
        let reply = Reply::from(notifications::execute(&mut own, command, function, args));
        let fits = reply.size() <= MAX_SERVED_BYTES && own.room.encode(reply.size()).is_ok();
        if !fits || own.overflow.is_some() || !own.missing().is_empty() {
            own.view()?.rollback(savepoint);
            return Some(Attempt::TooMuch);
        }
        if matches!(reply, Reply::Nil | Reply::NilArray) {
            // A consumer that only waits is not seen again, nor created again once it is removed.
            own.view()?.rollback(savepoint);
            return Some(Attempt::Nothing);
        }
        let messages = std::mem::take(&mut own.outbox.messages);
        drop(own);
        store.outbox.messages.extend(messages);
        let mut encoded = Vec::new();
        reply.encode(protocol, &mut encoded);
        let has_written = writes && !matches!(reply, Reply::Error(_));
        Some(Attempt::Served(encoded, has_written))
    }
}

/// Reads the program of one command.
fn decode(code: &[u8]) -> Option<(Protocol, Call)> {
    let program = Program::decode(code, None)?;
    let [Step::Single(call)] = &*program.steps else {
        return None;
    };
    Some((program.protocol, call.clone()))
}
