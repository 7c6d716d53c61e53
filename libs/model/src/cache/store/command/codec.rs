//! The encoding of commands.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{CacheCommand, Load, MAX_FORGOTTEN, MAX_TTL, RowWrite, ValueWrite};
use crate::{
    cache::{operation::Ttl, store::transact::MAX_KEYS},
    codec::{
        Decode, DecodeError, Encode, Reader, Sink, check_bounds, count_within, fields, put, tagged,
    },
    types::id::{Millis, ShardTime},
};

tagged!(CacheCommand, "cache command", {
    1 => Set { namespace, revision, definition },
    2 => Remove { namespace },
    3 => Write { key, write },
    4 => Expire { key, version, then },
    5 => Admit { agent },
    6 => Dismiss { agent },
    7 => Forget,
    8 => Load { key, load },
    9 => Saved { namespace, to },
    10 => Release { key, version },
    18 => Lapse { key, version, then },
    90 => Transact(transaction),
    91 => Commit(commit: boxed),
    100 => ForgetDeletions,
    101 => ArchiveAnswers { keys: count_within("number of keys", 0..=MAX_FORGOTTEN) },
    102 => ExpireTraced { key, version, then },
    103 => ForgetTraced,
    104 => BeginFlush { namespace, slot, sequence },
    105 => EndFlush { namespace },
    106 => CommitAnswers { commit: boxed, answers: count_within("number of keys", 0..=MAX_KEYS) },
});

fn boxed<T: Decode>(input: &mut Reader<'_>) -> Result<Box<T>, DecodeError> {
    T::decode_from(input).map(Box::new)
}

fields!(Load {
    version,
    body,
    left,
    at
});

fields!(RowWrite {
    base,
    version,
    value,
    ttl,
    answers
});

tagged!(ValueWrite, "change of a value", {
    1 => Keep,
    2 => Put(body),
    3 => Remove,
});

impl Encode for Ttl {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            // The second is resolved before a write is made.
            Self::Unchanged | Self::IfNew(_) => out.push(1),
            Self::Never => out.push(2),
            Self::After(span) => put(out, 3, &[span]),
            Self::Usual => out.push(4),
            Self::Until(end) => put(out, 5, &[end]),
        }
    }
}

impl Decode for Ttl {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.byte()? {
            1 => Ok(Self::Unchanged),
            2 => Ok(Self::Never),
            3 => {
                let span = Millis::decode_from(input)?;
                check_bounds("TTL in ms", span.0, 1, MAX_TTL.0)?;
                Ok(Self::After(span))
            }
            4 => Ok(Self::Usual),
            5 => ShardTime::decode_from(input).map(Self::Until),
            tag => {
                let what = "TTL";
                Err(DecodeError::UnknownTag { what, tag })
            }
        }
    }
}
