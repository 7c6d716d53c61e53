//! Room in the node's pool for messages that come on a stream.
//!
//! Invariant: a stream never waits for it, because that would hold up its connection's keep-alives.

use tonic::Code;

use crate::{
    error::{fault::Fault, reason::Reason},
    process::memory::{BufferCharge, Buffers},
};

/// A request that is under way exists here, and on its shard's leader.
const REQUEST_COPIES: usize = 2;

/// Charges a request until it is answered. One that `is_alone` on its stream always gets room, so every client goes on.
pub(in super::super) fn reserve(
    buffers: &Buffers,
    bytes: usize,
    is_alone: bool,
) -> Result<Option<BufferCharge>, Fault> {
    let bytes = REQUEST_COPIES * bytes;
    if is_alone {
        return Ok(buffers.in_transit(bytes));
    }
    buffers.try_reserve(bytes).map(Some).map_err(|full| {
        let words = full.to_string();
        Fault::new(Code::ResourceExhausted, Reason::Overloaded, words).retriable()
    })
}
