//! Counts the most frequent items of a stream in bounded memory: the Misra-Gries summary, which subtracts the median from
//! all counts when it is full.
//!
//! Invariant: a count is never too high, and too low by at most 2 / [`CAPACITY`] of the sum of all that was added.

use std::collections::HashMap;

/// Items that are counted at once. So whatever has more than 0.4 % of a stream is found.
const CAPACITY: usize = 512;

#[derive(Default)]
pub(super) struct Frequent(HashMap<Box<[u8]>, u64>);

impl Frequent {
    pub(super) fn add(&mut self, item: &[u8], weight: u64) {
        if let Some(count) = self.0.get_mut(item) {
            *count += weight;
            return;
        }
        if self.0.len() >= CAPACITY {
            let mut counts: Vec<u64> = self.0.values().copied().collect();
            let median = *counts.select_nth_unstable(CAPACITY / 2).1;
            self.0.retain(|_, count| {
                *count = count.saturating_sub(median);
                *count > 0
            });
        }
        self.0.insert(item.into(), weight);
    }

    /// In any order.
    pub(super) fn counts(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.0.iter().map(|(item, count)| (&**item, *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_frequent_item_is_found_among_any_number_of_rare_ones() {
        let (mut frequent, total) = (Frequent::default(), 200_000_u64);
        for nth in 0_u64..total {
            match nth >= total / 2 && nth.is_multiple_of(20) {
                true => frequent.add(b"hot", 1),
                false => frequent.add(&nth.to_le_bytes(), 1),
            }
            assert!(frequent.0.len() <= CAPACITY);
        }
        let (item, count) = frequent.counts().max_by_key(|it| it.1).unwrap();
        let (exact, error) = (total / 40, 2 * total / CAPACITY as u64);
        assert_eq!(item, b"hot");
        assert!((exact - error..=exact).contains(&count), "{count}");
    }
}
