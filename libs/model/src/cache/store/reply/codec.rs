//! The encoding of replies.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{CacheRefusal, CacheReply};
use crate::codec::{Decode, DecodeError, Encode, Reader, tagged};

tagged!(CacheReply, "cache reply", {
    1 => Done,
    2 => Forgotten { count, more },
});

tagged!(CacheRefusal, "cache refusal", {
    1 => NoNamespace { namespace },
    2 => NamespaceGone { namespace },
    3 => Outdated { version },
});
