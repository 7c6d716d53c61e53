//! What agents and homes say to each other.
//!
//! Invariant: each message stands under an agent's lease from one home ([`Renewal`] names both), and who
//! gets one of another lease or term ignores it. Within a lease, messages may come in any order and more
//! than once; one that is lost ends the lease.

use super::{
    content::{Content, Write},
    id::{CacheKey, GrantNumber, RequestNumber, Version},
    lease::Renewal,
};
use crate::codec::{Decode, DecodeError, Encode, Reader, tagged};

/// What the holder of a line may do with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// Read, as others may.
    Shared,
    /// Read and write: nobody else has it.
    Exclusive,
}

/// From an agent to a home.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ToHome {
    /// It wants a lease, or more of it. With a new lease it claims the keys whose writes it has acknowledged and not
    /// committed: it is about to ask for them, and nobody else may get them first.
    Renew(Renewal, Vec<CacheKey>),
    /// About a line.
    Line(CacheKey, LineToHome),
}

/// From an agent to a home, about one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LineToHome {
    /// It wants the line. Whoever asks has nothing of it.
    Ask {
        /// The agent's number of the request.
        request: RequestNumber,
        /// For what.
        mode: Mode,
        /// The version of the copy that it still has: it need not be sent again.
        known: Option<Version>,
    },
    /// It has what was granted: the home may go on to the next who asks.
    Confirm {
        /// The grant.
        grant: GrantNumber,
    },
    /// It has no use of a grant any more, or was asked to give it up.
    Yield {
        /// The grant.
        grant: GrantNumber,
        /// True if it goes on reading.
        keeps_reading: bool,
    },
    /// It has written. There is one such write of a line at a time.
    Write {
        /// Under which grant.
        grant: GrantNumber,
        /// The write.
        write: Write,
    },
}

/// From a home to an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ToAgent {
    /// The lease lasts as long again, from when this was sent.
    Renewed(Renewal),
    /// About a line.
    Line(CacheKey, LineToAgent),
}

/// From a home to an agent, about one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LineToAgent {
    /// The line is its own. To be confirmed.
    Grant {
        /// What it asked for.
        request: RequestNumber,
        /// The home's number.
        grant: GrantNumber,
        /// What it may do: more than it asked for, where nobody else has the line.
        mode: Mode,
        /// What the key holds; none if that is what the agent knows.
        content: Option<Content>,
    },
    /// Somebody else wants the line.
    Recall {
        /// Which grant of it.
        grant: GrantNumber,
        /// True if only writing is to end.
        may_read: bool,
    },
    /// A write is committed.
    Written {
        /// Under which grant.
        grant: GrantNumber,
        /// The version.
        version: Version,
    },
    /// In place of a grant: the Redis behind the key holds what the cache cannot. To be yielded.
    Refuse {
        /// What it asked for.
        request: RequestNumber,
        /// The number of the grant that it would have been.
        grant: GrantNumber,
    },
}

tagged!(Mode, "mode of a grant", {
    1 => Shared,
    2 => Exclusive,
});

tagged!(LineToHome, "message to a home", {
    1 => Ask { request, mode, known },
    2 => Confirm { grant },
    3 => Yield { grant, keeps_reading },
    4 => Write { grant, write },
});

tagged!(LineToAgent, "message to an agent", {
    1 => Grant { request, grant, mode, content },
    2 => Recall { grant, may_read },
    3 => Written { grant, version },
    70 => Refuse { request, grant },
});
