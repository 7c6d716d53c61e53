//! How a lock is wanted or held.
//!
//! Invariant: a lock is used in one way at a time: as a lock, as an election, as a semaphore of so many
//! permits, or as a barrier of so many parties. It is free for another use once nobody holds it or waits for it.

use std::fmt;

use crate::codec::{Decode, DecodeError, Encode, Reader, check_bounds, tagged, within};

/// Most permits of a semaphore, and most parties of a barrier: as many as may wait for one lock.
pub const MAX_PERMITS: u32 = 65_536;

/// Whom a hold excludes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// Exclusive holds.
    Shared,
    /// All other holds.
    Exclusive,
    /// Those for which too few permits are left.
    Permits {
        /// How many are taken, 1..=`of`.
        count: u32,
        /// How many there are, 1..=[`MAX_PERMITS`]: the same for all who use the semaphore.
        of: u32,
    },
    /// Nobody: it is granted to all at once when so many wait, and never held.
    Meet {
        /// How many, 1..=[`MAX_PERMITS`]: the same for all who meet.
        parties: u32,
    },
    /// All other holds: who has it leads an election.
    Lead,
}

/// What a lock is used as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Usage {
    /// Shared and exclusive holds.
    Lock,
    /// A semaphore of so many permits.
    Semaphore {
        /// The number of permits.
        of: u32,
    },
    /// A barrier of so many parties.
    Barrier {
        /// The number of parties.
        parties: u32,
    },
    /// An election: apart from locks, so that nobody comes to lead by a lock of the same name.
    Election,
}

impl Mode {
    /// What a lock must be used as to be taken so.
    #[must_use]
    pub const fn usage(self) -> Usage {
        match self {
            Self::Shared | Self::Exclusive => Usage::Lock,
            Self::Permits { of, .. } => Usage::Semaphore { of },
            Self::Meet { parties } => Usage::Barrier { parties },
            Self::Lead => Usage::Election,
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock => f.write_str("a lock"),
            Self::Semaphore { of } => write!(f, "a semaphore of {of} permits"),
            Self::Barrier { parties } => write!(f, "a barrier of {parties} parties"),
            Self::Election => f.write_str("an election"),
        }
    }
}

tagged!(Mode, "mode", {
    1 => Shared,
    2 => Exclusive,
    3 => Permits { count, of: permits_for(count) },
    4 => Meet { parties: within("number of parties", 1..=MAX_PERMITS) },
    5 => Lead,
});

tagged!(Usage, "usage", {
    1 => Lock,
    2 => Semaphore { of: within("number of permits", 1..=MAX_PERMITS) },
    3 => Barrier { parties: within("number of parties", 1..=MAX_PERMITS) },
    4 => Election,
});

/// Reads the number of a semaphore's permits, of which `count` are taken.
fn permits_for(count: u32) -> impl FnOnce(&mut Reader<'_>) -> Result<u32, DecodeError> {
    move |input| {
        let of = within("number of permits", 1..=MAX_PERMITS)(input)?;
        check_bounds("permits taken", count.into(), 1, of.into())?;
        Ok(of)
    }
}
