//! This node's subscriptions, and how many each node has.
//!
//! Invariant: delivery depends on this node's own subscriptions alone. A peer's counts only go into replies.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use lockstep_proto::raft::v2 as pb;

use super::{
    Candidates, Closed, Content, DatabaseId, Databases, Delivery, Mailbox, Scope, TenantId,
    notifications::channel_prefixes,
    order::{Order, Verdict},
    patterns::may_match_prefix,
    tracking::Notice,
};
use crate::{
    process::{
        blocking::block_in_place_if,
        memory::{Account, Buffers, Permit, PermitKind},
    },
    telemetry::metrics,
};

/// All subscriptions of a node, by [`Topic::weight`]. They fit into one request beside the scripts.
pub const MAX_SUBSCRIPTION_BYTES: usize = 32 << 20;
/// Most topics that one step handles on a worker of the runtime.
pub(super) const MAX_WORKER_TOPICS: usize = 128;
/// What a subscription weighs beside its name.
const FIXED_BYTES: usize = 64;
/// What a subscription takes in the maps of its node and its connection, beside its name.
const MEMORY_BYTES: usize = 400;
/// What a count takes in [`Counts`], likewise.
const COUNT_BYTES: usize = 200;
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
pub(super) struct Counts {
    topics: BTreeMap<Topic, Vec<(Scope, u64)>>,
    /// The memory that they take.
    pub(super) bytes: usize,
}

impl Counts {
    pub(super) fn len(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) fn has(&self, topic: &Topic) -> bool {
        self.topics.contains_key(topic)
    }

    pub(super) fn has_any(&self, kind: Kind) -> bool {
        let first = self.topics.range(Topic::new(kind, b"")..).next();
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
        let scopes = self.topics.entry(topic.clone()).or_default();
        let known = scopes.iter().position(|(known, _)| *known == scope);
        let count = change(known.map_or(0, |at| scopes.swap_remove(at).1));
        let bytes = COUNT_BYTES + topic.name.len();
        self.bytes = self.bytes + usize::from(count > 0) * bytes - known.map_or(0, |_| bytes);
        if count > 0 {
            scopes.reserve_exact(1);
            scopes.push((scope, count));
        } else if scopes.is_empty() {
            self.topics.remove(topic);
        }
        pb::BrokerSubscribers {
            topic: Some(topic.encode(scope)),
            count,
        }
    }

    pub(super) fn snapshot(&self) -> Vec<pb::BrokerSubscribers> {
        let all = self.topics.iter().flat_map(|(topic, scopes)| {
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
            *self = Self::default();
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
        patterns.add(&self.topics, reached);
        self.topics.get(channel).and_then(reached).unwrap_or(0)
    }

    pub(super) fn subscribers(&self, viewer: Scope, topic: &Topic) -> u64 {
        let scopes = self.topics.get(topic).into_iter().flatten();
        scopes
            .filter(|(scope, _)| viewer.sees(*scope))
            .map(|(_, count)| count)
            .sum()
    }

    pub(super) fn names(&self, viewer: Scope, kind: Kind) -> impl Iterator<Item = Bytes> {
        self.topics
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
    permit: Permit,
    order: Order,
    buffers: Buffers,
}

impl Subscriptions {
    pub(super) fn new(buffers: Buffers) -> Self {
        Self {
            topics: BTreeMap::new(),
            counts: Counts::default(),
            weight: 0,
            permit: buffers.permit_anyway(PermitKind::Subscriptions, 0),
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

    /// Takes room for subscriptions that are about to be added. False if there is none.
    pub(super) fn reserve(&mut self, topics: &BTreeSet<Topic>) -> bool {
        let weight = self.weight + topics.iter().map(Topic::weight).sum::<usize>();
        let more: usize = topics.iter().map(|it| MEMORY_BYTES + it.name.len()).sum();
        weight <= MAX_SUBSCRIPTION_BYTES && self.permit.resize(self.permit.bytes() + more).is_ok()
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
        let left = self
            .permit
            .bytes()
            .saturating_sub(MEMORY_BYTES + topic.name.len());
        self.permit.resize_anyway(left);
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
            _ if self.topics.is_empty() => Verdict::Skip,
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
        let mut content = None;
        for (topic, all) in self
            .topics
            .get_key_value(&channel)
            .into_iter()
            .chain(patterns)
        {
            let mut share = || {
                let copy = || Content::new(&channel.name, &message.payload, &self.buffers);
                let content = content.get_or_insert_with(copy);
                Arc::new(Delivery::new(topic, content, all.len(), &self.buffers))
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

    /// Hands one copy of a notice to its recipients on this node, and returns the others.
    pub(super) fn deliver_notice(&self, notice: &Notice) -> Vec<u64> {
        self.close_slowest();
        let content = Content::new(&Bytes::new(), &notice.payload, &self.buffers);
        let topic = Topic::new(Kind::Tracking, b"");
        let delivery = Arc::new(Delivery::new(
            &topic,
            &content,
            notice.to.len(),
            &self.buffers,
        ));
        let mut elsewhere = Vec::new();
        for &client in &notice.to {
            let all = self.topics.get(&Topic::of_client(client));
            elsewhere.extend(all.is_none().then_some(client));
            for Subscription { mailbox, .. } in all.into_iter().flatten() {
                if notice.from.reaches(mailbox.scope) {
                    mailbox.push(&delivery);
                    metrics::get().redis.deliveries.inc();
                }
            }
        }
        elsewhere
    }

    /// Closes those who would get a message in this channel through these patterns.
    pub(super) fn close_patterns(&self, channel: &pb::BrokerTopic, patterns: Vec<Bytes>) {
        let ((_, from), kind) = (Topic::decode(channel), Kind::Pattern);
        let all = patterns
            .into_iter()
            .filter_map(|name| self.topics.get(&Topic { kind, name }));
        all.flatten()
            .filter(|it| from.reaches(it.mailbox.scope))
            .for_each(|it| it.mailbox.close(Closed::Slow));
    }

    /// Keeps the mailboxes within half of the pool. It frees a quarter of that, because finding the slowest takes a pass
    /// over all.
    fn close_slowest(&self) {
        let waiting = || self.buffers.used_for(Account::Mailboxes);
        let most = self.buffers.capacity() / 2;
        if waiting() <= most {
            return;
        }
        let mut all: Vec<&Subscription> = self.topics.values().flatten().collect();
        all.sort_by_cached_key(|it| Reverse(it.mailbox.bytes()));
        all.into_iter()
            .take_while(|_| waiting() > most / 4 * 3)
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
