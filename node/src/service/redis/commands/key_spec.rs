//! Which arguments of a command are keys.
//!
//! Invariant: malformed arguments give fewer keys, never an error. Running the command reports them.

use bytes::Bytes;

use super::{counted_pairs, sort, streams};
use crate::service::redis::number;

/// Which arguments are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    Nothing,
    First,
    Second,
    FirstTwo,
    All,
    AllButFirst,
    AllButLast,
    /// Every other one.
    Pairs,
    /// The second argument says how many follow.
    Counted,
    /// The first argument says how many follow.
    CountedByFirst,
    /// The first argument says how many keys follow, each with its value.
    CountedPairs,
    /// A destination, then as [`Self::Counted`].
    FirstAndCounted,
    /// The first, and the one after `STORE`.
    Sort,
    /// The first half of those after `STREAMS`.
    Streams,
}

fn counted(args: &[Bytes], at: usize) -> Option<&[Bytes]> {
    let (count, rest) = args.get(at..)?.split_first()?;
    rest.get(..usize::try_from(number::integer(count)?).ok()?)
}

impl Keys {
    pub(super) fn select(self, args: &[Bytes]) -> impl Iterator<Item = &Bytes> {
        let (keys, more) = match self {
            Self::Nothing => (None, None),
            Self::First => (args.get(..1), None),
            Self::Second => (args.get(1..2), None),
            Self::FirstTwo => (args.get(..2), None),
            Self::All | Self::Pairs => (Some(args), None),
            Self::AllButFirst => (args.get(1..), None),
            Self::AllButLast => (args.split_last().map(|(_, keys)| keys), None),
            Self::Counted => (counted(args, 1), None),
            Self::CountedByFirst => (counted(args, 0), None),
            Self::CountedPairs => (counted_pairs(args).ok().map(|(pairs, _)| pairs), None),
            Self::FirstAndCounted => (args.get(..1), counted(args, 1)),
            Self::Streams => (streams::keys(args), None),
            Self::Sort => (
                args.get(..1),
                sort::destination(args).map(std::slice::from_ref),
            ),
        };
        let step = 1 + usize::from(matches!(self, Self::Pairs | Self::CountedPairs));
        let keys = keys.unwrap_or_default().iter().step_by(step);
        keys.chain(more.unwrap_or_default())
    }

    /// The first key, the last key and the step, as `COMMAND` gives them.
    pub(crate) fn positions(self, arity: i8) -> (i8, i8, i8) {
        match self {
            Self::Nothing
            | Self::Counted
            | Self::CountedByFirst
            | Self::CountedPairs
            | Self::Streams => (0, 0, 0),
            Self::First | Self::FirstAndCounted | Self::Sort => (1, 1, 1),
            Self::Second => (2, 2, 1),
            Self::FirstTwo => (1, 2, 1),
            Self::All => (1, (arity - 1).max(-1), 1),
            Self::AllButFirst => (2, -1, 1),
            Self::AllButLast => (1, -2, 1),
            Self::Pairs => (1, -1, 2),
        }
    }

    /// True if [`Self::positions`] does not cover them all.
    pub(crate) const fn are_movable(self) -> bool {
        matches!(
            self,
            Self::Counted
                | Self::CountedByFirst
                | Self::CountedPairs
                | Self::FirstAndCounted
                | Self::Sort
                | Self::Streams
        )
    }
}
