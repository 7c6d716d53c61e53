//! The protocol between brokers, without I/O: what to send to a peer, and what to make of its requests and responses.
//!
//! Invariant: a loss is reported before any event that follows it. Requests may be lost, repeated or overtaken.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use lockstep_model::NodeId;
use lockstep_proto::raft::v2::{self as pb, broker_event::Event};

use super::{
    DatabaseId, Kind, Topic,
    backlog::{Backlog, age_ms, is_message, moment},
    notifications::Settings,
    scripts::Scripts,
    subscriptions::{Counts, Matches, Subscriptions},
    tracking::Trackers,
};
use crate::{
    process::memory::{Buffers, Permit, PermitKind},
    telemetry::metrics,
};

/// A node with subscribers probes its peers twice a second. If it has heard none for so long, it was frozen or cut off.
const ISOLATION: Duration = Duration::from_secs(5);

/// What has come from one run of a peer's process.
#[derive(Default)]
struct Received {
    incarnation: u64,
    serial: u64,
    /// The number of the next event.
    next: u64,
    losses: u64,
    has_snapshot: bool,
    counts: Counts,
    /// The nodes that lacked messages of this peer, and when it said so.
    behind: Option<(Vec<u64>, Instant)>,
}

#[derive(Default)]
pub(super) struct Peer {
    received: Received,
    previous_incarnation: u64,
    /// It has this node's events below this number.
    acknowledged: u64,
    has_our_snapshot: bool,
    told_behind: Vec<u64>,
    /// Counts the times that it has lost messages.
    losses: u64,
    /// When the latest of those was published.
    lost: Option<Instant>,
    /// No client waits for it.
    pub(super) is_late: bool,
    /// Its subscribers are not counted.
    is_down: bool,
    /// It does not know which databases are tracked until it has this node's events below this number.
    unaware_until: Option<u64>,
}

impl Peer {
    fn lose(&mut self, published: Instant) {
        self.losses += 1;
        self.lost = self.lost.max(Some(published));
    }
}

pub(super) struct State {
    pub(super) me: NodeId,
    incarnation: u64,
    serial: u64,
    /// When a peer last spoke.
    heard: Option<Instant>,
    pub(super) peers: BTreeMap<NodeId, Peer>,
    pub(super) backlog: Backlog,
    pub(super) subscriptions: Subscriptions,
    pub(super) scripts: Scripts,
    pub(super) notifications: Settings,
    pub(super) trackers: Trackers,
    /// For the counts of all peers.
    peer_counts: Permit,
}

impl State {
    pub(super) fn new(
        me: NodeId,
        nodes: impl IntoIterator<Item = NodeId>,
        buffers: Buffers,
    ) -> Self {
        let others = nodes.into_iter().filter(|node| *node != me);
        Self {
            me,
            incarnation: rand::random::<u64>().max(1),
            serial: 0,
            heard: None,
            peers: others.map(|node| (node, Peer::default())).collect(),
            backlog: Backlog::new(&buffers),
            subscriptions: Subscriptions::new(buffers.clone()),
            scripts: Scripts::new(&buffers),
            notifications: Settings::default(),
            peer_counts: buffers.permit_anyway(PermitKind::PeersClients, 0),
            trackers: Trackers::new(buffers),
        }
    }

    /// Of every node that is up.
    pub(super) fn counts(&self) -> impl Iterator<Item = &Counts> {
        let up = self.peers.values().filter(|peer| !peer.is_down);
        up.map(|peer| &peer.received.counts)
            .chain([&self.subscriptions.counts])
    }

    /// Those of a node that is down count too, because it may only be cut off.
    fn all_counts(&self) -> impl Iterator<Item = &Counts> {
        let peers = self.peers.values().map(|peer| &peer.received.counts);
        peers.chain([&self.subscriptions.counts])
    }

    pub(super) fn is_tracked(&self, database: DatabaseId) -> bool {
        let topic = Topic::of_database(database);
        self.all_counts().any(|counts| counts.has(&topic))
    }

    pub(super) fn has_trackers(&self) -> bool {
        self.all_counts()
            .any(|counts| counts.has_any(Kind::Tracking))
    }

    /// Has this node's trackers flushed whenever a peer gets the events below `end` that it lacks now.
    pub(super) fn flush_when_acknowledged(&mut self, end: u64) {
        for peer in self.peers.values_mut().filter(|it| it.acknowledged < end) {
            peer.unaware_until = peer.unaware_until.max(Some(end));
        }
    }

    /// Delivers what the trackers have to say. Returns whether anybody listens to keys, if that may have changed.
    pub(super) fn tend_listeners(&mut self) -> Option<bool> {
        let has_news = std::mem::take(&mut self.trackers.has_news);
        if has_news {
            let up = self.peers.values().filter(|peer| !peer.is_down);
            let mut counts: Vec<_> = up.map(|peer| &peer.received.counts).collect();
            counts.push(&self.subscriptions.counts);
            self.trackers.check_targets(|target| {
                let topic = Topic::of_client(target);
                counts.iter().any(|counts| counts.has(&topic))
            });
        }
        self.deliver_notices();
        let counts = self.peers.values().map(|peer| peer.received.counts.bytes);
        self.peer_counts.resize_anyway(counts.sum());
        has_news.then(|| self.notifications.active > 0 || self.has_trackers())
    }

    fn deliver_notices(&mut self) {
        for notice in std::mem::take(&mut self.trackers.outbox) {
            for client in self.subscriptions.deliver_notice(&notice) {
                self.append(Event::Message(notice.message(client)));
            }
        }
    }

    /// The peers that a client waits for, if its events are below `end`.
    pub(super) fn awaited(&mut self, end: u64) -> impl Iterator<Item = &mut Peer> {
        let peers = self.peers.values_mut();
        peers.filter(move |peer| {
            !peer.is_late && (peer.acknowledged < end || !peer.received.has_snapshot)
        })
    }

    /// True if a majority of the nodes has this node's events below `end`, and has been told who lacks them.
    pub(super) fn has_majority(&self, end: u64) -> bool {
        let is_witness = |witness: &&Peer| {
            let mut lacking = self.peers.iter().filter(|(_, it)| it.acknowledged < end);
            witness.acknowledged >= end
                && lacking.all(|(node, _)| witness.told_behind.contains(&node.0))
        };
        self.peers.values().filter(is_witness).count() >= self.peers.len().div_ceil(2)
    }

    pub(super) fn apply(&mut self, origin: NodeId, event: &Event, at: Instant, matches: &Matches) {
        self.trackers.has_news |= concerns_listeners(event);
        match event {
            Event::Invalidation(changed) => {
                self.trackers.invalidate(changed);
                // The mailboxes' bound applies before the next event fans out.
                self.deliver_notices();
            }
            Event::Notifications(setting) => self.notifications.set(setting),
            Event::MissedNotifications(missed) => {
                let database = DatabaseId::decode(&missed.tenant, missed.database);
                self.subscriptions.close_listeners(database, at);
            }
            Event::Message(message) => self.subscriptions.deliver(message, at, matches),
            Event::Subscribers(count) => self.peer(origin).received.counts.set(count),
            Event::Script(script) => self.scripts.load(script, at),
            Event::FlushScripts(flush) => self.scripts.flush(flush, at),
        }
    }

    pub(super) fn append(&mut self, event: Event) {
        self.trackers.has_news |= concerns_listeners(&event);
        self.backlog.push(event);
        self.trim();
    }

    /// The number of the oldest event that is still needed. A node that is short of memory keeps little for late peers.
    fn needed(&self) -> u64 {
        let has_room = !self.backlog.permit.is_overdrawn();
        let peers = self.peers.values().filter(|peer| has_room || !peer.is_late);
        let acknowledged = peers.map(|peer| peer.acknowledged).min();
        acknowledged.unwrap_or(u64::MAX)
    }

    fn trim(&mut self) {
        while let Some((at, event)) = self.backlog.pop(self.needed()) {
            for peer in self.peers.values_mut() {
                if peer.acknowledged < self.backlog.start && is_message(&event) {
                    peer.lose(at);
                }
            }
        }
        let bytes = i64::try_from(self.backlog.permit.bytes()).unwrap_or(i64::MAX);
        metrics::get().redis.backlog_bytes.set(bytes);
    }

    /// A node that has just joined may call before the directory lists it.
    pub(super) fn peer(&mut self, node: NodeId) -> &mut Peer {
        self.peers.entry(node).or_default()
    }

    /// The peers that lack messages whose publishers were answered.
    fn behind(&self) -> Vec<u64> {
        let peers = self.peers.iter();
        let behind =
            peers.filter(|(_, peer)| peer.is_late && peer.acknowledged < self.backlog.messages_end);
        behind.map(|(node, _)| node.0).collect()
    }

    pub(super) fn has_news_for(&mut self, node: NodeId) -> bool {
        let (end, behind) = (self.backlog.end(), self.behind());
        let peer = self.peer(node);
        // Only an answer ends lateness, and the next client should wait for this peer again.
        let may_have_caught_up = peer.is_late && peer.received.has_snapshot;
        may_have_caught_up
            || peer.acknowledged < end
            || !peer.has_our_snapshot
            || peer.told_behind != behind
    }

    /// A request without events.
    pub(super) fn probe(&mut self, node: NodeId) -> pb::SendBrokerEventsRequest {
        self.serial += 1;
        pb::SendBrokerEventsRequest {
            sender: Some(self.header(node)),
            serial: self.serial,
            first: self.peer(node).acknowledged.max(self.backlog.start),
            behind: self.behind(),
            ..Default::default()
        }
    }

    pub(super) fn request(&mut self, node: NodeId) -> pb::SendBrokerEventsRequest {
        let mut request = self.probe(node);
        if self.peer(node).has_our_snapshot {
            request.events = self.backlog.batch(request.first);
        } else {
            // Counts are absolute, so the backlog leads to the same ones again.
            request.snapshot = Some(pb::BrokerSnapshot {
                subscribers: self.subscriptions.counts.snapshot(),
                scripts: self.scripts.snapshot(),
                notifications: self.notifications.snapshot(),
            });
        }
        request
    }

    fn header(&mut self, node: NodeId) -> pb::BrokerHeader {
        pb::BrokerHeader {
            node_id: self.me.0,
            incarnation: self.incarnation,
            losses: self.peer(node).losses,
            loss_age_ms: self.peer(node).lost.map_or(0, age_ms),
        }
    }

    /// False if the header is of a process that has been replaced.
    fn read_header(&mut self, header: pb::BrokerHeader) -> bool {
        let node = NodeId(header.node_id);
        if header.incarnation == self.peer(node).previous_incarnation {
            return false;
        }
        let last_heard = self.heard.replace(Instant::now());
        let known = self.peer(node).received.incarnation;
        if header.incarnation != known {
            // Those who knew what this node lacks may all have restarted meanwhile.
            if known != 0 && self.peers.len() > 1 && last_heard.is_some_and(is_long_ago) {
                self.subscriptions.close_missed(Instant::now());
            }
            self.report_lost_backlog(node);
            self.trackers.has_news = true;
            let peer = self.peer(node);
            peer.previous_incarnation = std::mem::take(&mut peer.received).incarnation;
            peer.received.incarnation = header.incarnation;
            (peer.has_our_snapshot, peer.is_late) = (false, false);
        }
        let was_down = std::mem::take(&mut self.peer(node).is_down);
        self.trackers.has_news |= was_down;
        let peer = self.peer(node);
        if header.losses > peer.received.losses {
            peer.received.losses = header.losses;
            self.subscriptions.close_missed(moment(header.loss_age_ms));
        }
        true
    }

    /// A node's backlog dies with it, so its peers tell those who still lacked a part.
    fn report_lost_backlog(&mut self, node: NodeId) {
        let Some((behind, at)) = self.peer(node).received.behind.take() else {
            return;
        };
        for node in behind.into_iter().map(NodeId) {
            if node == self.me {
                self.subscriptions.close_missed(at);
            } else if let Some(peer) = self.peers.get_mut(&node) {
                peer.lose(at);
            }
        }
    }

    /// None if a later request has overtaken this one.
    pub(super) fn receive(
        &mut self,
        request: pb::SendBrokerEventsRequest,
        matches: &Matches,
    ) -> Option<pb::SendBrokerEventsResponse> {
        let header = request.sender?;
        let node = NodeId(header.node_id);
        if !self.read_header(header) || request.serial <= self.peer(node).received.serial {
            return None;
        }
        let received = &mut self.peers.get_mut(&node)?.received;
        let next = received.next;
        received.serial = request.serial;
        received.behind = Some((request.behind, Instant::now()));
        received.has_snapshot &= request.first <= next;
        received.next = next.max(request.first.checked_add(request.events.len() as u64)?);
        if let Some(snapshot) = request.snapshot {
            received.counts.replace(&snapshot.subscribers);
            received.has_snapshot = true;
            snapshot
                .scripts
                .iter()
                .for_each(|script| self.scripts.load(script, Instant::now()));
            for setting in &snapshot.notifications {
                self.notifications.set(setting);
            }
            self.trackers.has_news = true;
        }
        let has_snapshot = received.has_snapshot;
        for (sent, number) in request.events.into_iter().zip(request.first..) {
            if let Some(event) = sent.event.filter(|_| number >= next) {
                self.apply(node, &event, moment(sent.age_ms), matches);
            }
        }
        Some(pb::SendBrokerEventsResponse {
            sender: Some(self.header(node)),
            needs_snapshot: !has_snapshot,
        })
    }

    /// A peer has answered a request. Only one that `is_quick` may end its lateness.
    pub(super) fn answered(
        &mut self,
        node: NodeId,
        sent: Sent,
        response: pb::SendBrokerEventsResponse,
        is_quick: bool,
    ) {
        if !response.sender.is_some_and(|it| self.read_header(it)) {
            return;
        }
        let peer = self.peer(node);
        peer.acknowledged = sent.end;
        peer.told_behind = sent.behind;
        let was_unaware = peer.unaware_until.take_if(|end| *end <= sent.end).is_some()
            || !(peer.has_our_snapshot || response.needs_snapshot);
        peer.has_our_snapshot = !response.needs_snapshot;
        peer.is_late &= !(is_quick && sent.is_all && peer.received.has_snapshot);
        // It may have led a shard, and sent no invalidations.
        if was_unaware {
            self.trackers.flush(None);
        }
        self.trim();
    }

    /// No route leads to a peer.
    pub(super) fn unreachable(&mut self, node: NodeId) {
        let peer = self.peer(node);
        peer.is_late = true;
        // Its invalidations may not come for long.
        if !std::mem::replace(&mut peer.is_down, true) {
            self.trackers.flush(None);
            self.trackers.has_news = true;
        }
        self.report_lost_backlog(node);
        self.trim();
    }

    pub(super) fn is_down(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_down)
    }
}

fn concerns_listeners(event: &Event) -> bool {
    match event {
        Event::Subscribers(count) => count.topic.as_ref().is_some_and(|it| it.is_tracking),
        Event::Notifications(_) => true,
        Event::Message(_)
        | Event::Script(_)
        | Event::FlushScripts(_)
        | Event::Invalidation(_)
        | Event::MissedNotifications(_) => false,
    }
}

fn is_long_ago(heard: Instant) -> bool {
    heard.elapsed() > ISOLATION
}

/// What the response to a request acknowledges.
pub(super) struct Sent {
    end: u64,
    /// The request went to the end of the backlog.
    is_all: bool,
    behind: Vec<u64>,
}

impl Sent {
    pub(super) fn of(request: &pb::SendBrokerEventsRequest, backlog: &Backlog) -> Self {
        let end = request.first + request.events.len() as u64;
        Self {
            end,
            is_all: end == backlog.end(),
            behind: request.behind.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use bytes::Bytes;

    use super::*;
    use crate::{
        process::memory::Memory,
        service::broker::{Databases, Mailbox, Scope, TenantId, Tracker},
    };

    const SCOPE: Scope = Scope {
        tenant: TenantId::SHARED,
        selected: Databases(1),
        allowed: Databases(1),
    };

    fn exchange(from: &mut State, to: &mut State) {
        exchange_at_pace(from, to, true);
    }

    fn exchange_at_pace(from: &mut State, to: &mut State, is_quick: bool) {
        let request = from.request(to.me);
        let sent = Sent::of(&request, &from.backlog);
        let response = to.receive(request, &Matches::new()).unwrap();
        from.answered(to.me, sent, response, is_quick);
    }

    /// Three nodes. The first has a message in its backlog, for a subscriber on the second.
    fn cluster() -> ([State; 3], Arc<Mailbox>) {
        let ids = [1, 2, 3].map(NodeId);
        let buffers = Arc::new(Memory::new(None)).buffers();
        let [mut first, mut second, third] = ids.map(|me| State::new(me, ids, buffers.clone()));
        let (topic, mailbox) = (
            Topic::new(Kind::Channel, b"c"),
            Arc::new(Mailbox::new(SCOPE)),
        );
        second.subscriptions.add(&topic, &mailbox);
        exchange(&mut first, &mut second);
        first.append(Event::Message(pb::BrokerMessage {
            topic: Some(topic.encode(SCOPE)),
            payload: Bytes::new(),
            order: None,
        }));
        ([first, second, third], mailbox)
    }

    #[test]
    fn a_repeated_or_overtaken_request_delivers_nothing_twice() {
        let ([mut publisher, mut receiver, _], mailbox) = cluster();
        let overtaken = publisher.request(receiver.me);
        let unanswered = publisher.request(receiver.me);
        receiver.receive(unanswered, &Matches::new()).unwrap();
        exchange(&mut publisher, &mut receiver);
        assert_eq!(receiver.receive(overtaken, &Matches::new()), None);
        assert_eq!((mailbox.waiting(), mailbox.is_closed()), (1, false));
    }

    #[test]
    fn a_third_node_reports_the_backlog_of_a_dead_one_only_if_its_publisher_was_answered() {
        for was_answered in [false, true] {
            let ([mut publisher, mut receiver, mut witness], mailbox) = cluster();
            publisher.peer(receiver.me).is_late = was_answered;
            exchange(&mut publisher, &mut witness);
            witness.unreachable(publisher.me);
            exchange(&mut receiver, &mut witness);
            assert_eq!(mailbox.is_closed(), was_answered);
        }
    }

    #[test]
    fn a_majority_must_have_a_message_and_know_who_lacks_it() {
        let ([mut publisher, receiver, mut witness], _) = cluster();
        let end = publisher.backlog.end();
        publisher.unreachable(receiver.me);
        publisher.unreachable(witness.me);
        assert!(!publisher.has_majority(end), "it is isolated");
        publisher.peer(receiver.me).is_late = false;
        // The first request has only a snapshot.
        exchange(&mut publisher, &mut witness);
        exchange(&mut publisher, &mut witness);
        assert_eq!(publisher.peer(witness.me).acknowledged, end);
        assert!(!publisher.has_majority(end), "the witness is not told");
        publisher.peer(receiver.me).is_late = true;
        exchange(&mut publisher, &mut witness);
        assert!(publisher.has_majority(end));
    }

    #[test]
    fn nobody_waits_for_a_peer_that_catches_up_slowly() {
        let ([mut publisher, mut receiver, _], _) = cluster();
        exchange(&mut receiver, &mut publisher);
        publisher.peer(receiver.me).is_late = true;
        exchange_at_pace(&mut publisher, &mut receiver, false);
        assert!(publisher.peer(receiver.me).is_late);
        exchange(&mut publisher, &mut receiver);
        assert!(!publisher.peer(receiver.me).is_late);
    }

    #[test]
    fn a_restart_closes_the_subscribers_of_a_node_that_has_heard_nobody_meanwhile() {
        for silence in [Duration::ZERO, 2 * ISOLATION] {
            let ([mut publisher, mut receiver, _], mailbox) = cluster();
            receiver.heard = Instant::now().checked_sub(silence);
            publisher.incarnation = publisher.incarnation.wrapping_add(1).max(1);
            exchange(&mut publisher, &mut receiver);
            assert_eq!(mailbox.is_closed(), !silence.is_zero());
        }
    }

    #[test]
    fn caches_are_flushed_once_a_late_peer_knows_that_they_exist() {
        let ([mut tracking, mut leader, _], _) = cluster();
        assert!(tracking.trackers.set(1, Tracker::default()));
        tracking.flush_when_acknowledged(tracking.backlog.end());
        let flushes = [(); 2].map(|()| {
            exchange(&mut tracking, &mut leader);
            std::mem::take(&mut tracking.trackers.outbox).len()
        });
        assert_eq!(flushes, [1, 0]);
    }

    #[test]
    fn missed_notifications_close_only_those_who_would_have_had_them() {
        let mut state = using(10);
        let mailboxes = [
            (Kind::Channel, "__keyevent@0__:expired"),
            (Kind::Pattern, "__keyspace@0__:routes/*"),
            (Kind::Pattern, "__key*"),
            (Kind::Channel, "__keyevent@1__:expired"),
            (Kind::Pattern, "__keyspace@1__:*"),
            (Kind::Pattern, "news.*"),
            (Kind::Channel, "news"),
        ]
        .map(|(kind, name)| {
            let mailbox = Arc::new(Mailbox::new(SCOPE));
            let topic = Topic::new(kind, name.as_bytes());
            state.subscriptions.add(&topic, &mailbox);
            mailbox
        });
        let missed = Event::MissedNotifications(pb::BrokerMissedNotifications {
            tenant: Bytes::new(),
            database: Some(0),
        });
        state.apply(NodeId(2), &missed, Instant::now(), &Matches::new());
        let closed = mailboxes.map(|it| it.is_closed());
        assert_eq!(closed, [true, true, true, false, false, false, false]);
    }

    /// A node that uses so many percent of its 100 MiB, and has one peer.
    fn using(percent: u64) -> State {
        let ids = [1, 2].map(NodeId);
        State::new(NodeId(1), ids, Memory::using(percent).buffers())
    }

    #[test]
    fn a_full_node_keeps_only_its_share_for_a_late_peer() {
        let kept = |percent, is_late| {
            let mut state = using(percent);
            state.peer(NodeId(2)).is_late = is_late;
            for _ in 0..10 {
                state.append(Event::Message(pb::BrokerMessage {
                    topic: None,
                    payload: vec![0_u8; 1_000_000].into(),
                    order: None,
                }));
            }
            let events = state.backlog.end() - state.backlog.start;
            (events, state.peer(NodeId(2)).losses)
        };
        let all = [kept(60, true), kept(82, false), kept(82, true)];
        assert_eq!(all, [(10, 0), (10, 0), (3, 7)]);
    }

    #[test]
    fn a_full_node_takes_only_its_share_of_subscriptions() {
        let topic = |nth: u32| Topic::new(Kind::Channel, &nth.to_be_bytes());
        let has_room = |percent, count: u32| {
            let topics: BTreeSet<_> = (0..count).map(topic).collect();
            using(percent).subscriptions.reserve(&topics)
        };
        let all = [
            has_room(70, 9_000),
            has_room(82, 7_000),
            has_room(82, 9_000),
        ];
        assert_eq!(all, [true, true, false]);
    }
}
