//! The encodings of what a shard knows of a session.
//!
//! Invariants: a tag never changes its meaning, and fields come in the order of their declaration.

use super::{Home, Member, Presence, Role};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, bounded_list, fields, tagged},
    session::kernel::{Stored, requests::MAX_NOTED},
    types::id::{FencingToken, Serial},
};

impl<R: Encode> Encode for Member<R> {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.role.encode_into(out);
        self.requests.encode_into(out);
    }
}

impl<R: Stored> Decode for Member<R> {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (role, requests) = Decode::decode_from(input)?;
        Ok(Self { role, requests })
    }
}

impl<R: Encode> Encode for Presence<R> {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Open(member) if member.requests.noted().is_empty() => {
                out.push(1);
                member.encode_into(out);
            }
            Self::Open(member) => {
                out.push(4);
                member.encode_into(out);
                let noted = member.requests.noted().iter().cloned();
                noted.collect::<Vec<_>>().encode_into(out);
            }
            Self::Ending {
                home,
                reason,
                ended,
                touch,
            } => {
                out.push(2);
                home.encode_into(out);
                reason.encode_into(out);
                ended.encode_into(out);
                touch.encode_into(out);
            }
            Self::Ended {
                reason,
                until,
                touch,
            } => {
                out.push(3);
                reason.encode_into(out);
                until.encode_into(out);
                touch.encode_into(out);
            }
        }
    }
}

impl<R: Stored> Decode for Presence<R> {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            1 => Self::Open(Decode::decode_from(input)?),
            2 => Self::Ending {
                home: Decode::decode_from(input)?,
                reason: Decode::decode_from(input)?,
                ended: Decode::decode_from(input)?,
                touch: Decode::decode_from(input)?,
            },
            3 => Self::Ended {
                reason: Decode::decode_from(input)?,
                until: Decode::decode_from(input)?,
                touch: Decode::decode_from(input)?,
            },
            4 => {
                let mut member = Member::<R>::decode_from(input)?;
                let noted: Vec<(Serial, Vec<FencingToken>)> =
                    bounded_list(input, "number of noted grants", 1, MAX_NOTED)?;
                for (serial, tokens) in noted {
                    member.requests.note(serial, tokens);
                }
                Self::Open(member)
            }
            tag => {
                let what = "session state";
                return Err(DecodeError::UnknownTag { what, tag });
            }
        })
    }
}

tagged!(Role, "session role", {
    1 => Home(home),
    2 => Attached { priority, opened },
});

fields!(Home {
    ttl,
    epoch,
    priority,
    labels,
    opened,
    checkpoint,
    revoked,
    touched
});
