//! What a shard shows of itself: to those who ask, and to the node that leads it.

use std::collections::BTreeSet;

use super::Shard;
use crate::{
    cache::CacheStore,
    locks::{change::Change, hold_limit::HoldLimits},
    queue::{
        ErrorText, Head, KeyDemand, MoveOrder, Queues,
        id::{ConsumerEpoch, DeliveryNumber, MoveNumber, PartitionId, Sequence},
    },
    session::kernel::{EndingSession, HomeSession},
    shard::{
        query::{Answer, Query},
        reply::Refusal,
    },
    types::{
        body::BodyRef,
        clock::Clock,
        id::{
            FencingToken, LockName, LogIndex, Millis, Party, Revision, Serial, SessionId, ShardId,
            ShardTime, Timestamp, WaitEpoch,
        },
    },
};

impl Shard {
    /// Answers a question from the present state.
    #[must_use]
    pub fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Session(query) => Answer::Session(self.kernel.query(query)),
            Query::Lock(query) => Answer::Lock(self.locks.query(&self.kernel, query)),
            Query::Queue(query) => Answer::Queue(self.queues.query(query)),
            Query::Cache(query) => Answer::Cache(self.cache.query(query)),
            Query::Backup(query) => Answer::Backup(self.answer_backup(query)),
            Query::Meta(_) => Answer::WrongShard,
        }
    }

    /// Which shard it is.
    #[must_use]
    pub const fn id(&self) -> ShardId {
        self.kernel.id()
    }

    /// The latest time seen in a batch.
    #[must_use]
    pub const fn now(&self) -> ShardTime {
        self.kernel.now()
    }

    /// The latest time by which its messages and cached values expire: all their deadlines are in this time.
    #[must_use]
    pub fn expiry_time(&self) -> ShardTime {
        self.kernel.now().max(self.clock.time)
    }

    /// What is replicated of the expiry clock.
    #[must_use]
    pub const fn clock(&self) -> Clock {
        self.clock
    }

    /// The open sessions whose home this is, by id: what a new leader starts to watch over.
    pub fn home_sessions(&self) -> impl Iterator<Item = HomeSession> + '_ {
        self.kernel.home_sessions()
    }

    /// Why a session whose home this is does not live on; none if it does.
    #[must_use]
    pub fn end_of(&self, session: SessionId) -> Option<Refusal> {
        self.kernel.end_of(session).map(Refusal::Session)
    }

    /// The sessions that have ended here while other shards are yet to release them, by id.
    #[must_use]
    pub fn ending(&self) -> Vec<EndingSession> {
        self.kernel.ending()
    }

    /// What the leader goes on telling the shards that are not `skipped`: for each the first `limit` of
    /// the sessions that it is yet to release. Takes as long as that is, however many sessions there are.
    #[must_use]
    pub fn releases(
        &self,
        skipped: &BTreeSet<ShardId>,
        limit: usize,
    ) -> Vec<(ShardId, Vec<EndingSession>)> {
        self.kernel.releases(skipped, limit)
    }

    /// The consumers of all partitions of queues.
    pub fn attached_consumers(&self) -> impl Iterator<Item = crate::queue::AttachedConsumer> + '_ {
        self.queues.attached_consumers()
    }

    /// The deliveries that are leased to a consumer of a partition.
    pub fn leased_to(
        &self,
        partition: PartitionId,
        consumer: ConsumerEpoch,
    ) -> impl Iterator<Item = DeliveryNumber> + '_ {
        self.queues.leased_to(partition, consumer)
    }

    /// True while this request waits.
    #[must_use]
    pub fn pending(&self, session: SessionId, serial: Serial) -> bool {
        self.kernel.is_pending(session, serial)
    }

    /// The longest TTL of the open sessions whose home this is: for how long after their last
    /// contact clients may still believe in their locks.
    #[must_use]
    pub fn longest_ttl(&self) -> Option<Millis> {
        self.home_sessions().map(|session| session.ttl).max()
    }

    /// The number of the last change.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.locks.revision()
    }

    /// The present holds of a lock, as changes of the present revision.
    #[must_use]
    pub fn present(&self, name: &LockName) -> Vec<Change> {
        self.locks.present(&self.kernel, name)
    }

    /// As [`Shard::present`], of locks whose names begin so, by name, after one: of whole locks, until there
    /// are `enough` holds or no more locks.
    #[must_use]
    pub fn present_with_prefix(
        &self,
        prefix: &str,
        after: Option<&LockName>,
        enough: usize,
    ) -> Vec<Change> {
        self.locks
            .present_with_prefix(&self.kernel, prefix, after, enough)
    }

    /// The holders of the locks in which waits have begun after `after` and until `until`, and the
    /// last of these waits: where a walk begins. At most `limit` waits are looked at, and of a lock with many
    /// holders those whose `turn` it is.
    pub fn suspects(
        &self,
        after: WaitEpoch,
        until: ShardTime,
        limit: usize,
        turn: u32,
    ) -> (Vec<Party>, WaitEpoch) {
        self.locks.suspects(after, until, limit, turn)
    }

    /// Up to `limit` waiting requests, in order of session and serial, each with the locks that it asks for here.
    #[must_use]
    pub fn waits_after(
        &self,
        after: Option<(SessionId, Serial)>,
        limit: usize,
    ) -> Vec<((SessionId, Serial), Vec<LockName>)> {
        self.locks.waits_after(after, limit)
    }

    /// The waiting requests in order of session and serial, each with the lock that it waits in, and how many wait there.
    pub fn contended_locks(
        &self,
        after: Option<(SessionId, Serial)>,
    ) -> impl Iterator<Item = ((SessionId, Serial), &LockName, usize)> {
        self.locks.contended(after)
    }

    /// True if somebody waits for something that can be part of a circle.
    #[must_use]
    pub fn has_waits(&self) -> bool {
        self.locks.has_waits()
    }

    /// The time limits of its holds.
    #[must_use]
    pub const fn hold_limits(&self) -> &HoldLimits {
        self.locks.hold_limits()
    }

    /// The greatest token that was ever given.
    #[must_use]
    pub const fn last_token(&self) -> FencingToken {
        self.locks.last_token()
    }

    /// Where a cluster that comes after this shard has to begin: every token must be greater. None
    /// if there are no such tokens left.
    #[must_use]
    pub fn tokens_of_successor(&self) -> Option<FencingToken> {
        self.locks.tokens_of_successor()
    }

    /// The shard that goes on after this one: with its messages and cached values, and nothing that is leased. Its time goes
    /// on, because what is due in its queues is due by it.
    #[must_use]
    pub fn successor(&self, above: FencingToken) -> Self {
        Self {
            kernel: self.kernel.successor(),
            locks: self.locks.successor(above),
            queues: self.queues.successor(crate::locks::TOKEN_GAP),
            cache: self.cache.successor(),
            clock: self.clock,
            restore: self.restore,
            fence: None,
            awaits_old_sessions: false,
            partial: self.partial.successor(),
        }
    }

    /// The bodies that are alive and came with log entries after `after`, in no order.
    pub fn bodies_after(&self, after: LogIndex) -> impl Iterator<Item = BodyRef> + '_ {
        let messages = self.queues.bodies_after(after);
        messages.chain(self.cache.bodies_after(after))
    }

    /// About how many bytes the bodies have that are alive.
    #[must_use]
    pub fn body_bytes(&self) -> u64 {
        self.queues.body_bytes() + self.cache.body_bytes()
    }

    /// How many sessions, locks, messages and cached keys there are.
    pub(crate) fn items(&self) -> u64 {
        let rows = self.kernel.rows() + self.locks.rows() + self.cache.row_count();
        rows as u64 + self.queues.message_count()
    }

    /// The first log entry of which a body is alive: no body of an earlier one is needed any more.
    #[must_use]
    pub fn oldest_body(&self) -> Option<LogIndex> {
        let oldest = [self.queues.oldest_body(), self.cache.oldest_body()];
        oldest.into_iter().flatten().min()
    }

    /// Its queues, for the leader that shares memory out.
    #[must_use]
    pub const fn queues(&self) -> &Queues {
        &self.queues
    }

    /// About how many bytes of memory its sessions and locks take.
    #[must_use]
    pub fn lock_memory(&self) -> u64 {
        self.kernel.memory() + self.locks.memory()
    }

    /// How many holds and waiting requests a session has here.
    #[must_use]
    pub fn locks_of_session(&self, session: SessionId) -> usize {
        self.locks.hold_count(session) + self.locks.wait_count(session)
    }

    /// What the cache's keys hold: for the home, which its leader is.
    #[must_use]
    pub const fn cache(&self) -> &CacheStore {
        &self.cache
    }

    /// Messages that are to go to other queues and are not known to be there, after one of them: by partition and
    /// number.
    pub fn pending_moves(
        &self,
        after: Option<(PartitionId, MoveNumber)>,
    ) -> impl Iterator<Item = MoveOrder> + '_ {
        let moves = (!self.is_importing()).then(|| self.queues.pending_moves(after));
        let moves = moves.into_iter().flatten();
        moves.filter(|order| !self.partial.is_staged(order.source.queue))
    }

    /// Each partition in which follow-ups wait, with each queue that they wait for. Ascending.
    #[must_use]
    pub fn follow_up_routes(&self) -> Vec<(PartitionId, crate::queue::id::QueueName)> {
        let routes = self.queues.follow_up_routes();
        let routes =
            routes.filter(|(id, _)| !self.is_importing() && !self.partial.is_staged(id.queue));
        routes.map(|(id, to)| (id, to.clone())).collect()
    }

    /// The partitions that need keys of their tails, and why.
    #[must_use]
    pub fn key_demands(&self) -> Vec<(PartitionId, KeyDemand)> {
        let tails = self.queues.tails();
        let tails = tails.filter(|id| !self.is_importing() && !self.partial.is_staged(id.queue));
        let demands = tails.filter_map(|id| Some((id, self.queues.key_demand(id)?)));
        demands.collect()
    }

    /// What the next message of a partition is at a time; plain if there is none, or the clock has never been advanced.
    #[must_use]
    pub fn head_of(&self, partition: PartitionId, now: ShardTime) -> Head {
        let is_known = self.clock.time != ShardTime(0);
        let head = self.queues.head(partition, now).filter(|_| is_known);
        head.unwrap_or_default()
    }

    /// True if a receive has nothing to wait for in a partition.
    #[must_use]
    pub fn is_partition_idle(&self, partition: PartitionId, now: ShardTime) -> bool {
        self.queues.is_idle(partition, now)
    }

    /// When a client of Amazon SQS first received a message.
    #[must_use]
    pub fn first_received(&self, partition: PartitionId, sequence: Sequence) -> Option<Timestamp> {
        self.queues.first_received((partition, sequence))
    }

    /// The last error text that a consumer gave for a message.
    #[must_use]
    pub fn last_error(&self, partition: PartitionId, sequence: Sequence) -> Option<&ErrorText> {
        self.queues.last_error((partition, sequence))
    }

    /// The lowest of a partition's moves that is not confirmed; the next one, if all are.
    #[must_use]
    pub fn moves_confirmed_below(&self, partition: PartitionId) -> MoveNumber {
        self.queues.confirmed_below(partition)
    }

    /// When [`QueueCommand::ExpireDue`](crate::QueueCommand::ExpireDue) is to be proposed.
    #[must_use]
    pub fn next_due_in_queues(&self) -> Option<ShardTime> {
        self.queues.next_due()
    }

    /// When the next TTL or delay of a message is over: [`Advance`](crate::ClockCommand::Advance) ends it then.
    #[must_use]
    pub fn next_timer_in_queues(&self) -> Option<ShardTime> {
        self.queues.next_timer()
    }
}
