//! Why a session ended.

use crate::codec::{Decode, DecodeError, Encode, Reader, tagged};

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EndReason {
    /// Its client closed it.
    Closed,
    /// No keep-alive came within its TTL.
    Expired,
}

tagged!(EndReason, "end reason", {
    1 => Closed,
    2 => Expired,
});
