//! The refusal for a full pool of buffers.
//!
//! Invariant: it can be told from other overloads after it has travelled between nodes.

use super::{fault::Fault, reason::Reason};
use crate::process::memory::BuffersFull;

/// The key in its metadata.
const RESOURCE: &str = "resource";
const BUFFERS: &str = "buffers";

impl From<BuffersFull> for Fault {
    fn from(full: BuffersFull) -> Self {
        Self::unavailable(Reason::Overloaded, full.to_string()).with(RESOURCE, BUFFERS)
    }
}

impl Fault {
    /// True if a node had no room for a request or its reply.
    #[must_use]
    pub fn is_buffers_full(&self) -> bool {
        self.metadata.get(RESOURCE).is_some_and(|it| it == BUFFERS)
    }
}
