//! Finds texts in an encoded message without decoding it.
//!
//! Invariant: it sees every field that decoding would, because it reads with the same functions; a message that it does
//! not understand is refused.

use prost::{
    bytes::Buf as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};

/// Gives every text at a place, which is the numbers of the fields that lead there, to `found`. None if the message is
/// not understood.
pub(super) fn scan(mut message: &[u8], place: &[u32], found: &mut impl FnMut(&[u8])) -> Option<()> {
    let Some((wanted, deeper)) = place.split_first() else {
        found(message);
        return Some(());
    };
    while message.has_remaining() {
        let (tag, kind) = decode_key(&mut message).ok()?;
        if tag != *wanted || kind != WireType::LengthDelimited {
            skip_field(kind, tag, &mut message, DecodeContext::default()).ok()?;
            continue;
        }
        let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
        let (inner, rest) = message.split_at_checked(length)?;
        scan(inner, deeper, found)?;
        message = rest;
    }
    Some(())
}
