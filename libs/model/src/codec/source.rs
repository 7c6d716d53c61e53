//! Inputs that are too large to be in memory as a whole.
//!
//! Invariant: a reader holds [`WINDOW_BYTES`] of its source, or one field if that is longer.

use std::{fmt::Debug, sync::Arc};

use super::DecodeError;

/// Bytes that are fetched at a time. Few, because each link of a chain has its own reader.
pub(crate) const WINDOW_BYTES: usize = 32 << 10;

/// Gives the bytes of an encoding, in any order.
pub trait Source: Debug + Send + Sync {
    /// Fills `into` with the bytes from `offset` on; false if it cannot. The source must remember why: to a decoder the
    /// input only seems to end there.
    fn read(&self, offset: usize, into: &mut [u8]) -> bool;
}

/// A range of a source, with its next bytes. Clones share those.
#[derive(Clone, Debug)]
pub(super) struct Window {
    source: Arc<dyn Source>,
    /// The offset of the next byte, and that after the last.
    next: usize,
    end: usize,
    buffer: Arc<Vec<u8>>,
    /// How much of the buffer was taken.
    taken: usize,
}

impl Window {
    pub(super) fn new(source: Arc<dyn Source>, next: usize, end: usize) -> Self {
        Self {
            source,
            next,
            end,
            buffer: Arc::default(),
            taken: 0,
        }
    }

    pub(super) const fn remaining(&self) -> usize {
        self.end - self.next
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&[u8], DecodeError> {
        self.check(count)?;
        let unreadable = DecodeError::Truncated { missing: count };
        if self.buffer.len() - self.taken < count {
            let mut buffer = vec![0; count.max(WINDOW_BYTES).min(self.remaining())];
            if !self.source.read(self.next, &mut buffer) {
                return Err(unreadable);
            }
            (self.buffer, self.taken) = (Arc::new(buffer), 0);
        }
        let from = self.taken;
        self.taken += count;
        self.next += count;
        self.buffer.get(from..self.taken).ok_or(unreadable)
    }

    /// The next `count` bytes as a range of their own, without reading them.
    pub(super) fn split(&mut self, count: usize) -> Result<Self, DecodeError> {
        self.check(count)?;
        let head = Self::new(Arc::clone(&self.source), self.next, self.next + count);
        *self = Self::new(Arc::clone(&self.source), head.end, self.end);
        Ok(head)
    }

    const fn check(&self, count: usize) -> Result<(), DecodeError> {
        match count.saturating_sub(self.remaining()) {
            0 => Ok(()),
            missing => Err(DecodeError::Truncated { missing }),
        }
    }
}
