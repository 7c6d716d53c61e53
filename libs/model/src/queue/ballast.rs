//! Memory that is set aside for the index entries which stored messages may still need.
//!
//! A delayed message with a key takes more memory once it is due, and a dead one once it is redriven. Neither can be
//! refused. So each row holds the most that it may need from when it is stored, and the node measures that like any
//! other memory.
//!
//! Invariant: the ballast is no part of the state, and decides nothing.

use super::row::{Row, Standing, State};

/// Memory of an entry in an index of keys, with its share of the tree's nodes.
pub(super) const KEY_ENTRY_BYTES: u64 = 60;
/// The same of a timer, a move, or a ready row without a key.
pub(super) const ENTRY_BYTES: u64 = 66;
/// The same of a row that can be redriven.
pub(super) const REDRIVABLE_BYTES: u64 = 55;

/// The ballast grows and shrinks by so many bytes.
const BLOCK_BYTES: usize = 4 << 10;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Ballast(Vec<Box<[u8]>>);

impl Ballast {
    /// Holds about so many bytes from now on.
    pub(super) fn resize(&mut self, bytes: u64) {
        let blocks = usize::try_from(bytes).unwrap_or_default() / BLOCK_BYTES;
        // One spare block keeps a single message from allocating and freeing one by turns.
        self.0.truncate(blocks + 1);
        while self.0.len() < blocks {
            // Zeros would not be resident.
            self.0.push(vec![u8::MAX; BLOCK_BYTES].into_boxed_slice());
        }
    }

    #[cfg(test)]
    pub(super) const fn bytes(&self) -> u64 {
        (self.0.len() * BLOCK_BYTES) as u64
    }
}

/// By how many bytes the index entries of a row may still grow. The entry of an open key is not counted as taken,
/// because it belongs to no single row.
pub(super) fn possible_growth(row: &Row, state: State) -> u64 {
    let has_key = row.key.is_some();
    // A row with a key takes the most while it waits for a retry: it has a place, keeps its key busy, and has a timer.
    let most = ENTRY_BYTES + if has_key { 2 * KEY_ENTRY_BYTES } else { 0 };
    let taken = match row.standing {
        Standing::Ready if has_key && state == State::Leased => 2 * KEY_ENTRY_BYTES,
        Standing::Ready if has_key => KEY_ENTRY_BYTES,
        Standing::Ready | Standing::Retrying(_) => most,
        Standing::Holding(_) if has_key => ENTRY_BYTES + KEY_ENTRY_BYTES,
        Standing::Delayed(_) | Standing::Holding(_) | Standing::Moving { .. } => ENTRY_BYTES,
        Standing::Blocking(_) if has_key => REDRIVABLE_BYTES + 2 * KEY_ENTRY_BYTES,
        Standing::Dead(_) | Standing::Blocking(_) => REDRIVABLE_BYTES,
    };
    let becomes_redrivable = row.origin.is_some() && state != State::Ready;
    most - taken + u64::from(becomes_redrivable) * REDRIVABLE_BYTES
}
