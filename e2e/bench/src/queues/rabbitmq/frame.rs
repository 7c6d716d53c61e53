//! Frames and methods of AMQP 0-9-1, as far as publishing and consuming need them
//! (<https://www.rabbitmq.com/resources/specs/amqp0-9-1.pdf>).
//!
//! Invariant: what is written here is what the specification says; nothing else knows a layout.

use anyhow::{Context, ensure};
use bytes::{Buf as _, Bytes, BytesMut};

/// A method: its class, and its number there.
pub(super) type Method = (u16, u16);

pub(super) const START: Method = (10, 10);
const START_OK: Method = (10, 11);
pub(super) const TUNE: Method = (10, 30);
const TUNE_OK: Method = (10, 31);
const OPEN: Method = (10, 40);
pub(super) const OPEN_OK: Method = (10, 41);
const CHANNEL_OPEN: Method = (20, 10);
pub(super) const CHANNEL_OPEN_OK: Method = (20, 11);
const DECLARE: Method = (50, 10);
pub(super) const DECLARE_OK: Method = (50, 11);
const QOS: Method = (60, 10);
pub(super) const QOS_OK: Method = (60, 11);
const CONSUME: Method = (60, 20);
pub(super) const CONSUME_OK: Method = (60, 21);
const PUBLISH: Method = (60, 40);
pub(super) const DELIVER: Method = (60, 60);
pub(super) const ACK: Method = (60, 80);
pub(super) const NACK: Method = (60, 120);
const SELECT: Method = (85, 10);
pub(super) const SELECT_OK: Method = (85, 11);
/// The server ends the connection, or the channel.
pub(super) const CLOSES: [Method; 2] = [(10, 50), (20, 40)];

/// What a client says first.
pub(super) const GREETING: &[u8] = b"AMQP\x00\x00\x09\x01";
/// Type, channel and length.
const HEAD: usize = 7;
/// Ends each frame.
const END: u8 = 0xCE;
/// Most bytes of a frame: what RabbitMQ offers.
const FRAME_MAX: u32 = 131_072;
/// Property flags: only the delivery mode is given.
const HAS_DELIVERY_MODE: u16 = 0x1000;
const PERSISTENT: u8 = 2;
/// The only channel that is used, beside that of the connection.
const CHANNEL: u16 = 1;

/// What is in a frame.
pub(super) enum Frame {
    Method(Method, Bytes),
    /// Of a message's body, which follows in so many bytes.
    Header(u64),
    Body(Bytes),
    Heartbeat,
}

/// Takes the first frame, if it is there as a whole.
pub(super) fn take(bytes: &mut BytesMut) -> anyhow::Result<Option<Frame>> {
    let Some(mut head) = bytes.get(..HEAD) else {
        return Ok(None);
    };
    let kind = head.get_u8();
    let _channel = head.get_u16();
    let length = head.get_u32() as usize;
    if bytes.len() <= HEAD + length {
        return Ok(None);
    }
    let mut content = bytes.split_to(HEAD + length).freeze();
    content.advance(HEAD);
    ensure!(
        bytes.get_u8() == END,
        "a frame does not end where it should"
    );
    let frame = match kind {
        1 => {
            ensure!(content.len() >= 4, "a method without a number");
            let method = (content.get_u16(), content.get_u16());
            Frame::Method(method, content)
        }
        2 => {
            ensure!(content.len() >= 12, "a header without a length");
            content.advance(4);
            Frame::Header(content.get_u64())
        }
        3 => Frame::Body(content),
        _ => Frame::Heartbeat,
    };
    Ok(Some(frame))
}

/// Writes one frame.
fn frame(out: &mut Vec<u8>, kind: u8, channel: u16, content: &[u8]) {
    out.push(kind);
    out.extend_from_slice(&channel.to_be_bytes());
    // Bounded by the size of a frame.
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(content);
    out.push(END);
}

fn method(out: &mut Vec<u8>, channel: u16, (class, number): Method, parts: &[&[u8]]) {
    let mut content = [class.to_be_bytes(), number.to_be_bytes()].concat();
    parts
        .iter()
        .for_each(|part| content.extend_from_slice(part));
    frame(out, 1, channel, &content);
}

/// A string of up to 255 bytes.
fn short(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).unwrap_or(u8::MAX);
    let text = text.as_bytes().iter().take(length.into());
    std::iter::once(length).chain(text.copied()).collect()
}

/// A string or table.
fn long(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), bytes].concat()
}

/// Names the user that RabbitMQ has by default.
pub(super) fn start_ok(out: &mut Vec<u8>) {
    let answer = long(b"\0guest\0guest");
    let parts: [&[u8]; 4] = [&long(b""), &short("PLAIN"), &answer, &short("en_US")];
    method(out, 0, START_OK, &parts);
}

/// Agrees to frames of the usual size, and to no heartbeats; opens the connection, and a channel in it.
pub(super) fn open(out: &mut Vec<u8>) {
    let channels = 2_u16.to_be_bytes();
    let frames = FRAME_MAX.to_be_bytes();
    method(out, 0, TUNE_OK, &[&channels, &frames, &[0, 0]]);
    method(out, 0, OPEN, &[&short("/"), &[0, 0]]);
}

pub(super) fn open_channel(out: &mut Vec<u8>) {
    method(out, CHANNEL, CHANNEL_OPEN, &[&[0]]);
}

/// Declares a durable quorum queue.
pub(super) fn declare(out: &mut Vec<u8>, queue: &str) {
    const DURABLE: u8 = 2;
    let arguments = [&short("x-queue-type")[..], b"S", &long(b"quorum")].concat();
    let parts: [&[u8]; 4] = [&[0, 0], &short(queue), &[DURABLE], &long(&arguments)];
    method(out, CHANNEL, DECLARE, &parts);
}

/// Asks for confirms.
pub(super) fn select(out: &mut Vec<u8>) {
    method(out, CHANNEL, SELECT, &[&[0]]);
}

/// Takes at most so many messages at a time.
pub(super) fn qos(out: &mut Vec<u8>, count: u32) {
    let count = u16::try_from(count).unwrap_or(u16::MAX).to_be_bytes();
    method(out, CHANNEL, QOS, &[&[0; 4], &count, &[0]]);
}

pub(super) fn consume(out: &mut Vec<u8>, queue: &str) {
    let parts: [&[u8]; 5] = [&[0, 0], &short(queue), &short(""), &[0], &long(b"")];
    method(out, CHANNEL, CONSUME, &parts);
}

/// Publishes a persistent message to a queue by its name.
pub(super) fn publish(out: &mut Vec<u8>, queue: &str, body: &[u8]) {
    let parts: [&[u8]; 4] = [&[0, 0], &short(""), &short(queue), &[0]];
    method(out, CHANNEL, PUBLISH, &parts);
    let length = (body.len() as u64).to_be_bytes();
    let flags = HAS_DELIVERY_MODE.to_be_bytes();
    let header = [&[0, 60, 0, 0][..], &length, &flags, &[PERSISTENT]].concat();
    frame(out, 2, CHANNEL, &header);
    for part in body.chunks(FRAME_MAX as usize - HEAD - 1) {
        frame(out, 3, CHANNEL, part);
    }
}

pub(super) fn acknowledge(out: &mut Vec<u8>, tag: u64) {
    method(out, CHANNEL, ACK, &[&tag.to_be_bytes(), &[0]]);
}

/// The number in an acknowledgement, and whether it is for all up to it.
pub(super) fn confirmed(mut content: Bytes) -> anyhow::Result<(u64, bool)> {
    ensure!(content.len() >= 9, "a confirm without a number");
    Ok((content.get_u64(), content.get_u8() & 1 == 1))
}

/// The number of a delivery.
pub(super) fn delivered(mut content: Bytes) -> anyhow::Result<u64> {
    let consumer = usize::from(*content.first().context("a delivery without a consumer")?);
    ensure!(content.len() >= consumer + 9, "a delivery without a number");
    content.advance(consumer + 1);
    Ok(content.get_u64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let mut out = Vec::new();
        publish(&mut out, "queue", b"body");
        acknowledge(&mut out, 7);
        let mut bytes = BytesMut::from(out.as_slice());
        let mut frames = Vec::new();
        while let Some(frame) = take(&mut bytes).unwrap() {
            frames.push(frame);
        }
        assert!(bytes.is_empty());
        let [
            Frame::Method(PUBLISH, _),
            Frame::Header(4),
            Frame::Body(body),
            Frame::Method(ACK, ack),
        ] = frames.as_slice()
        else {
            panic!("{} frames", frames.len());
        };
        assert_eq!(body, "body");
        assert_eq!(confirmed(ack.clone()).unwrap(), (7, false));
    }

    #[test]
    fn half_a_frame_waits_for_the_rest() {
        let mut out = Vec::new();
        acknowledge(&mut out, 7);
        for length in 0..out.len() {
            let mut bytes = BytesMut::from(&out[..length]);
            assert!(take(&mut bytes).unwrap().is_none(), "{length}");
            assert_eq!(bytes.len(), length);
        }
    }
}
