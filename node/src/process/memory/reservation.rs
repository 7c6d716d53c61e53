//! Reserves memory for what allocates megabytes faster than the node measures: large log entries, and scripts' heaps.
//!
//! Invariant: the ledger shows exactly the reservations that exist.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{Buffers, LOW, Memory, host};

/// Reservations end at this share of the limit, in percent: below the mark at which small queues and namespaces are refused.
const CEILING: u64 = 80;
/// A node that uses at most this share, with the request, takes a single entry up to [`LOW`]. Otherwise the largest value
/// might not fit into an empty node of 256 MiB.
const NEARLY_EMPTY: u64 = 55;
/// For how long freed memory may stay resident.
const SETTLING: Duration = Duration::from_secs(3);

/// Why memory was not reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// Other reservations have it, or have only just freed it.
    Passing,
    /// The node is too full.
    Lasting,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    bytes: u64,
    /// What was resident before the latest reservation, and when that one last changed.
    latest: Option<(u64, Instant)>,
}

/// Memory that nobody else can reserve until this is dropped.
#[derive(Debug)]
pub struct MemoryReservation {
    memory: Arc<Memory>,
    /// What was resident when it began. Later readings would count its own bytes twice.
    used: u64,
    bytes: u64,
}

impl Memory {
    /// Reserves so many bytes beyond what is resident now.
    ///
    /// # Errors
    /// If they do not fit.
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> Result<MemoryReservation, Shortage> {
        self.reserve_above(self.resident_now(), bytes, false)
    }

    /// The same for work that cannot be refused any more. If waiting would not help, it gets its turn alone.
    ///
    /// # Errors
    /// If it has to wait.
    pub fn reserve_anyway(self: &Arc<Self>, bytes: u64) -> Result<MemoryReservation, Shortage> {
        self.reserve_above(self.resident_now(), bytes, true)
    }

    /// The last look may have missed the request's own copies. Gaps do not count as free, because large blocks do not fit
    /// into them.
    fn resident_now(&self) -> u64 {
        host::resident().unwrap_or_else(|| self.used())
    }

    fn reserve_above(
        self: &Arc<Self>,
        used: u64,
        bytes: u64,
        must_pass: bool,
    ) -> Result<MemoryReservation, Shortage> {
        let fits = |used: u64, others: u64| {
            let is_exempt = others == 0 && used <= self.mark(NEARLY_EMPTY);
            let mark = self.mark(if is_exempt { LOW } else { CEILING });
            used.saturating_add(others).saturating_add(bytes) <= mark
        };
        let mut ledger = self.reserved.lock();
        let others = ledger.bytes;
        if !fits(used, others) {
            let recent = ledger
                .latest
                .filter(|(_, at)| others > 0 || at.elapsed() < SETTLING);
            if fits(recent.map_or(used, |(before, _)| before.min(used)), 0) {
                return Err(Shortage::Passing);
            }
            if !must_pass || others > 0 {
                return Err(Shortage::Lasting);
            }
        }
        ledger.bytes += bytes;
        ledger.latest = Some((used, Instant::now()));
        drop(ledger);
        Ok(MemoryReservation {
            memory: Arc::clone(self),
            used,
            bytes,
        })
    }
}

impl Buffers {
    /// An empty reservation in the pool's node.
    #[must_use]
    pub fn reservation(&self) -> MemoryReservation {
        MemoryReservation {
            memory: Arc::clone(&self.0),
            used: self.0.used(),
            bytes: 0,
        }
    }
}

impl MemoryReservation {
    /// Grows to at least this size. False if that does not fit.
    #[must_use]
    pub fn grow(&mut self, bytes: u64) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        if more == 0 {
            return true;
        }
        let mut ledger = self.memory.reserved.lock();
        let fits = self.used + ledger.bytes + more <= self.memory.mark(CEILING);
        if fits {
            ledger.bytes += more;
            ledger.latest = Some((self.used, Instant::now()));
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let mut ledger = self.memory.reserved.lock();
            ledger.bytes -= self.bytes;
            ledger.latest = Some((self.used, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Shortage::{Lasting, Passing},
        *,
    };

    const MIB: u64 = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn reservations_count_together_and_wait_for_freed_memory() {
        let memory = Memory::using(62);
        let reserve = |used, bytes| memory.reserve_above(used * MIB, bytes * MIB, false);
        assert_eq!(reserve(62, 19).err(), Some(Lasting));
        let first = reserve(62, 10).unwrap();
        assert_eq!(reserve(62, 10).err(), Some(Passing));
        assert_eq!(reserve(72, 19).err(), Some(Lasting));
        drop(first);
        assert_eq!(reserve(72, 10).err(), Some(Passing));
        tokio::time::advance(SETTLING).await;
        assert_eq!(reserve(72, 10).err(), Some(Lasting));
        assert_eq!(reserve(62, 10).err(), None);
        assert_eq!(memory.reserved.lock().bytes, 0);
    }

    #[test]
    fn what_cannot_be_refused_goes_alone() {
        let memory = Memory::using(70);
        let reserve = || memory.reserve_above(70 * MIB, 20 * MIB, true);
        let first = reserve().unwrap();
        assert_eq!(reserve().err(), Some(Lasting));
        drop(first);
        assert_eq!(reserve().err(), None);
    }

    #[test]
    fn a_nearly_empty_node_takes_one_larger_entry() {
        let memory = Memory::using(50);
        let reserve = |bytes| memory.reserve_above(50 * MIB, bytes * MIB, false).err();
        assert_eq!([reserve(37), reserve(35)], [Some(Lasting), None]);
    }
}
