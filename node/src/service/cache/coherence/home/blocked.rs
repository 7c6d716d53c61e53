//! The blocked clients of all nodes whose commands run at this home, longest wait first.
//!
//! A program that has written a key *claims* the key's waiters one by one, and runs their commands after its own. Their
//! replies are stored and released with its commit.
//!
//! Invariants: a waiter is here once, however many streams have named it. It is woken only if it has surely taken nothing.
//! What it takes is committed only if its node has confirmed, after the command has run, that its client is connected.
//! Only adding and forgetting a waiter go through all its keys.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    ops::Bound::{Excluded, Included},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::cache::{
    id::{CacheKey, NamespaceId, Term},
    store::receipt::{ProgramId, ProgramStatus, SlotId},
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, timeout_at},
};

use super::ShardHome;
use crate::process::{
    crash::{self, Fix},
    memory::Permit,
};

/// Most keys that one program looks at for their waiters.
const MAX_DUE_KEYS: usize = 1_024;
/// How long a node may take to confirm its clients. The namespace's programs wait meanwhile, once for a node that hangs.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// The slot and the sequence number of a waiter's command.
type Ticket = (SlotId, u64);
/// A key, a cohort, and a place among its waiters.
type WaitPosition = (CacheKey, Bytes, Rank);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    BeforeAll,
    Since(Instant, Ticket),
    AfterAll,
}

/// A blocked client, as its node names it.
pub struct Blocked {
    /// Unique in its stream.
    pub id: u64,
    /// Under which its reply is stored.
    pub program: ProgramId,
    /// A write of one of these may let its command succeed. Each has its cohort: those who wait for the same thing in it.
    pub keys: Vec<(CacheKey, Bytes)>,
    /// Its command, for the interpreter.
    pub code: Bytes,
    /// For its keys and its command. Without one it has neither, and cannot begin to wait.
    pub permit: Option<Permit>,
    /// By this node's clock. It decides only the order.
    pub since: Instant,
    /// It wants to wait no more.
    pub is_leaving: bool,
}

/// What a stream has to tell its node. All but the first end the wait.
#[derive(Debug, PartialEq, Eq)]
pub enum Signal {
    /// It is about to take something, if its client is still connected.
    Asked(u64),
    /// It is forgotten, and has taken nothing.
    Woken(u64),
    /// Its command has run. The reply may not be stored any more.
    Served(u64, Option<Bytes>),
    /// This node has no memory for it. It has taken nothing.
    Refused(u64),
    /// Only its receipt can tell, so the node has to name it again, on a new stream.
    InDoubt,
}

#[derive(Default)]
pub(super) struct BlockedTable {
    last_stream: u64,
    streams: HashMap<u64, Stream>,
    waiters: HashMap<Ticket, Waiter>,
    /// All queues in one set, because most have one waiter. A claimed one stays until it is in the way.
    queues: BTreeSet<WaitPosition>,
}

struct Waiter {
    blocked: Blocked,
    stream: u64,
    /// The places that it has left while it is claimed; empty if it is not.
    vacated: Vec<WaitPosition>,
    /// Set while its stream is asked about its client. Dropping it says that the client is gone.
    confirmation: Option<oneshot::Sender<()>>,
}

struct Stream {
    namespace: NamespaceId,
    tickets: HashMap<u64, Ticket>,
    signals: mpsc::UnboundedSender<Signal>,
    /// Keys that have waiters, and whose present state no program has shown them.
    due: BTreeSet<CacheKey>,
    /// New waiters, each with how many of its keys have been due.
    fresh: VecDeque<(Ticket, usize)>,
    has_due: Arc<Notify>,
}

impl Blocked {
    fn places(&self) -> impl Iterator<Item = WaitPosition> {
        let rank = Rank::Since(self.since, (self.program.slot, self.program.sequence));
        let keys = self.keys.iter().cloned();
        keys.map(move |(key, cohort)| (key, cohort, rank))
    }
}

impl BlockedTable {
    /// Forgets a waiter, and tells its node why.
    fn finish(&mut self, ticket: Ticket, signal: impl FnOnce(u64) -> Signal) {
        let Some(waiter) = self.waiters.remove(&ticket) else {
            return;
        };
        for place in waiter.blocked.places() {
            self.queues.remove(&place);
        }
        if let Some(stream) = self.streams.get_mut(&waiter.stream) {
            stream.tickets.remove(&waiter.blocked.id);
            let _ended = stream.signals.send(signal(waiter.blocked.id));
        }
    }

    /// Wakes a waiter, or has its claim do that unless it is served.
    fn dismiss(&mut self, ticket: Ticket) {
        match self.waiters.get_mut(&ticket) {
            Some(waiter) if !waiter.vacated.is_empty() => waiter.blocked.is_leaving = true,
            Some(_) | None => self.finish(ticket, Signal::Woken),
        }
    }

    /// As [`Self::dismiss`], for one whose client cannot be reached any more.
    fn disconnect(&mut self, ticket: Ticket) {
        if let Some(waiter) = self.waiters.get_mut(&ticket) {
            waiter.confirmation = None;
        }
        self.dismiss(ticket);
    }

    /// Asks a waiter's node about its client. Returns the number of its stream, and the answer; none if the stream has ended.
    fn ask(&mut self, ticket: Ticket) -> Option<(u64, oneshot::Receiver<()>)> {
        let waiter = self.waiters.get_mut(&ticket)?;
        let stream = self.streams.get(&waiter.stream)?;
        stream.signals.send(Signal::Asked(waiter.blocked.id)).ok()?;
        let (confirmation, answer) = oneshot::channel();
        waiter.confirmation = Some(confirmation);
        Some((waiter.stream, answer))
    }

    fn confirm(&mut self, ticket: Ticket) {
        let waiter = self.waiters.get_mut(&ticket);
        if let Some(confirmation) = waiter.and_then(|it| it.confirmation.take()) {
            let _late = confirmation.send(());
        }
    }

    fn ticket(&self, number: u64, id: u64) -> Option<Ticket> {
        self.streams.get(&number)?.tickets.get(&id).copied()
    }

    /// `status` is asked only about a waiter that is not here, for which no commit can be under way.
    fn add(&mut self, number: u64, blocked: Blocked, status: impl FnOnce() -> ProgramStatus) {
        let (ticket, id) = ((blocked.program.slot, blocked.program.sequence), blocked.id);
        let earlier = self.waiters.get(&ticket).map(|waiter| waiter.stream);
        // What is left of a stream that its node has given up.
        if earlier > Some(number) {
            return;
        }
        if let Some(stream) = earlier.and_then(|it| self.streams.get_mut(&it)) {
            stream.tickets.remove(&id);
        }
        let Some(stream) = self.streams.get_mut(&number) else {
            return;
        };
        stream.tickets.insert(id, ticket);
        let is_leaving = blocked.is_leaving;
        if !is_leaving {
            stream.fresh.push_back((ticket, 0));
            stream.has_due.notify_one();
        }
        if let Some(waiter) = self.waiters.get_mut(&ticket) {
            if waiter.stream != number {
                waiter.confirmation = None;
            }
            (waiter.stream, waiter.blocked.is_leaving) = (number, is_leaving);
        } else {
            let (status, has_room) = (status(), blocked.permit.is_some());
            if matches!(status, ProgramStatus::New) {
                self.queues.extend(blocked.places());
            }
            let waiter = Waiter {
                blocked,
                stream: number,
                vacated: Vec::new(),
                confirmation: None,
            };
            self.waiters.insert(ticket, waiter);
            match status {
                ProgramStatus::New if has_room || is_leaving => {}
                ProgramStatus::New => self.finish(ticket, Signal::Refused),
                ProgramStatus::NoRoom => self.finish(ticket, Signal::Woken),
                ProgramStatus::Forgotten => self.finish(ticket, |id| Signal::Served(id, None)),
                ProgramStatus::Done(reply) => {
                    let reply = Bytes::from_owner(reply);
                    self.finish(ticket, |id| Signal::Served(id, Some(reply)));
                }
            }
        }
        if is_leaving {
            self.dismiss(ticket);
        }
    }

    fn next_cohort(&self, key: &CacheKey, passed: Option<&Bytes>) -> Option<Bytes> {
        let rank = passed.map_or(Rank::BeforeAll, |_| Rank::AfterAll);
        let start = (key.clone(), passed.cloned().unwrap_or_default(), rank);
        let (found, cohort, _) = self.queues.range(start..).next()?;
        (found == key).then(|| cohort.clone())
    }

    /// The cohort's longest waiter that is not claimed.
    fn claim(&mut self, key: &CacheKey, cohort: &Bytes) -> Option<(Ticket, &Blocked)> {
        let queue = (key.clone(), cohort.clone(), Rank::BeforeAll)
            ..(key.clone(), cohort.clone(), Rank::AfterAll);
        while let Some(place) = self
            .queues
            .range((Included(&queue.start), Excluded(&queue.end)))
            .next()
            .cloned()
        {
            self.queues.remove(&place);
            if let Rank::Since(_, ticket) = place.2
                && let Some(waiter) = self.waiters.get_mut(&ticket)
            {
                waiter.vacated.push(place);
                if waiter.vacated.len() == 1 {
                    return Some((ticket, &self.waiters.get(&ticket)?.blocked));
                }
            }
        }
        None
    }

    fn put_back(&mut self, ticket: Ticket) {
        match self.waiters.get_mut(&ticket) {
            Some(waiter) if !waiter.blocked.is_leaving => {
                self.queues.extend(std::mem::take(&mut waiter.vacated));
            }
            Some(_) | None => self.finish(ticket, Signal::Woken),
        }
    }

    /// The next keys of a stream that a program has to show to their waiters. New waiters take turns.
    fn take_due(&mut self, number: u64) -> Vec<CacheKey> {
        let Some(stream) = self.streams.get_mut(&number) else {
            return Vec::new();
        };
        while stream.due.len() < MAX_DUE_KEYS
            && let Some((ticket, shown)) = stream.fresh.pop_front()
        {
            let waiter = self.waiters.get(&ticket);
            let rest = waiter
                .and_then(|it| it.blocked.keys.get(shown..))
                .unwrap_or_default();
            let keys = rest.iter().take(MAX_DUE_KEYS);
            stream.due.extend(keys.map(|(key, _)| key.clone()));
            if rest.len() > MAX_DUE_KEYS {
                stream.fresh.push_back((ticket, shown + MAX_DUE_KEYS));
            }
        }
        let due = std::iter::from_fn(|| stream.due.pop_first());
        due.take(MAX_DUE_KEYS).collect()
    }

    fn open(
        &mut self,
        namespace: NamespaceId,
    ) -> (u64, Arc<Notify>, mpsc::UnboundedReceiver<Signal>) {
        let ((signals, receiver), has_due) = (mpsc::unbounded_channel(), Arc::new(Notify::new()));
        let stream = Stream {
            namespace,
            tickets: HashMap::new(),
            signals,
            due: BTreeSet::new(),
            fresh: VecDeque::new(),
            has_due: Arc::clone(&has_due),
        };
        self.last_stream += 1;
        self.streams.insert(self.last_stream, stream);
        (self.last_stream, has_due, receiver)
    }

    fn dismiss_all(&mut self, number: u64) {
        let tickets = self.streams.get(&number).into_iter();
        let tickets: Vec<_> = tickets
            .flat_map(|it| it.tickets.values().copied())
            .collect();
        for ticket in tickets {
            self.dismiss(ticket);
        }
    }

    /// The node hears nothing of it: it names those that still wait on its next stream.
    fn close(&mut self, number: u64) {
        let streams = self.streams.remove(&number).into_iter();
        for ticket in streams.flat_map(|it| it.tickets.into_values()) {
            self.disconnect(ticket);
        }
    }
}

/// A waiter that a program has taken out of its queues. Dropping the claim wakes it.
pub struct Claim {
    home: Arc<ShardHome>,
    /// None once the claim is settled.
    ticket: Option<Ticket>,
    /// See [`Blocked::code`].
    pub code: Bytes,
    /// Once its command has run: the reply, and whether the command may have written.
    reply: Option<(Bytes, bool)>,
}

impl Claim {
    /// Its command has run.
    pub fn set_reply(&mut self, reply: Vec<u8>, has_written: bool) {
        self.reply = Some((reply.into(), has_written));
    }

    /// Of its reply.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, |(reply, _)| reply.len())
    }

    /// What the commit has to store, so that the command runs only once.
    #[must_use]
    pub fn receipt(&self) -> Option<(ProgramId, &[u8])> {
        let (reply, _) = self
            .reply
            .as_ref()
            .filter(|(_, has_written)| *has_written)?;
        let (slot, sequence) = self.ticket?;
        Some((ProgramId { slot, sequence }, reply))
    }

    /// It has found nothing, or the run is undone. It keeps its place.
    pub fn put_back(mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.home.blocked.lock().put_back(ticket);
        }
    }

    /// The program is committed.
    pub fn complete(mut self) {
        if let Some((reply, _)) = self.reply.take()
            && let Some(ticket) = self.ticket.take()
        {
            let mut table = self.home.blocked.lock();
            table.finish(ticket, |id| Signal::Served(id, Some(reply)));
        }
    }

    /// The program may or may not be committed, and this home will not commit it any more.
    pub fn doubt(mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.home.blocked.lock().finish(ticket, |_| Signal::InDoubt);
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.home.blocked.lock().finish(ticket, Signal::Woken);
        }
    }
}

/// The blocked clients that one node has in a namespace, until this is dropped.
pub struct BlockedStream {
    home: Arc<ShardHome>,
    term: Term,
    number: u64,
    has_due: Arc<Notify>,
}

impl ShardHome {
    /// Also returns what the stream has to tell its node. None if the home is not here.
    #[must_use]
    pub fn open_blocked_stream(
        self: &Arc<Self>,
        namespace: NamespaceId,
    ) -> Option<(BlockedStream, mpsc::UnboundedReceiver<Signal>)> {
        let term = self.term().filter(|term| self.leads(*term))?;
        let (number, has_due, signals) = self.blocked.lock().open(namespace);
        let stream = BlockedStream {
            home: Arc::clone(self),
            term,
            number,
            has_due,
        };
        Some((stream, signals))
    }

    /// How many clients of all nodes have a command waiting in a namespace.
    #[must_use]
    pub fn count_blocked(&self, namespace: NamespaceId) -> usize {
        let table = self.blocked.lock();
        let streams = table.streams.values();
        let streams = streams.filter(|stream| stream.namespace == namespace);
        streams.map(|stream| stream.tickets.len()).sum()
    }

    /// True if any has, in any namespace.
    #[must_use]
    pub fn has_blocked(&self) -> bool {
        !self.blocked.lock().waiters.is_empty()
    }

    /// The key's first cohort after `passed`.
    #[must_use]
    pub fn next_cohort(&self, key: &CacheKey, passed: Option<&Bytes>) -> Option<Bytes> {
        self.blocked.lock().next_cohort(key, passed)
    }

    /// Claims the longest waiter of a key's cohort.
    #[must_use]
    pub fn claim(self: &Arc<Self>, key: &CacheKey, cohort: &Bytes) -> Option<Claim> {
        let mut table = self.blocked.lock();
        let (ticket, blocked) = table.claim(key, cohort)?;
        Some(Claim {
            home: Arc::clone(self),
            ticket: Some(ticket),
            code: blocked.code.clone(),
            reply: None,
        })
    }

    /// Asks the nodes whether the clients that have taken something are still connected, all at once. If one is not, or its
    /// node does not answer, the run has to be undone. All waiters of such a node are woken: it may be only slow, and then
    /// they try by themselves.
    pub async fn confirm_clients(&self, claims: &[Claim]) -> bool {
        let takers = claims.iter().filter(|claim| claim.receipt().is_some());
        let tickets: Vec<Ticket> = takers.filter_map(|claim| claim.ticket).collect();
        if tickets.is_empty() || crash::reverts(Fix::WaiterConfirmation) {
            return true;
        }
        let asked: Vec<_> = {
            let mut table = self.blocked.lock();
            tickets.iter().filter_map(|it| table.ask(*it)).collect()
        };
        let deadline = Instant::now() + self.router.health.allow(CONFIRM_TIMEOUT, 2);
        let (mut confirmed, mut silent) = (0, BTreeSet::new());
        // It waits for all, so that no answer is left over for the next question.
        for (stream, answer) in asked {
            match timeout_at(deadline, answer).await {
                Ok(answer) => confirmed += usize::from(answer.is_ok()),
                Err(_) => {
                    silent.insert(stream);
                }
            }
        }
        for stream in silent {
            self.blocked.lock().dismiss_all(stream);
        }
        confirmed == tickets.len()
    }

    /// A key has changed, and no program has served its waiters.
    pub fn mark_due(&self, key: &CacheKey) {
        let mut table = self.blocked.lock();
        if table.next_cohort(key, None).is_none() {
            return;
        }
        for stream in table.streams.values_mut() {
            if stream.namespace == key.namespace() {
                stream.due.insert(key.clone());
                stream.has_due.notify_one();
            }
        }
    }
}

impl BlockedStream {
    /// True if the home that it was opened at is not here any more.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        !self.home.leads(self.term)
    }

    /// Some waiters have gone, some are confirmed, and others wait or want to leave. The home must have begun, so that it
    /// has all receipts.
    pub fn update(&self, left: &[u64], connected: &[u64], named: Vec<Blocked>) {
        let mut table = self.home.blocked.lock();
        for id in left {
            if let Some(ticket) = table.ticket(self.number, *id) {
                table.disconnect(ticket);
            }
        }
        for id in connected {
            if let Some(ticket) = table.ticket(self.number, *id) {
                table.confirm(ticket);
            }
        }
        for blocked in named {
            let program = blocked.program;
            table.add(self.number, blocked, || {
                let status = self.home.store(|store| store.program_status(program));
                status.unwrap_or(ProgramStatus::Forgotten)
            });
        }
    }

    /// Waits for keys that a program has to show to their waiters, and returns them in ascending order.
    pub async fn next_due(&self) -> Vec<CacheKey> {
        loop {
            let keys = self.home.blocked.lock().take_due(self.number);
            if !keys.is_empty() {
                return keys;
            }
            self.has_due.notified().await;
        }
    }

    /// That program has failed, so the waiters of these keys try by themselves.
    pub fn wake(&self, keys: &[CacheKey]) {
        let mut table = self.home.blocked.lock();
        for key in keys {
            while let Some(cohort) = table.next_cohort(key, None) {
                if let Some((ticket, _)) = table.claim(key, &cohort) {
                    table.finish(ticket, Signal::Woken);
                }
            }
        }
    }

    /// Wakes all its waiters.
    pub fn wake_all(&self) {
        self.home.blocked.lock().dismiss_all(self.number);
    }
}

impl Drop for BlockedStream {
    fn drop(&mut self) {
        self.home.blocked.lock().close(self.number);
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::CacheValue;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;
    use crate::process::memory::{Memory, PermitKind};

    const NAMESPACE: NamespaceId = NamespaceId(1);

    fn key() -> CacheKey {
        CacheKey::new(NAMESPACE, b"key").unwrap()
    }

    /// Those with a higher id have come later.
    fn blocked(id: u64, cohort: &'static str, is_leaving: bool) -> Blocked {
        Blocked {
            id,
            program: ProgramId {
                slot: SlotId(u64::MAX - id),
                sequence: 1,
            },
            keys: vec![(key(), cohort.into())],
            code: Bytes::new(),
            permit: Memory::using(0)
                .buffers()
                .permit(PermitKind::SmallWaiters, 1)
                .ok(),
            since: Instant::now() + Duration::from_secs(3_600 * id),
            is_leaving,
        }
    }

    fn claim(table: &mut BlockedTable, passed: Option<&'static str>) -> Option<(Ticket, u64)> {
        let cohort = table.next_cohort(&key(), passed.map(Bytes::from).as_ref())?;
        let claimed = table.claim(&key(), &cohort);
        claimed.map(|(ticket, blocked)| (ticket, blocked.id))
    }

    #[test]
    fn each_cohort_is_served_longest_wait_first() {
        let mut table = BlockedTable::default();
        let (stream, _, _signals) = table.open(NAMESPACE);
        for (id, cohort) in [(3, "a"), (1, "b"), (2, "a")] {
            table.add(stream, blocked(id, cohort, false), || ProgramStatus::New);
        }
        let (ticket, first) = claim(&mut table, None).unwrap();
        table.put_back(ticket);
        let ids = [Some("a"), None, None, None].map(|it| claim(&mut table, it).map(|it| it.1));
        assert_eq!((first, ids), (2, [Some(1), Some(2), Some(3), None]));
    }

    #[test]
    fn a_claimed_waiter_is_passed_over_at_its_other_keys_and_gets_its_places_back() {
        let (mut table, cohort) = (BlockedTable::default(), Bytes::from("a"));
        let (stream, _, _signals) = table.open(NAMESPACE);
        let other = CacheKey::new(NAMESPACE, b"other").unwrap();
        for id in [1, 2] {
            let mut blocked = blocked(id, "a", false);
            blocked.keys.push((other.clone(), cohort.clone()));
            table.add(stream, blocked, || ProgramStatus::New);
        }
        let (first, _) = claim(&mut table, None).unwrap();
        assert_eq!(table.claim(&other, &cohort).unwrap().1.id, 2);
        table.put_back(first);
        assert_eq!(table.claim(&other, &cohort).unwrap().1.id, 1);
        assert!(claim(&mut table, None).is_none());
    }

    #[test]
    fn all_keys_of_a_new_waiter_come_due_and_hold_up_no_later_waiter() {
        let (mut table, mut large) = (BlockedTable::default(), blocked(1, "a", false));
        let (stream, _, _signals) = table.open(NAMESPACE);
        let name = |nth: usize| CacheKey::new(NAMESPACE, format!("z{nth}").as_bytes()).unwrap();
        large.keys = (0..3 * MAX_DUE_KEYS)
            .map(|nth| (name(nth), Bytes::new()))
            .collect();
        for blocked in [large, blocked(2, "a", false)] {
            table.add(stream, blocked, || ProgramStatus::New);
        }
        let due = [(); 5].map(|()| table.take_due(stream));
        assert!(due[1].contains(&key()) && due[4].is_empty());
        assert_eq!(
            BTreeSet::from_iter(due.concat()).len(),
            3 * MAX_DUE_KEYS + 1
        );
    }

    #[test]
    fn a_waiter_without_a_permit_is_refused_unless_it_leaves_or_has_been_served() {
        let done = ProgramStatus::Done(CacheValue::new(b"job").unwrap());
        for (is_leaving, status, expected) in [
            (false, ProgramStatus::New, Signal::Refused(1)),
            (true, ProgramStatus::New, Signal::Woken(1)),
            (false, done, Signal::Served(1, Some("job".into()))),
        ] {
            let (mut table, mut blocked) = (BlockedTable::default(), blocked(1, "a", is_leaving));
            let (stream, _, mut signals) = table.open(NAMESPACE);
            blocked.permit = None;
            table.add(stream, blocked, || status);
            assert_eq!(signals.try_recv(), Ok(expected));
            assert!(table.waiters.is_empty() && table.queues.is_empty());
        }
    }

    #[test]
    fn a_claimed_waiter_that_leaves_on_a_new_stream_hears_only_the_outcome_of_its_claim() {
        for is_served in [false, true] {
            let mut table = BlockedTable::default();
            let (old, _, _old_signals) = table.open(NAMESPACE);
            table.add(old, blocked(1, "a", false), || ProgramStatus::New);
            let (ticket, _) = claim(&mut table, None).unwrap();
            table.close(old);
            let (new, _, mut signals) = table.open(NAMESPACE);
            table.add(new, blocked(1, "a", true), || ProgramStatus::New);
            assert!(signals.is_empty());
            let expected = if is_served {
                table.finish(ticket, |id| Signal::Served(id, None));
                Signal::Served(1, None)
            } else {
                table.put_back(ticket);
                Signal::Woken(1)
            };
            assert_eq!(signals.try_recv(), Ok(expected));
            assert!(table.waiters.is_empty() && table.queues.is_empty());
        }
    }

    #[test]
    fn only_the_stream_that_was_asked_confirms_a_client() {
        type Event = fn(&mut BlockedTable, u64, Ticket);
        let events: [(Event, _); 5] = [
            (|table, _, ticket| table.confirm(ticket), Ok(())),
            (
                |table, _, ticket| table.disconnect(ticket),
                Err(TryRecvError::Closed),
            ),
            (
                |table, stream, _| table.close(stream),
                Err(TryRecvError::Closed),
            ),
            (
                |table, _, ticket| {
                    let (new, _, _signals) = table.open(NAMESPACE);
                    table.add(new, blocked(1, "a", false), || ProgramStatus::New);
                    table.confirm(ticket);
                },
                Err(TryRecvError::Closed),
            ),
            // A client whose timeout has passed still takes its reply.
            (
                |table, stream, _| table.add(stream, blocked(1, "a", true), || ProgramStatus::New),
                Err(TryRecvError::Empty),
            ),
        ];
        for (event, expected) in events {
            let mut table = BlockedTable::default();
            let (stream, _, mut signals) = table.open(NAMESPACE);
            table.add(stream, blocked(1, "a", false), || ProgramStatus::New);
            let (ticket, _) = claim(&mut table, None).unwrap();
            let (_, mut answer) = table.ask(ticket).unwrap();
            assert_eq!(signals.try_recv(), Ok(Signal::Asked(1)));
            event(&mut table, stream, ticket);
            assert_eq!(answer.try_recv(), expected);
        }
    }

    #[test]
    fn a_new_home_answers_a_served_waiter_from_its_receipt() {
        let mut table = BlockedTable::default();
        let (stream, _, mut signals) = table.open(NAMESPACE);
        let done = || ProgramStatus::Done(CacheValue::new(b"job").unwrap());
        table.add(stream, blocked(1, "a", true), done);
        assert_eq!(
            signals.try_recv(),
            Ok(Signal::Served(1, Some("job".into())))
        );
        assert!(signals.is_empty() && claim(&mut table, None).is_none());
    }
}
