//! What a batch holds back until its commit, and how that leaves the home: messages and invalidations first,
//! then replies.
//!
//! Invariants: a database's messages reach the broker in the order of its commits. A program with messages is answered
//! only once a majority of the nodes has them.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use lockstep_model::{
    ShardId,
    cache::{
        id::CacheKey,
        view::{Expired, Found, View},
    },
};
use lockstep_proto::raft::v2::{self as pb, broker_event::Event};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;

use super::{
    queue::Job,
    task::{Code, Failure, Outcome},
};
use crate::service::{
    broker::{Broadcast, Broker, DatabaseId},
    cache::coherence::{
        events::Events,
        home::{Claim, ShardHome},
    },
};

/// Ends a stored reply that has messages with it. No output of a Redis program ends like this.
const WITH_MESSAGES: &[u8] = b"@";

/// Lets a runner's commits release their events one after the other, although each has a task of its own.
#[derive(Default)]
pub(super) struct CommitOrder(Mutex<Option<oneshot::Receiver<()>>>);

/// A commit's place in its [`CommitOrder`], until this is dropped.
pub(super) struct CommitTurn {
    earlier: Option<oneshot::Receiver<()>>,
    _end: oneshot::Sender<()>,
}

impl CommitOrder {
    pub(super) fn join(&self) -> CommitTurn {
        let (end, ended) = oneshot::channel();
        CommitTurn {
            earlier: self.0.lock().replace(ended),
            _end: end,
        }
    }
}

/// A program that has run.
pub(super) struct JobResult {
    pub(super) job: Job,
    pub(super) outcome: Outcome,
    /// True if it has written or published.
    pub(super) has_effect: bool,
    /// True if it waits for the other nodes to have the batch's events.
    pub(super) awaits_peers: bool,
}

/// The replies and events of a batch, until its commit releases them.
#[derive(Default)]
pub(super) struct BatchResults {
    pub(super) ran: Vec<JobResult>,
    claims: Vec<Claim>,
    messages: Vec<pb::BrokerMessage>,
    /// None if the namespace is no Redis database.
    database: Option<DatabaseId>,
    /// The connections of programs, by the ascending sequence numbers of their versions.
    writers: Vec<(u64, u64)>,
    has_flush: bool,
    invalidation: Option<Event>,
}

/// Gives the present program's messages their positions in the database's flow.
pub(super) fn number(messages: &mut [pb::BrokerMessage], shard: ShardId, view: &View) {
    let version = view.present_version();
    for (message, index) in messages.iter_mut().zip(0..) {
        message.order = Some(pb::BrokerOrder {
            namespace_id: view.namespace().0,
            shard: shard.0,
            term: version.term.0,
            grant: version.grant.0,
            sequence: version.sequence,
            index,
            ..message.order.unwrap_or_default()
        });
    }
}

/// What a program's receipt stores. It has the messages too, so that they outlive this leader.
pub(super) fn stored_reply<'a>(
    code: &Code,
    reply: &'a [u8],
    messages: &[pb::BrokerMessage],
) -> Cow<'a, [u8]> {
    if messages.is_empty() || !matches!(code, Code::Redis(_)) {
        return Cow::Borrowed(reply);
    }
    let stored = pb::BrokerReceipt {
        reply: Bytes::copy_from_slice(reply),
        messages: messages.to_vec(),
    };
    let mut bytes = stored.encode_to_vec();
    bytes.extend_from_slice(WITH_MESSAGES);
    Cow::Owned(bytes)
}

/// Answers a program that has come before. Its messages are sent again first: its leader may have died with them.
pub(super) async fn answer_again(
    broker: Arc<Broker>,
    home: Arc<ShardHome>,
    job: Job,
    outcome: Outcome,
) {
    if !home.await_visible().await {
        return job.answer(Err(Failure::Unknown));
    }
    let stored = outcome.as_deref().ok();
    let stored = stored.filter(|_| matches!(job.task.code, Code::Redis(_)));
    let stored = stored.and_then(|it| it.strip_suffix(WITH_MESSAGES));
    let Some(mut stored) = stored.and_then(|it| pb::BrokerReceipt::decode(it).ok()) else {
        return job.answer(outcome);
    };
    for message in &mut stored.messages {
        message.order.get_or_insert_default().is_repeat = true;
    }
    let pb::BrokerReceipt { reply, messages } = stored;
    job.answer(match broker.publish(messages).await {
        Ok(()) => Ok(reply.into()),
        Err(_) => Err(Failure::Unknown),
    });
}

impl BatchResults {
    pub(super) fn new(database: Option<DatabaseId>) -> Self {
        Self {
            database,
            ..Self::default()
        }
    }

    /// Takes note of the values that the view has found expired, before the events of the program that has just run.
    pub(super) fn expire(&mut self, home: &ShardHome, events: &Events, view: &mut View) {
        for (key, expired) in view.take_expired() {
            home.mark_due(&key);
            let Some(notifier) = events.notifier else {
                continue;
            };
            let named: &[_] = match expired {
                Expired::Value => &[(b'x', "expired")],
                Expired::SomeFields => &[(b'h', "hexpired")],
                Expired::AllFields => &[(b'h', "hexpired"), (b'g', "del")],
            };
            for (class, event) in named {
                let messages = notifier.messages(*class, event, key.name());
                self.messages.extend(messages.map(|it| notifier.encode(it)));
            }
        }
    }

    /// Takes the events of the present program, which counts.
    pub(super) fn keep(&mut self, events: &mut Events, view: &View) {
        // What its waiters have written has its version too, and is news to its client.
        if events.client > 0 && events.claims.is_empty() {
            self.writers
                .push((view.present_version().sequence, events.client));
        }
        self.has_flush |= events.is_flush;
        self.messages.append(&mut events.messages);
        self.claims.append(&mut events.claims);
        events.discard();
    }

    /// The batch's writes are applied. If clients track their database, the writers wait until those have been told.
    pub(super) fn invalidate(&mut self, broker: &Broker, written: &[(CacheKey, Found)]) {
        let Some(database) = self.database.filter(|_| !written.is_empty()) else {
            return;
        };
        debug_assert!(self.writers.is_sorted_by_key(|(sequence, _)| *sequence));
        let writer = |found: &Found| {
            let at = self
                .writers
                .binary_search_by_key(&found.version.sequence, |it| it.0);
            at.ok()
                .and_then(|at| self.writers.get(at))
                .map_or(0, |it| it.1)
        };
        let named: &[_] = if self.has_flush { &[] } else { written };
        let keys = named.iter().map(|(key, found)| (key.name(), writer(found)));
        let invalidation = broker.invalidation(database, keys);
        if invalidation.is_some() {
            for ran in &mut self.ran {
                ran.awaits_peers |= ran.has_effect;
            }
        }
        self.invalidation = invalidation;
    }

    pub(super) fn claims(&self) -> &[Claim] {
        &self.claims
    }

    /// The batch is not committed. Its waiters keep their places, and its jobs are returned to run again.
    pub(super) fn undo(self) -> impl Iterator<Item = Job> {
        self.claims.into_iter().for_each(Claim::put_back);
        self.ran.into_iter().map(|ran| ran.job)
    }

    pub(super) const fn has_messages(&self) -> bool {
        !self.messages.is_empty()
    }

    /// Hands the messages to the broker, after those of earlier commits. If the commit is in doubt, their subscribers are
    /// closed instead.
    pub(super) async fn broadcast(
        &mut self,
        broker: &Broker,
        mut place: CommitTurn,
        failure: Option<&Failure>,
    ) -> Option<Broadcast> {
        if let Some(earlier) = place.earlier.take() {
            let _ended = earlier.await;
        }
        let mut messages = std::mem::take(&mut self.messages);
        match failure {
            None => {}
            Some(Failure::NotDone | Failure::NeedsCredit(_) | Failure::Refused(_)) => return None,
            Some(Failure::Unknown) => {
                for message in &mut messages {
                    message.payload = Bytes::new();
                    message.order.get_or_insert_default().is_in_doubt = true;
                }
            }
        }
        let mut events: Vec<_> = messages.into_iter().map(Event::Message).collect();
        events.extend(self.invalidation.take());
        if events.is_empty() {
            return None;
        }
        Some(broker.broadcast(events).await)
    }

    /// Answers all who need not wait for peers; with the `failure` if the transaction has not surely been applied.
    pub(super) fn answer(&mut self, failure: Option<&Failure>) {
        match failure {
            None => self.claims.drain(..).for_each(Claim::complete),
            Some(Failure::NotDone | Failure::NeedsCredit(_) | Failure::Refused(_)) => {
                self.claims.clear();
            }
            // See `Self::doubt`.
            Some(Failure::Unknown) => {}
        }
        let is_due = |ran: &mut JobResult| failure.is_some() || !ran.awaits_peers;
        for ran in self.ran.extract_if(.., is_due) {
            ran.job.answer(match failure {
                None => ran.outcome,
                Some(Failure::Unknown) if !ran.has_effect => Err(Failure::NotDone),
                Some(failure) => Err(failure.clone()),
            });
        }
    }

    /// A transaction whose outcome is unknown cannot be applied under this home any more.
    pub(super) async fn doubt(&mut self, broker: &Broker) {
        self.claims.drain(..).for_each(Claim::doubt);
        if self.database.is_some() {
            broker.invalidate_all().await;
        }
    }

    /// Answers the rest.
    pub(super) async fn confirm(self, broker: &Broker, broadcast: Option<Broadcast>) {
        let confirmed = match broadcast {
            Some(broadcast) => broker.confirm(broadcast).await,
            None => Ok(()),
        };
        for ran in self.ran {
            ran.job.answer(match confirmed {
                Ok(()) => ran.outcome,
                Err(_) => Err(Failure::Unknown),
            });
        }
    }
}
