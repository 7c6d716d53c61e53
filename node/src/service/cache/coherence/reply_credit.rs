//! Flow control for the replies of forwarded programs: a home sends only what the client's node has room for.
//!
//! Each batch carries a credit in bytes. A program whose reply exceeds it is discarded, and its sender learns the size.
//! The sender charges that to its pool of buffers, and sends the program again with a credit of its own.
//!
//! Invariant: beyond [`MIN_BATCH_BYTES`] each, the batches under way have less credit than their sender's pool had free.

use std::{ops::RangeInclusive, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    net::transport::MAX_PEER_MESSAGE_BYTES,
    process::memory::{Account, BufferCharge, Buffers, BuffersFull, Reservation},
};

/// A reply of up to this size needs no credit. A connection buffers as much without a charge.
const FREE_BYTES: usize = 16 << 10;
/// The credit of a batch while the pool is full.
const MIN_BATCH_BYTES: usize = 256 << 10;
/// On each node, a reply exists once by itself and once in the message between the nodes.
const COPIES: usize = 2;
/// A batch gets one of so many parts of the free pool, which leaves room for the batches behind it.
const PARTS: usize = 4;
/// The replies in one message. A larger message would be refused after its writes were committed. The largest reply fits.
const MAX_MESSAGE_BYTES: usize = MAX_PEER_MESSAGE_BYTES / 4 * 3;
/// The first and the longest pause while a program waits for room.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(100);

/// Gives a batch a part of what is free in the pool, for all replies that are not covered by their program's own credit.
/// Nothing is charged, because most batches use little of it. To be dropped when the batch is answered.
#[must_use]
pub fn grant_to_batch(buffers: &Buffers) -> Reservation {
    let taken = buffers.used() + COPIES * buffers.used_for(Account::ReplyCredit);
    let bytes = buffers.capacity().saturating_sub(taken) / (PARTS * COPIES);
    let bytes = bytes.clamp(MIN_BATCH_BYTES, MAX_MESSAGE_BYTES);
    Reservation::new(buffers.clone(), Account::ReplyCredit, bytes)
}

/// The credit of one program. It is charged to the pool until this is dropped.
#[derive(Debug)]
pub struct ProgramCredit {
    /// The largest reply that it covers.
    pub bytes: usize,
    _charge: BufferCharge,
}

impl ProgramCredit {
    /// Waits for room for a reply of about this size. Meanwhile slow clients have to give way.
    ///
    /// # Errors
    /// If there is no room by the `deadline`.
    pub async fn wait(
        buffers: &Buffers,
        reply_bytes: usize,
        deadline: Instant,
    ) -> Result<Self, BuffersFull> {
        // The next run may have a longer reply.
        let bytes = reply_bytes.min(MAX_MESSAGE_BYTES);
        let bytes = bytes + bytes / 16;
        let (mut charge, mut pause) = (buffers.charge(), *PAUSES.start());
        // Not in the pool's line: there a reply larger than the pool would wait for the charge of its own request.
        while charge.grow_now(COPIES * bytes).is_err() {
            if Instant::now() >= deadline {
                return Err(BuffersFull);
            }
            sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
            pause = (2 * pause).min(*PAUSES.end());
        }
        Ok(Self {
            bytes,
            _charge: charge,
        })
    }
}

/// Why a reply cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excess {
    /// The program has to come again, in another batch.
    OverMessage,
    /// The program has to come again, with a credit of its own.
    OverCredit,
}

/// At the home: what is left for the replies of a forwarded batch. The default takes only empty replies.
#[derive(Debug, Default)]
pub struct ReplyBudget(Mutex<Left>);

#[derive(Debug, Default)]
struct Left {
    message: usize,
    credit: usize,
    /// For the replies that wait for the rest of their batch.
    charge: Option<BufferCharge>,
}

impl ReplyBudget {
    /// For a batch with this credit.
    #[must_use]
    pub fn new(buffers: &Buffers, credit: usize) -> Self {
        Self(Mutex::new(Left {
            message: MAX_MESSAGE_BYTES,
            credit,
            charge: Some(buffers.passive_charge()),
        }))
    }

    /// Takes room for the reply of a program that has `own_credit`.
    ///
    /// # Errors
    /// If there is none. Nothing is taken then.
    pub fn take(&self, bytes: usize, own_credit: usize) -> Result<(), Excess> {
        let mut left = self.0.lock();
        let credit = match bytes <= own_credit.max(FREE_BYTES) {
            true => left.credit,
            false => left.credit.checked_sub(bytes).ok_or(Excess::OverCredit)?,
        };
        left.message = left.message.checked_sub(bytes).ok_or(Excess::OverMessage)?;
        left.credit = credit;
        if let Some(charge) = left.charge.as_mut().filter(|_| bytes > FREE_BYTES) {
            charge.set(charge.bytes() + COPIES * bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    const MIB: usize = 1 << 20;

    fn pool() -> Buffers {
        Memory::using(50).buffers()
    }

    #[test]
    fn a_home_sends_only_what_has_credit_and_charges_it() {
        let buffers = pool();
        let budget = ReplyBudget::new(&buffers, 3 * MIB);
        assert_eq!(budget.take(2 * MIB, 0), Ok(()));
        assert_eq!(budget.take(2 * MIB, MIB), Err(Excess::OverCredit));
        assert_eq!(budget.take(30 * MIB, 30 * MIB), Ok(()));
        assert_eq!(budget.take(30 * MIB, 30 * MIB), Err(Excess::OverMessage));
        assert_eq!(budget.take(MIB, 0), Ok(()));
        assert_eq!(budget.take(FREE_BYTES, 0), Ok(()));
        assert_eq!(buffers.used(), COPIES * 33 * MIB);
        drop(budget);
        assert_eq!(buffers.used(), 0);
    }

    #[test]
    fn the_batches_of_many_databases_share_the_free_pool() {
        let buffers = pool();
        let credits: Vec<_> = (0..100).map(|_| grant_to_batch(&buffers)).collect();
        let above_least: usize = credits.iter().map(|it| it.bytes() - MIN_BATCH_BYTES).sum();
        assert!(0 < above_least && COPIES * above_least <= buffers.capacity());
        let first = credits[0].bytes();
        drop(credits);
        assert_eq!(grant_to_batch(&buffers).bytes(), first);
    }
}
