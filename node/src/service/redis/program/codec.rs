//! A program on its way to another node. It is never stored.
//!
//! Invariant: decoding allocates only for bytes that are there, and arguments share the input's buffer.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use lockstep_model::codec::{decode_versioned, encode_versioned};

use super::{Args, Call, Program, Step, Watched};
use crate::service::{
    broker::Broker,
    redis::{publish::Publisher, reply::Protocol},
};

const SINGLE: u8 = 0;
const TRANSACTION: u8 = 1;

impl Program {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes);
        out.put_u8(u8::from(self.protocol == Protocol::Resp3));
        let publisher = self.publisher.as_ref().map(Publisher::encode);
        put_strings(&publisher.unwrap_or_default(), &mut out);
        put_count(self.steps.len(), &mut out);
        for step in self.steps.iter() {
            match step {
                Step::Single(_) => out.put_u8(SINGLE),
                Step::Transaction { watched, calls } => {
                    out.put_u8(TRANSACTION);
                    put_count(watched.len(), &mut out);
                    for it in watched {
                        put_strings(&[&it.key[..], &encode_versioned(&it.version)], &mut out);
                        out.put_u8(u8::from(it.had_value));
                    }
                    put_count(calls.len(), &mut out);
                }
            }
            for call in step.calls() {
                put_strings(&call.request, &mut out);
            }
        }
        out
    }

    /// None if it is malformed, or has a command that this node lacks. Without a `broker` it cannot publish.
    pub(crate) fn decode(code: &[u8], broker: Option<&Arc<Broker>>) -> Option<Self> {
        // A copy, or a published message would keep all programs that came with it.
        let input = &mut Bytes::copy_from_slice(code);
        let protocol = match input.try_get_u8().ok()? {
            0 => Protocol::Resp2,
            _ => Protocol::Resp3,
        };
        let publisher = strings(input)?;
        let publisher = broker.and_then(|broker| Publisher::decode(broker, &publisher));
        let steps = list(input, step)?;
        (input.is_empty()).then(|| Self::new(steps.into(), protocol, publisher))
    }
}

fn put_count(count: usize, out: &mut Vec<u8>) {
    // A command is far smaller.
    out.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
}

/// Appends a list of byte strings.
pub(crate) fn put_strings(strings: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    put_count(strings.len(), out);
    for string in strings {
        put_count(string.as_ref().len(), out);
        out.put_slice(string.as_ref());
    }
}

/// A count of things that take at least a byte each.
fn count(input: &mut Bytes) -> Option<usize> {
    let count = input.try_get_u32_le().ok()? as usize;
    (count <= input.len()).then_some(count)
}

fn list<T>(input: &mut Bytes, item: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let count = count(input)?;
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        items.push(item(input)?);
    }
    Some(items)
}

/// Takes what [`put_strings`] has written.
pub(crate) fn strings(input: &mut Bytes) -> Option<Args> {
    list(input, |input| {
        count(input).map(|length| input.split_to(length))
    })
}

fn call(input: &mut Bytes) -> Option<Call> {
    Call::of(strings(input)?).ok()
}

fn watched(input: &mut Bytes) -> Option<Watched> {
    let [key, version] = strings(input)?.try_into().ok()?;
    Some(Watched {
        key,
        version: decode_versioned(&version).ok()?,
        had_value: input.try_get_u8().ok()? != 0,
    })
}

fn step(input: &mut Bytes) -> Option<Step> {
    Some(match input.try_get_u8().ok()? {
        SINGLE => Step::Single(call(input)?),
        _ => Step::Transaction {
            watched: list(input, watched)?,
            calls: list(input, call)?,
        },
    })
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::Version;

    use super::*;

    #[test]
    fn a_program_is_read_back_whole_or_not_at_all() {
        let call = |words: &[&'static str]| Call::of(words.iter().map(|&it| it.into()).collect());
        let watched = vec![Watched {
            key: "k".into(),
            version: Version {
                sequence: 7,
                ..Version::NONE
            },
            had_value: true,
        }];
        let calls = vec![call(&["incr", "k"]).unwrap(), call(&["ping"]).unwrap()];
        let single = Step::Single(call(&["set", "a", ""]).unwrap());
        let steps = [single, Step::Transaction { watched, calls }];
        let code = Program::new(steps.into(), Protocol::Resp3, None).encode();

        let read = Program::decode(&code, None).unwrap();
        assert_eq!(read.encode(), code);
        assert_eq!(read.keys().collect::<Vec<_>>(), ["a", "k", "k"]);
        assert_eq!(read.steps[1].watched()[0].version.sequence, 7);
        for length in 0..code.len() {
            assert!(Program::decode(&code[..length], None).is_none(), "{length}");
        }
    }
}
