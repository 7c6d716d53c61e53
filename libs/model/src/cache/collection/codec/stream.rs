//! The encoding of a stream's edits.
//!
//! Invariant: their tags are among those of the other edits, and keep their meaning for ever.

use super::{Blob, Parser};
use crate::{
    cache::collection::stream::{Counters, StreamEdit},
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, put},
};

fields!(Counters {
    last_id,
    max_deleted_id,
    entries_added
});

impl Encode for StreamEdit<'_> {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Add { id, fields } => put(out, 24, &[id, &Blob(fields)]),
            Self::Delete { id } => put(out, 25, &[id]),
            Self::Trim { kept: 0, count } => put(out, 26, &[count]),
            Self::Trim { kept, count } => put(out, 36, &[kept, count]),
            Self::SetCounters(counters) => put(out, 27, &[counters]),
            Self::SetGroup {
                group,
                last_id,
                entries_read,
            } => put(out, 28, &[&Blob(group), last_id, entries_read]),
            Self::RemoveGroup { group } => put(out, 29, &[&Blob(group)]),
            Self::SetConsumer {
                group,
                consumer,
                seen,
                active,
            } => match *active == Some(*seen) {
                true => put(out, 30, &[&Blob(group), &Blob(consumer), seen]),
                false => put(out, 35, &[&Blob(group), &Blob(consumer), seen, active]),
            },
            Self::RemoveConsumer { group, consumer } => {
                put(out, 31, &[&Blob(group), &Blob(consumer)]);
            }
            Self::Deliver {
                group,
                consumer,
                after,
                count,
                time,
            } => {
                let (group, consumer) = (&Blob(group), &Blob(consumer));
                put(out, 32, &[group, consumer, after, count, time]);
            }
            Self::Claim {
                group,
                consumer,
                id,
                time,
                deliveries,
            } => {
                let (group, consumer) = (&Blob(group), &Blob(consumer));
                put(out, 33, &[group, consumer, id, time, deliveries]);
            }
            Self::Acknowledge { group, id } => put(out, 34, &[&Blob(group), id]),
        }
    }
}

impl<'a> Parser<'a> {
    /// What follows a tag that no other edit has.
    pub(super) fn stream_edit(&mut self, tag: u8) -> Result<StreamEdit<'a>, DecodeError> {
        Ok(match tag {
            24 => StreamEdit::Add {
                id: self.number()?,
                fields: self.blob()?,
            },
            25 => StreamEdit::Delete { id: self.number()? },
            26 | 36 => StreamEdit::Trim {
                kept: if tag == 26 { 0 } else { self.number()? },
                count: self.number()?,
            },
            27 => StreamEdit::SetCounters(self.number()?),
            28 => StreamEdit::SetGroup {
                group: self.blob()?,
                last_id: self.number()?,
                entries_read: self.number()?,
            },
            29 => StreamEdit::RemoveGroup {
                group: self.blob()?,
            },
            30 | 35 => {
                let (group, consumer, seen) = (self.blob()?, self.blob()?, self.number()?);
                StreamEdit::SetConsumer {
                    group,
                    consumer,
                    seen,
                    active: if tag == 30 {
                        Some(seen)
                    } else {
                        self.number()?
                    },
                }
            }
            31 => StreamEdit::RemoveConsumer {
                group: self.blob()?,
                consumer: self.blob()?,
            },
            32 => StreamEdit::Deliver {
                group: self.blob()?,
                consumer: self.blob()?,
                after: self.number()?,
                count: self.number()?,
                time: self.number()?,
            },
            33 => StreamEdit::Claim {
                group: self.blob()?,
                consumer: self.blob()?,
                id: self.number()?,
                time: self.number()?,
                deliveries: self.number()?,
            },
            34 => StreamEdit::Acknowledge {
                group: self.blob()?,
                id: self.number()?,
            },
            _ => return Err(DecodeError::UnknownTag { what: "edit", tag }),
        })
    }
}
