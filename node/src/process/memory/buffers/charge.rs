//! One client's part of the pool: how it grows, waits and gives way.
//!
//! Invariant: the ledger shows exactly the charges that exist. A wait that is cancelled leaves its line.

use std::{
    ops::{AddAssign, SubAssign},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{Buffers, BuffersFull, Ledger, SMALL_BYTES, WaitQueue, is_recent};
use crate::process::memory::{Account, Reservation};

/// How often a wait checks what wakes nobody: the limit, the memory in use, and the mailboxes.
const RECHECK: Duration = Duration::from_millis(100);
/// How far a client may fall behind [`MIN_BYTES_PER_SECOND`] while others lack room.
const GRACE: Duration = Duration::from_secs(2);
/// A client that sends or reads less is slow.
const MIN_BYTES_PER_SECOND: usize = 1 << 20;
/// The longest time by which smaller charges may overtake a large one.
const MAX_HANDICAP: Duration = Duration::from_secs(10);

/// Who holds a charge: see the constructors of [`Buffers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    Client,
    Passive,
    Work,
}

/// The more harm a refusal does, the further a charge may fill the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A request, which can wait. It overtakes nobody, and a large one leaves a quarter of the pool.
    Queued,
    /// Messages on their way through the node. They leave a quarter of the pool, but may borrow [spare](super::Memory::spare) memory.
    Transit,
    /// Work that cannot wait, but can be repeated. It may take the whole pool, and spare memory.
    Urgent,
    /// A buffer that exists already. A refusal loses an answer or ends a stream, so it may take all that the state leaves.
    Allocated,
}

/// Bytes of the pool, until it is dropped.
#[derive(Debug)]
pub struct BufferCharge {
    reservation: Reservation,
    holder: Holder,
    is_waiting: bool,
    /// See [`Self::hold_up_others`].
    holds_up_others: bool,
    /// The size of the last attempt that failed.
    refused: usize,
    /// When it first waited since it last shrank. It keeps that place in line.
    since: Option<Instant>,
    /// What is left of [`GRACE`].
    credit: Duration,
}

/// How long a slow client takes for so many bytes.
fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_BYTES_PER_SECOND as f64)
}

impl Ledger {
    fn line(&mut self, priority: Priority, bytes: usize) -> &mut WaitQueue {
        match (priority == Priority::Transit, bytes <= SMALL_BYTES) {
            (true, _) => &mut self.transit_line,
            (false, true) => &mut self.small_line,
            (false, false) => &mut self.large_line,
        }
    }

    /// Adds a charge to the total that it belongs to, or subtracts it.
    fn count(&mut self, charge: &BufferCharge, change: impl Fn(&mut usize, usize)) {
        let is_running = usize::from(!charge.is_waiting);
        match (charge.holder, charge.bytes() <= SMALL_BYTES) {
            (Holder::Client | Holder::Work, true) => change(&mut self.small_bytes, charge.bytes()),
            (Holder::Client, false) => change(&mut self.running, is_running),
            (Holder::Passive, false) => change(&mut self.passive, is_running),
            (Holder::Passive, true) | (Holder::Work, false) => {}
        }
    }
}

impl BufferCharge {
    pub(super) fn new(buffers: &Buffers, account: Account, holder: Holder) -> Self {
        Self {
            reservation: Reservation::new(buffers.clone(), account, 0),
            holder,
            is_waiting: false,
            holds_up_others: false,
            refused: 0,
            since: None,
            credit: GRACE,
        }
    }

    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.reservation.bytes
    }

    /// Its pool.
    #[must_use]
    pub const fn buffers(&self) -> &Buffers {
        &self.reservation.buffers
    }

    /// A size to wait for after [`Self::try_grow`] has failed. Doubling keeps the number of attempts small.
    #[must_use]
    pub fn next_attempt(&self) -> usize {
        let doubled = self.refused.saturating_mul(2);
        doubled.min(self.buffers().capacity()).max(self.refused)
    }

    /// Moves the bytes into a new charge, and leaves this one empty.
    #[must_use]
    pub fn take(&mut self) -> Self {
        let empty = Self::new(self.buffers(), self.reservation.account, self.holder);
        std::mem::replace(self, empty)
    }

    /// Changes the size whether or not there is room: for memory that is bounded in another way.
    pub fn set(&mut self, bytes: usize) {
        if bytes == self.bytes() {
            return;
        }
        if bytes < self.bytes() {
            self.since = None;
        }
        if bytes == 0 {
            self.credit = GRACE;
        }
        self.update(|_, _| Some((bytes, false)));
    }

    /// Grows to this size if that needs no wait.
    ///
    /// # Errors
    /// If it has not grown. Slow clients then have to give way, unless it could have queued.
    pub fn grow(&mut self, priority: Priority, bytes: usize) -> Result<(), BuffersFull> {
        let decide = |charge: &Self, others: &mut Ledger| {
            // One that was let in has to finish before its room comes free.
            let is_next = priority != Priority::Queued
                || charge.bytes() > SMALL_BYTES
                || others.line(priority, bytes).is_empty();
            (is_next && charge.fits(others, priority, bytes)).then_some((bytes, false))
        };
        if bytes <= self.bytes() || self.update(decide) {
            return Ok(());
        }
        self.refused = bytes;
        Err(BuffersFull)
    }

    /// [Grows](Self::grow) for a request.
    ///
    /// # Errors
    /// If that would have to wait.
    pub fn try_grow(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.grow(Priority::Queued, bytes)
    }

    /// [Grows](Self::grow) for work that cannot wait.
    ///
    /// # Errors
    /// If it has not grown.
    pub fn grow_now(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.grow(Priority::Urgent, bytes)
    }

    /// Changes the size to that of a buffer which exists already.
    ///
    /// # Errors
    /// If the node is in danger, so that the buffer has to be dropped.
    pub fn cover(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.set(self.bytes().min(bytes));
        self.grow(Priority::Allocated, bytes)
    }

    /// Changes the size, and waits its turn to grow. Cancel safe.
    ///
    /// # Errors
    /// If there is no room within `patience`.
    pub async fn resize(&mut self, bytes: usize, patience: Duration) -> Result<(), BuffersFull> {
        self.set(self.bytes().min(bytes));
        if self.try_grow(bytes).is_ok() {
            return Ok(());
        }
        Box::pin(self.wait(self.bytes(), bytes, patience)).await
    }

    /// Keeps only `held` bytes while it waits its turn to grow to `wanted`. Cancel safe.
    ///
    /// # Errors
    /// If there is no room within `patience`.
    pub async fn wait(
        &mut self,
        held: usize,
        wanted: usize,
        patience: Duration,
    ) -> Result<(), BuffersFull> {
        let waited = timeout(patience, self.queue(Priority::Queued, held, wanted)).await;
        waited.map_err(|_| BuffersFull)
    }

    /// The same without a deadline, in the line of this priority.
    pub(super) async fn queue(&mut self, priority: Priority, held: usize, wanted: usize) {
        let mut due = *self.since.get_or_insert_with(Instant::now);
        if priority == Priority::Queued {
            due += transfer_time(wanted).min(MAX_HANDICAP);
        }
        let (mut place, woken) = ((due, 0), Arc::new(Notify::new()));
        self.update(|_, ledger| {
            ledger.arrivals += 1;
            place.1 = ledger.arrivals;
            let line = ledger.line(priority, wanted);
            line.insert(place, Arc::clone(&woken));
            Some((held, true))
        });
        let waiter = Waiter {
            charge: self,
            priority,
            wanted,
            place,
        };
        waiter.turn(&woken).await;
    }

    /// Notes that the client has sent or read so many bytes.
    pub fn progress(&mut self, bytes: usize) {
        if self.credit < GRACE {
            self.credit = GRACE.min(self.credit + transfer_time(bytes));
        }
    }

    /// Gives the client time for so many bytes, where [`Self::progress`] cannot be observed.
    pub fn allow_for(&mut self, bytes: usize) {
        self.credit += transfer_time(bytes);
    }

    /// Notes that other charges cannot end before this one. It then gives way as a large one does.
    pub const fn hold_up_others(&mut self) {
        self.holds_up_others = true;
    }

    /// To be awaited while the node waits for the client. Returns once the client is slow, and others lack its room.
    pub async fn overstay(&mut self) {
        if self.bytes() == 0 {
            return std::future::pending().await;
        }
        let stay = Stay {
            charge: self,
            began: Instant::now(),
        };
        // Boxed, or every idle connection would carry the timer.
        Box::pin(async {
            sleep(stay.charge.credit).await;
            while !stay.charge.is_in_the_way() {
                sleep(RECHECK).await;
            }
        })
        .await;
    }

    fn is_in_the_way(&self) -> bool {
        let ledger = self.buffers().ledger();
        let small_ones_lack = !ledger.small_line.is_empty() || is_recent(ledger.small_refused);
        let is_awaited = self.holder != Holder::Passive && !ledger.large_line.is_empty();
        let is_large = self.bytes() > SMALL_BYTES || self.holds_up_others;
        small_ones_lack || (is_large && (is_awaited || is_recent(ledger.refused)))
    }

    /// True if it may grow to `bytes` beside the `others`: within the small charges' quarter, within its priority's part of
    /// the pool and of what the state leaves, or else as the one that overdraws the pool. It notes a refusal.
    fn fits(&self, others: &mut Ledger, priority: Priority, bytes: usize) -> bool {
        let (buffers, is_small) = (self.buffers(), bytes <= SMALL_BYTES);
        let (capacity, more) = (buffers.capacity(), bytes.saturating_sub(self.bytes()));
        if is_small && self.holder != Holder::Passive && others.small_bytes + bytes <= capacity / 4
        {
            return true;
        }
        let (part, may_borrow) = match priority {
            Priority::Queued if !is_small => (capacity / 4 * 3, false),
            Priority::Transit => (capacity / 4 * 3, true),
            Priority::Queued | Priority::Urgent | Priority::Allocated => (capacity, true),
        };
        let borrowable = || match priority == Priority::Allocated {
            true => buffers.0.unused(),
            false => buffers.0.spare(),
        };
        let beyond = buffers.used().saturating_add(more).saturating_sub(part) as u64;
        let is_alone = match priority == Priority::Queued {
            true => others.running == 0,
            // The other one may be the request that this charge answers.
            false => others.running + others.passive <= 1,
        };
        let fits = beyond == 0
            || (may_borrow && beyond <= borrowable())
            || (is_alone && !is_small && self.holder != Holder::Work && buffers.can_overdraw(more));
        if !fits && priority != Priority::Queued {
            match is_small && priority != Priority::Transit {
                true => others.small_refused = Some(Instant::now()),
                false => others.refused = Some(Instant::now()),
            }
        }
        fits
    }

    /// True if it may grow as the first in line. It `is_overdue` once it has been that for a whole [`RECHECK`].
    fn has_turn(
        &self,
        others: &mut Ledger,
        priority: Priority,
        bytes: usize,
        is_overdue: bool,
    ) -> bool {
        if priority != Priority::Transit {
            return self.fits(others, priority, bytes);
        }
        // Messages that waited for more than half of the pool might hold up their line for ever. And queues must drain
        // even if those who fill the pool never give way.
        self.fits(others, priority, bytes.min(self.buffers().capacity() / 2))
            || (is_overdue && self.buffers().can_overdraw(bytes))
    }

    /// Takes on the size that `decide` returns, and whether it now waits. False if that returns none. The ledger's totals
    /// leave this charge out meanwhile.
    fn update(&mut self, decide: impl FnOnce(&Self, &mut Ledger) -> Option<(usize, bool)>) -> bool {
        let buffers = &self.reservation.buffers;
        let mut ledger = buffers.ledger();
        ledger.count(self, SubAssign::sub_assign);
        let decided = decide(self, &mut ledger);
        if let Some((bytes, is_waiting)) = decided {
            if bytes < self.bytes() || is_waiting != self.is_waiting {
                ledger.wake();
            }
            let (account, held) = (self.reservation.account, &mut self.reservation.bytes);
            buffers.0.budget.resize(account, held, bytes);
            self.is_waiting = is_waiting;
        }
        ledger.count(self, AddAssign::add_assign);
        decided.is_some()
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A charge in a line.
struct Waiter<'a> {
    charge: &'a mut BufferCharge,
    priority: Priority,
    wanted: usize,
    place: (Instant, u64),
}

impl Waiter<'_> {
    async fn turn(self, woken: &Notify) {
        let (priority, wanted, place) = (self.priority, self.wanted, self.place);
        let mut overdue_at = None;
        loop {
            let (now, mut is_first) = (Instant::now(), false);
            let is_overdue = overdue_at.is_some_and(|at| now >= at);
            let has_grown = self.charge.update(|charge, others| {
                is_first = others.line(priority, wanted).keys().next() == Some(&place);
                let may = is_first && charge.has_turn(others, priority, wanted, is_overdue);
                may.then_some((wanted, false))
            });
            if has_grown {
                return;
            } else if is_first {
                let at = *overdue_at.get_or_insert(now + RECHECK);
                let recheck = if is_overdue { now + RECHECK } else { at };
                let _unwoken = timeout_at(recheck, woken.notified()).await;
            } else {
                woken.notified().await;
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.charge.update(|charge, ledger| {
            let left = ledger.line(self.priority, self.wanted).remove(&self.place);
            debug_assert!(left.is_some(), "only a waiter takes itself out of its line");
            ledger.wake();
            Some((charge.bytes(), false))
        });
    }
}

/// Takes the time that a client keeps the node waiting off its credit.
struct Stay<'a> {
    charge: &'a mut BufferCharge,
    began: Instant,
}

impl Drop for Stay<'_> {
    fn drop(&mut self) {
        self.charge.credit = self.charge.credit.saturating_sub(self.began.elapsed());
    }
}
