//! A message's body, as it is stored: an envelope with its headers and its key, and the data.
//!
//! ```text
//! length of the envelope u32, little-endian | envelope | data
//! ```
//!
//! Invariant: the data is handed on as it came; only the envelope is ever decoded.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use lockstep_model::{
    Timestamp,
    body::Body,
    queue::id::{OrderingKey, QueueName},
};
use lockstep_proto::{
    queue::v1 as pb,
    raft::v2::{MessageEnvelope, MovedFrom},
};
use prost::Message as _;

use super::sqs;

/// Bytes of the envelope's length.
const LENGTH: usize = 4;

/// A stored body that this version cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the body of a stored message has no envelope that this version can read")]
pub struct Unreadable;

/// Takes a message's data, headers, content type, checksum, id and key: its body, and what the machine knows of it.
#[must_use]
pub fn pack(message: &mut pb::Message) -> (Body, Bytes) {
    let envelope = MessageEnvelope {
        headers: std::mem::take(&mut message.headers),
        content_type: std::mem::take(&mut message.content_type),
        checksum: message.checksum,
        id: message.id.clone(),
        key: message.key.clone(),
        ..MessageEnvelope::default()
    };
    join(&envelope, &std::mem::take(&mut message.data))
}

fn join(envelope: &MessageEnvelope, data: &[u8]) -> (Body, Bytes) {
    let length = envelope.encoded_len();
    let mut out = BytesMut::with_capacity(LENGTH + length + data.len());
    // A message is far below what 32 bits count.
    out.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
    // It fails only in a buffer that cannot grow.
    let _grows = envelope.encode(&mut out);
    out.put_slice(data);
    let bytes = out.freeze();
    let body = Body {
        length: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
        checksum: crc32fast::hash(&bytes),
    };
    (body, bytes)
}

/// The message in a stored body, without what the machine knows of it. Its data shares the body's memory.
///
/// # Errors
/// If it is not what [`pack`] makes.
pub fn unpack(bytes: Bytes) -> Result<pb::Message, Unreadable> {
    let (envelope, data) = split(bytes)?;
    Ok(pb::Message {
        data,
        headers: envelope.headers,
        content_type: envelope.content_type,
        checksum: envelope.checksum,
        id: envelope.id,
        key: envelope.key,
        ..pb::Message::default()
    })
}

/// The hash of the key in a stored body; none if it has no key, or is not what [`pack`] makes.
#[must_use]
pub fn key(body: Bytes) -> Option<OrderingKey> {
    Some(OrderingKey::new(&split(body).ok()?.0.key).ok()?.hashed())
}

/// Gives an unpacked message the key that its shard knows. Earlier releases kept the text there, and not in the body.
pub fn restore_key(message: &mut pb::Message, key: Option<&OrderingKey>) {
    if let Some(key) = key.filter(|key| !key.is_hashed()) {
        key.as_str().clone_into(&mut message.key);
    }
}

fn split(mut bytes: Bytes) -> Result<(MessageEnvelope, Bytes), Unreadable> {
    if bytes.len() < LENGTH {
        return Err(Unreadable);
    }
    let length = bytes.get_u32_le() as usize;
    if bytes.len() < length {
        return Err(Unreadable);
    }
    let envelope = MessageEnvelope::decode(bytes.split_to(length)).map_err(|_| Unreadable)?;
    Ok((envelope, bytes))
}

/// The body of a message that moves to another queue. A dead letter takes the name of its queue, its last error text
/// and the time of its first receive along, so that they outlive that queue; they are empty for one that goes back.
/// `resent` replaces the `SentTimestamp` of a message from an SQS client.
///
/// # Errors
/// As [`unpack`].
pub fn repack(
    bytes: Bytes,
    source: &str,
    error: &str,
    first_received: Option<Timestamp>,
    resent: Option<Timestamp>,
) -> Result<(Body, Bytes), Unreadable> {
    let (mut envelope, data) = split(bytes)?;
    let earliest = envelope
        .first_received_ms
        .or(first_received.map(|time| time.0));
    envelope.first_received_ms = earliest.filter(|_| !source.is_empty());
    if let Some((sent, now)) = envelope.headers.get_mut(sqs::SENT).zip(resent) {
        *sent = now.0.to_string();
    }
    source.clone_into(&mut envelope.source);
    error.clone_into(&mut envelope.error);
    Ok(join(&envelope, &data))
}

/// The name of the queue that gave a dead letter up; none if its stored envelope lacks it.
#[must_use]
pub fn source(body: Bytes) -> Option<QueueName> {
    QueueName::new(&split(body).ok()?.0.source).ok()
}

/// When a client of Amazon SQS first received a dead letter in the queue that gave it up.
#[must_use]
pub fn first_received(body: Bytes) -> Option<Timestamp> {
    split(body).ok()?.0.first_received_ms.map(Timestamp)
}

/// Where a dead letter came from, as clients are told it. The queue's id stands in if the body does not name it.
#[must_use]
pub fn origin(from: MovedFrom, body: Bytes) -> pb::Origin {
    let (envelope, _) = split(body).unwrap_or_default();
    let name = Some(envelope.source).filter(|name| !name.is_empty());
    pb::Origin {
        queue: name.unwrap_or_else(|| from.queue_id.to_string()),
        partition: from.partition,
        sequence: from.sequence,
        reason: from.reason,
        attempts: from.attempts,
        error: envelope.error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_packed_is_unpacked() {
        let message = pb::Message {
            data: Bytes::from_static(b"data"),
            headers: [("a".to_owned(), "b".to_owned())].into(),
            content_type: "text/plain".to_owned(),
            checksum: Some(7),
            id: "id".to_owned(),
            key: "key".to_owned(),
            ..pb::Message::default()
        };
        let (body, bytes) = pack(&mut message.clone());
        assert_eq!(body.length as usize, bytes.len());
        assert_eq!(unpack(bytes.clone()), Ok(message));
        for end in 0..bytes.len() - b"data".len() {
            assert_eq!(unpack(bytes.slice(..end)), Err(Unreadable));
        }
    }
}
