//! One client's part of the pool: how it grows, waits and gives way.
//!
//! Invariant: the ledger shows exactly the charges that exist. A wait that is cancelled leaves its line.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{Buffers, BuffersFull, Ledger, SHORTAGE, SMALL_BYTES};

/// How often a wait checks what wakes nobody: the limit, the memory in use, and the mailboxes.
const RECHECK: Duration = Duration::from_millis(100);
/// How far a client may fall behind [`MIN_BYTES_PER_SECOND`] while others lack room.
const GRACE: Duration = Duration::from_secs(2);
/// A client that sends or reads less is slow.
const MIN_BYTES_PER_SECOND: usize = 1 << 20;
/// The longest time by which smaller charges may overtake a large one.
const MAX_HANDICAP: Duration = Duration::from_secs(10);

/// Bytes of the pool, until it is dropped.
#[derive(Debug)]
pub struct BufferCharge {
    buffers: Buffers,
    bytes: usize,
    is_passive: bool,
    is_waiting: bool,
    /// Above this size it is among the large charges that take turns at overdrawing the pool.
    counted_above: usize,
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

impl BufferCharge {
    pub(super) const fn new(buffers: Buffers, is_passive: bool) -> Self {
        Self {
            buffers,
            bytes: 0,
            is_passive,
            is_waiting: false,
            counted_above: SMALL_BYTES,
            holds_up_others: false,
            refused: 0,
            since: None,
            credit: GRACE,
        }
    }

    pub(super) const fn of_loaded_values(buffers: Buffers) -> Self {
        let mut charge = Self::new(buffers, false);
        charge.counted_above = usize::MAX;
        charge
    }

    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Its pool.
    #[must_use]
    pub const fn buffers(&self) -> &Buffers {
        &self.buffers
    }

    /// A size to wait for after [`Self::try_grow`] has failed. Doubling keeps the number of attempts small.
    #[must_use]
    pub fn next_attempt(&self) -> usize {
        let doubled = self.refused.saturating_mul(2);
        doubled.min(self.buffers.capacity()).max(self.refused)
    }

    /// Moves the bytes into a new charge, and leaves this one empty.
    #[must_use]
    pub fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.buffers.clone(), self.is_passive))
    }

    /// Changes the size whether or not there is room: for memory that is bounded in another way.
    pub fn set(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        if bytes < self.bytes {
            self.since = None;
        }
        if bytes == 0 {
            self.credit = GRACE;
        }
        self.update(|_, _| Some((bytes, false)));
    }

    /// Grows to this size if that needs no wait, and overtakes nobody.
    ///
    /// # Errors
    /// If it has not grown.
    pub fn try_grow(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.grow_if(bytes, |charge, ledger| {
            // One that was let in has to finish before its room comes free.
            let is_next = charge.bytes > SMALL_BYTES || ledger.line(bytes).is_empty();
            is_next && charge.has_turn(ledger, bytes)
        })
    }

    /// Grows to this size for work that cannot wait. A refusal makes slow clients give way, as a wait in line does.
    ///
    /// # Errors
    /// If neither the pool nor spare memory has room.
    pub fn grow_now(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.grow_if(bytes, |charge, ledger| {
            let may = charge.may_borrow(ledger, bytes);
            match (may, bytes <= SMALL_BYTES) {
                (true, _) => {}
                (false, true) => ledger.small_refused = Some(Instant::now()),
                (false, false) => ledger.refused = Some(Instant::now()),
            }
            may
        })
    }

    /// Grows to this size for messages on their way through the node. It leaves a quarter of the pool to what only
    /// [`Self::cover`] can charge, because a refusal there loses an answer or ends a stream.
    ///
    /// # Errors
    /// If that has no room, even with a loan.
    pub fn grow_in_transit(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.grow_if(bytes, |charge, ledger| {
            let buffers = &charge.buffers;
            let total = charge.total(ledger, bytes);
            let may = buffers.holds(total.saturating_add(buffers.capacity() / 4))
                || charge.may_overdraw(ledger, bytes);
            if !may {
                ledger.refused = Some(Instant::now());
            }
            may
        })
    }

    /// Changes the size to that of a buffer which exists already. It may take all that the state leaves, so work that can
    /// be refused without harm never costs a client its answer.
    ///
    /// # Errors
    /// If the node is in danger, so that the buffer has to be dropped.
    pub fn cover(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        self.set(self.bytes.min(bytes));
        let is_covered = self.grow_if(bytes, |charge, ledger| {
            let beyond = charge
                .total(ledger, bytes)
                .saturating_sub(charge.buffers.capacity());
            beyond as u64 <= charge.buffers.0.unused()
        });
        is_covered.or_else(|BuffersFull| self.grow_now(bytes))
    }

    /// Changes the size, and waits its turn to grow. Cancel safe.
    ///
    /// # Errors
    /// If there is no room within `patience`.
    pub async fn resize(&mut self, bytes: usize, patience: Duration) -> Result<(), BuffersFull> {
        self.set(self.bytes.min(bytes));
        if self.try_grow(bytes).is_ok() {
            return Ok(());
        }
        Box::pin(self.wait(self.bytes, bytes, patience)).await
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
        let since = *self.since.get_or_insert_with(Instant::now);
        let mut place = (since + transfer_time(wanted).min(MAX_HANDICAP), 0);
        let woken = Arc::new(Notify::new());
        self.update(|_, ledger| {
            ledger.arrivals += 1;
            place.1 = ledger.arrivals;
            ledger.line(wanted).insert(place, Arc::clone(&woken));
            Some((held, true))
        });
        let waiter = Waiter {
            charge: self,
            wanted,
            place,
        };
        let waited = timeout(patience, waiter.turn(&woken)).await;
        waited.map_err(|_| BuffersFull)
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
        if self.bytes == 0 {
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
        let ledger = self.buffers.ledger();
        let is_recent =
            |refused: Option<Instant>| refused.is_some_and(|it| it.elapsed() < SHORTAGE);
        let small_ones_lack = !ledger.small_line.is_empty() || is_recent(ledger.small_refused);
        let large_ones_lack =
            is_recent(ledger.refused) || !(self.is_passive || ledger.large_line.is_empty());
        let is_large = self.bytes > SMALL_BYTES || self.holds_up_others;
        small_ones_lack || (is_large && large_ones_lack)
    }

    /// What all charges would have if this one grew to `bytes`.
    fn total(&self, ledger: &Ledger, bytes: usize) -> usize {
        let others = ledger.bytes - self.bytes + self.buffers.mailboxes().load(Relaxed);
        others.saturating_add(bytes)
    }

    fn fits_small_reserve(&self, ledger: &Ledger, bytes: usize) -> bool {
        bytes <= SMALL_BYTES
            && !self.is_passive
            && ledger.small_bytes + bytes - self.bytes <= self.buffers.capacity() / 4
    }

    /// 1 if the ledger counts it as running or passive.
    fn own_count(&self) -> usize {
        usize::from(self.bytes > self.counted_above && !self.is_waiting)
    }

    fn has_turn(&self, ledger: &Ledger, bytes: usize) -> bool {
        let total = self.total(ledger, bytes);
        if bytes <= SMALL_BYTES {
            return self.fits_small_reserve(ledger, bytes) || self.buffers.holds(total);
        }
        let is_alone = ledger.running <= self.own_count();
        total <= self.buffers.capacity() / 4 * 3
            || (is_alone && self.buffers.can_overdraw(bytes - self.bytes))
    }

    fn may_borrow(&self, ledger: &Ledger, bytes: usize) -> bool {
        self.fits_small_reserve(ledger, bytes)
            || self.buffers.holds(self.total(ledger, bytes))
            || self.may_overdraw(ledger, bytes)
    }

    fn may_overdraw(&self, ledger: &Ledger, bytes: usize) -> bool {
        // The other one may be the request that this charge answers.
        let is_alone =
            bytes > self.counted_above && ledger.running + ledger.passive <= self.own_count() + 1;
        is_alone && self.buffers.can_overdraw(bytes - self.bytes)
    }

    fn grow_if(
        &mut self,
        bytes: usize,
        may: impl FnOnce(&Self, &mut Ledger) -> bool,
    ) -> Result<(), BuffersFull> {
        if bytes <= self.bytes
            || self.update(|it, ledger| may(it, ledger).then_some((bytes, false)))
        {
            return Ok(());
        }
        self.refused = bytes;
        Err(BuffersFull)
    }

    /// Takes on the size that `decide` returns, and whether it now waits. False if that returns none.
    fn update(&mut self, decide: impl FnOnce(&Self, &mut Ledger) -> Option<(usize, bool)>) -> bool {
        let mut ledger = self.buffers.ledger();
        let Some((bytes, is_waiting)) = decide(self, &mut ledger) else {
            return false;
        };
        let small = |bytes: usize| match bytes <= SMALL_BYTES && !self.is_passive {
            true => bytes,
            false => 0,
        };
        ledger.bytes = ledger.bytes - self.bytes + bytes;
        ledger.small_bytes = ledger.small_bytes - small(self.bytes) + small(bytes);
        let count = match self.is_passive {
            true => &mut ledger.passive,
            false => &mut ledger.running,
        };
        *count = *count - self.own_count() + usize::from(bytes > self.counted_above && !is_waiting);
        if bytes < self.bytes || is_waiting != self.is_waiting {
            ledger.wake();
        }
        drop(ledger);
        (self.bytes, self.is_waiting) = (bytes, is_waiting);
        true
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
    wanted: usize,
    place: (Instant, u64),
}

impl Waiter<'_> {
    async fn turn(self, woken: &Notify) {
        let (wanted, place) = (self.wanted, self.place);
        loop {
            let mut is_first = false;
            let has_grown = self.charge.update(|charge, ledger| {
                is_first = ledger.line(wanted).keys().next() == Some(&place);
                (is_first && charge.has_turn(ledger, wanted)).then_some((wanted, false))
            });
            if has_grown {
                return;
            } else if is_first {
                let _unwoken = timeout(RECHECK, woken.notified()).await;
            } else {
                woken.notified().await;
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let (wanted, place) = (self.wanted, self.place);
        self.charge.update(|charge, ledger| {
            ledger.line(wanted).remove(&place);
            ledger.wake();
            Some((charge.bytes, false))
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
