//! The encodings of ids and units.
//!
//! Invariant: what is decoded went through the validating constructor of its type.

use smol_str::SmolStr;

use super::{
    ClusterId, FencingToken, LockName, LogIndex, Millis, NodeId, Owner, Party, Priority, Revision,
    Serial, SessionEpoch, SessionId, ShardId, ShardTime, Timestamp, TouchNumber, WaitEpoch,
};
use crate::codec::{Bounded, Decode, DecodeError, Encode, Reader, Sink, fields, put_text};

macro_rules! as_inner {
    ($($name:ident),*) => {$(fields!($name(inner));)*};
}
as_inner!(
    NodeId,
    ShardId,
    LogIndex,
    Millis,
    ShardTime,
    Timestamp,
    TouchNumber,
    FencingToken,
    SessionEpoch,
    Priority,
    Serial,
    WaitEpoch,
    Revision
);

impl Bounded for Millis {
    fn number(self) -> u64 {
        self.0
    }
}

impl Bounded for FencingToken {
    fn number(self) -> u64 {
        self.0
    }
}

fields!(Party { session, owner });

impl Encode for SessionId {
    fn encode_into(&self, out: &mut dyn Sink) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }
}

impl Decode for SessionId {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.array().map(|bytes| Self(u64::from_le_bytes(bytes)))
    }
}

impl Encode for ClusterId {
    fn encode_into(&self, out: &mut dyn Sink) {
        out.extend_from_slice(&self.0);
    }
}

impl Decode for ClusterId {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.array().map(Self)
    }
}

impl Encode for LockName {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, self.as_str());
    }
}

impl Decode for LockName {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let Self(text) = Self::new(input.text()?)?;
        Ok(Self(interned(input, text)))
    }
}

/// A short text lies inside its `SmolStr`, and has nothing to share.
fn interned(input: &Reader<'_>, text: SmolStr) -> SmolStr {
    match text.is_heap_allocated() {
        true => input.intern_text(text.into()).into(),
        false => text,
    }
}

impl Encode for Owner {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, self.as_str());
    }
}

impl Decode for Owner {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let Self(text) = Self::new(input.text()?)?;
        Ok(Self(interned(input, text)))
    }
}
