//! This node's subscriptions, and how many each node has.
//!
//! Invariant: delivery depends on this node's own subscriptions alone. A peer's counts only go into replies.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use bytes::Bytes;
use lockstep_proto::raft::v2 as pb;

use super::{
    Candidates, Closed, Content, DatabaseId, Databases, Delivery, Mailbox, Scope, TenantId,
    notifications::channel_prefixes,
    order::{Order, Verdict},
    patterns::may_match_prefix,
};
use crate::{
    process::{blocking::block_in_place_if, memory::Buffers},
    telemetry::metrics,
};

/// All subscriptions of a node, by [`Topic::weight`]. They fit into one request beside the scripts.
pub const MAX_SUBSCRIPTION_BYTES: usize = 32 << 20;
/// Most topics that one step handles on a worker of the runtime.
pub(super) const MAX_WORKER_TOPICS: usize = 128;
/// What a subscription weighs beside its name.
const FIXED_BYTES: usize = 64;
/// About what a subscription takes in the maps of its node and its connection.
const MEMORY_BYTES: usize = 400;
/// The share of the node's memory that subscriptions may always take, in percent.
const SHARE: usize = 3;
/// What each byte after a pattern's first star weighs. It may be compared with every byte of every published channel.
const BACKTRACKING_BYTES: usize = 512;

/// The ways to subscribe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `SUBSCRIBE`.
    Channel,
    /// `SSUBSCRIBE`: names of their own, which no pattern matches.
    ShardChannel,
    /// What client tracking subscribes to. No client can name these.
    Tracking,
    /// `PSUBSCRIBE`. It sorts last.
    Pattern,
}

/// What can be subscribed to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// How the name is meant.
    pub kind: Kind,
    /// A channel or a pattern.
    pub name: Bytes,
}

impl Topic {
    /// It copies the name, which would otherwise keep a whole read buffer in memory.
    #[must_use]
    pub fn new(kind: Kind, name: &[u8]) -> Self {
        Self {
            kind,
            name: Bytes::copy_from_slice(name),
        }
    }

    /// What a subscription to it counts against the bounds.
    #[must_use]
    pub fn weight(&self) -> usize {
        let tail = self.name.splitn(2, |byte| *byte == b'*').nth(1);
        let tail = tail
            .filter(|_| self.kind == Kind::Pattern)
            .unwrap_or_default();
        FIXED_BYTES + self.name.len() + tail.len() * BACKTRACKING_BYTES
    }

    pub(super) fn encode(&self, scope: Scope) -> pb::BrokerTopic {
        pb::BrokerTopic {
            name: self.name.clone(),
            is_pattern: self.kind == Kind::Pattern,
            is_sharded: self.kind == Kind::ShardChannel,
            is_tracking: self.kind == Kind::Tracking,
            selected: scope.selected.0,
            allowed: scope.allowed.0,
            tenant: scope.tenant.encode(),
        }
    }

    fn decode(topic: &pb::BrokerTopic) -> (Self, Scope) {
        let kind = match (topic.is_pattern, topic.is_sharded) {
            _ if topic.is_tracking => Kind::Tracking,
            (true, _) => Kind::Pattern,
            (false, true) => Kind::ShardChannel,
            (false, false) => Kind::Channel,
        };
        let scope = Scope {
            tenant: TenantId::decode(&topic.tenant),
            selected: Databases(topic.selected),
            allowed: Databases(topic.allowed),
        };
        (Self::new(kind, &topic.name), scope)
    }
}

/// For each channel, this node's patterns that match it.
pub(super) type Matches = BTreeMap<Bytes, Vec<Bytes>>;

/// The numbers of one node's subscribers.
#[derive(Default)]
pub(super) struct Counts(BTreeMap<Topic, Vec<(Scope, u64)>>);

impl Counts {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, topic: &Topic) -> bool {
        self.0.contains_key(topic)
    }

    pub(super) fn has_any(&self, kind: Kind) -> bool {
        let first = self.0.range(Topic::new(kind, b"")..).next();
        first.is_some_and(|(topic, _)| topic.kind == kind)
    }

    pub(super) fn set(&mut self, subscribers: &pb::BrokerSubscribers) {
        if let Some((topic, scope)) = subscribers.topic.as_ref().map(Topic::decode) {
            self.update(&topic, scope, |_| subscribers.count);
        }
    }

    fn update(
        &mut self,
        topic: &Topic,
        scope: Scope,
        change: impl FnOnce(u64) -> u64,
    ) -> pb::BrokerSubscribers {
        let scopes = self.0.entry(topic.clone()).or_default();
        let known = scopes.iter().position(|(known, _)| *known == scope);
        let count = change(known.map_or(0, |at| scopes.swap_remove(at).1));
        if count > 0 {
            scopes.reserve_exact(1);
            scopes.push((scope, count));
        } else if scopes.is_empty() {
            self.0.remove(topic);
        }
        pb::BrokerSubscribers {
            topic: Some(topic.encode(scope)),
            count,
        }
    }

    pub(super) fn snapshot(&self) -> Vec<pb::BrokerSubscribers> {
        let all = self.0.iter().flat_map(|(topic, scopes)| {
            scopes
                .iter()
                .map(move |&(scope, count)| pb::BrokerSubscribers {
                    topic: Some(topic.encode(scope)),
                    count,
                })
        });
        block_in_place_if(self.len() > MAX_WORKER_TOPICS, || all.collect())
    }

    /// Takes another node's [snapshot](Self::snapshot).
    pub(super) fn replace(&mut self, snapshot: &[pb::BrokerSubscribers]) {
        block_in_place_if(self.len() + snapshot.len() > MAX_WORKER_TOPICS, || {
            self.0.clear();
            for subscribers in snapshot {
                self.set(subscribers);
            }
        });
    }

    /// Counts those of the channel itself, and adds those of patterns to the candidates.
    pub(super) fn receivers(
        &self,
        from: Scope,
        channel: &Topic,
        patterns: &mut Candidates<u64>,
    ) -> u64 {
        let reached = |scopes: &Vec<(Scope, u64)>| {
            let reached = scopes.iter().filter(|(scope, _)| from.reaches(*scope));
            Some(reached.map(|(_, count)| count).sum::<u64>()).filter(|count| *count > 0)
        };
        patterns.add(&self.0, reached);
        self.0.get(channel).and_then(reached).unwrap_or(0)
    }

    pub(super) fn subscribers(&self, viewer: Scope, topic: &Topic) -> u64 {
        let scopes = self.0.get(topic).into_iter().flatten();
        scopes
            .filter(|(scope, _)| viewer.sees(*scope))
            .map(|(_, count)| count)
            .sum()
    }

    pub(super) fn names(&self, viewer: Scope, kind: Kind) -> impl Iterator<Item = Bytes> {
        self.0
            .range(Topic::new(kind, b"")..)
            .take_while(move |(topic, _)| topic.kind == kind)
            .filter(move |(_, scopes)| scopes.iter().any(|(scope, _)| viewer.sees(*scope)))
            .map(|(topic, _)| topic.name.clone())
    }
}

struct Subscription {
    mailbox: Arc<Mailbox>,
    since: Instant,
}

pub(super) struct Subscriptions {
    /// Each topic's are in the order of their mailboxes' ids.
    topics: BTreeMap<Topic, Vec<Subscription>>,
    pub(super) counts: Counts,
    weight: usize,
    count: usize,
    order: Order,
    buffers: Buffers,
}

impl Subscriptions {
    pub(super) fn new(buffers: Buffers) -> Self {
        Self {
            topics: BTreeMap::new(),
            counts: Counts::default(),
            weight: 0,
            count: 0,
            order: Order::default(),
            buffers,
        }
    }

    pub(super) fn candidates(&self, channel: &Bytes) -> Candidates<()> {
        let mut candidates = Candidates::new(&Topic {
            kind: Kind::Channel,
            name: channel.clone(),
        });
        candidates.add(&self.topics, |_| Some(()));
        candidates
    }

    pub(super) fn has_room_for(&self, topics: &BTreeSet<Topic>) -> bool {
        let weight = self.weight + topics.iter().map(Topic::weight).sum::<usize>();
        let (held, more) = (self.count * MEMORY_BYTES, topics.len() * MEMORY_BYTES);
        weight <= MAX_SUBSCRIPTION_BYTES && (more == 0 || self.buffers.admits(held, more, SHARE))
    }

    pub(super) fn add(&mut self, topic: &Topic, mailbox: &Arc<Mailbox>) -> pb::BrokerSubscribers {
        let all = self
            .topics
            .entry(topic.clone())
            .or_insert_with(|| Vec::with_capacity(1));
        let at = all.partition_point(|it| it.mailbox.id < mailbox.id);
        all.insert(
            at,
            Subscription {
                mailbox: Arc::clone(mailbox),
                since: Instant::now(),
            },
        );
        self.weight += topic.weight();
        self.count += 1;
        metrics::get().redis.subscriptions.inc();
        self.counts.update(topic, mailbox.scope, |count| count + 1)
    }

    pub(super) fn remove(
        &mut self,
        topic: &Topic,
        mailbox: &Mailbox,
    ) -> Option<pb::BrokerSubscribers> {
        let all = self.topics.get_mut(topic)?;
        let at = all
            .binary_search_by_key(&mailbox.id, |it| it.mailbox.id)
            .ok()?;
        all.remove(at);
        if all.is_empty() {
            self.topics.remove(topic);
        }
        self.weight -= topic.weight();
        self.count -= 1;
        metrics::get().redis.subscriptions.dec();
        Some(
            self.counts
                .update(topic, mailbox.scope, |count| count.saturating_sub(1)),
        )
    }

    /// Hands a message to those who had subscribed when it was published, or closes them if it is out of order.
    pub(super) fn deliver(
        &mut self,
        message: &pb::BrokerMessage,
        published: Instant,
        matches: &Matches,
    ) {
        let Some((channel, from)) = message.topic.as_ref().map(Topic::decode) else {
            return;
        };
        let verdict = match &message.order {
            _ if self.count == 0 => Verdict::Skip,
            Some(order) => self.order.judge(order, Instant::now()),
            None => Verdict::Deliver,
        };
        if verdict == Verdict::Skip {
            return;
        }
        // Before the message counts, so that one of any size reaches those who keep up.
        self.close_slowest();
        let patterns = matches
            .get(&channel.name)
            .filter(|_| channel.kind == Kind::Channel);
        let patterns = patterns.into_iter().flatten().filter_map(|name| {
            self.topics.get_key_value(&Topic {
                kind: Kind::Pattern,
                name: name.clone(),
            })
        });
        let (waiting, mut content) = (self.buffers.mailboxes(), None);
        for (topic, all) in self
            .topics
            .get_key_value(&channel)
            .into_iter()
            .chain(patterns)
        {
            let mut share = || {
                let copy = || Content::new(&channel.name, &message.payload, waiting);
                Arc::new(Delivery::new(
                    topic,
                    content.get_or_insert_with(copy),
                    all.len(),
                ))
            };
            let mut delivery = None;
            for Subscription { mailbox, since } in all {
                if *since > published || !from.reaches(mailbox.scope) || mailbox.is_closed() {
                    continue;
                }
                if verdict == Verdict::Close {
                    mailbox.close(Closed::Missed);
                } else {
                    mailbox.push(delivery.get_or_insert_with(&mut share));
                    metrics::get().redis.deliveries.inc();
                }
            }
        }
    }

    /// Keeps the mailboxes within half of the pool. It frees a quarter of that, because finding the slowest takes a pass
    /// over all.
    fn close_slowest(&self) {
        let (waiting, most) = (self.buffers.mailboxes(), self.buffers.capacity() / 2);
        if waiting.load(Relaxed) <= most {
            return;
        }
        let mut all: Vec<&Subscription> = self.topics.values().flatten().collect();
        all.sort_by_cached_key(|it| Reverse(it.mailbox.bytes()));
        all.into_iter()
            .take_while(|_| waiting.load(Relaxed) > most / 4 * 3)
            .filter(|it| it.mailbox.bytes() > 0)
            .for_each(|it| it.mailbox.close(Closed::Slow));
    }

    /// Closes those who had subscribed at that moment to a database's keyspace notifications; without one, to any.
    pub(super) fn close_listeners(&self, database: Option<DatabaseId>, missed: Instant) {
        let may_hear = |scope: Scope| database.is_none_or(|it| it.scope().reaches(scope));
        for prefix in channel_prefixes(database) {
            let prefix = prefix.as_bytes();
            let channels = self.topics.range(Topic::new(Kind::Channel, prefix)..);
            let channels = channels
                .take_while(|(it, _)| it.kind == Kind::Channel && it.name.starts_with(prefix));
            let patterns = self.topics.range(Topic::new(Kind::Pattern, b"")..);
            let patterns = patterns.filter(|(it, _)| may_match_prefix(&it.name, prefix));
            for Subscription { mailbox, since } in channels.chain(patterns).flat_map(|it| it.1) {
                if *since <= missed && may_hear(mailbox.scope) {
                    mailbox.close(Closed::Missed);
                }
            }
        }
    }

    /// Closes those who had subscribed when a message was published that never came.
    pub(super) fn close_missed(&self, published: Instant) {
        let all = self.topics.values().flatten();
        all.filter(|it| it.since <= published)
            .for_each(|it| it.mailbox.close(Closed::Missed));
    }
}
