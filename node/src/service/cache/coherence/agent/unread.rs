//! The values of answers that have not left the node yet.
//!
//! A read is admitted before its value's size is known, and an answer keeps its value even after the line is evicted. So one
//! request for a thousand large values could take any amount of memory.
//!
//! Invariant: a value is refused only while others wait, so every client that reads its answers makes progress.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use lockstep_model::cache::operation::CallReply;

use crate::process::memory::Memory;

/// Smaller values are not counted: they take little more than their calls do.
const FREE_BYTES: usize = 1 << 10;
/// Unread values may always take this part of the node's memory.
const PART: u64 = 16;

/// See the module.
pub(super) struct Unread {
    bytes: Arc<AtomicUsize>,
    most: AtomicUsize,
}

/// Counts a value until it is dropped.
#[derive(Debug)]
pub struct UnreadValue {
    all: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for UnreadValue {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Relaxed);
    }
}

/// What a call gets. None if it was a read whose value has no room.
pub type Answer = Option<(CallReply, Option<Arc<UnreadValue>>)>;

impl Unread {
    /// Unbounded until the first [`Self::fit`].
    pub(super) fn new() -> Self {
        Self {
            bytes: Arc::default(),
            most: AtomicUsize::new(usize::MAX),
        }
    }

    /// Allows half of the memory that buffers may borrow: encoding a value copies it.
    pub(super) fn fit(&self, memory: &Memory) {
        let most = (memory.spare() / 2).max(memory.thresholds().total / PART);
        self.most
            .store(usize::try_from(most).unwrap_or(usize::MAX), Relaxed);
    }

    /// Counts a reply. Replies of one step of a line share their value, and so they share `counted`.
    pub(super) fn answer(
        &self,
        reply: CallReply,
        counted: &mut Option<Arc<UnreadValue>>,
    ) -> Answer {
        let CallReply::Value {
            value: Some(value), ..
        } = &reply
        else {
            return Some((reply, None));
        };
        let bytes = value.as_bytes().len();
        if bytes >= FREE_BYTES && counted.is_none() {
            if self.bytes.load(Relaxed) > self.most.load(Relaxed) {
                return None;
            }
            self.bytes.fetch_add(bytes, Relaxed);
            let all = Arc::clone(&self.bytes);
            *counted = Some(Arc::new(UnreadValue { all, bytes }));
        }
        Some((reply, counted.clone()))
    }
}
