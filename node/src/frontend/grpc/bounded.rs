//! The messages of a call, bounded by what decoding them costs.
//!
//! Two bytes on the wire can be a struct of hundreds in memory, so a message's length bounds too little.
//!
//! Invariant: the last byte of a message with more than [`MAX_ITEMS`] items is never handed on.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use http_body::Frame;
use parking_lot::Mutex;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::MessageDescriptor;
use tokio::time::{Sleep, sleep};
use tonic::{Status, body::Body};

use crate::{
    auth::{Caller, Charge, Declaration},
    error::fault::Fault,
    frontend::buffered::REQUEST_COPIES,
    process::memory::{BufferCharge, BuffersFull, Priority},
};

/// Before each message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;
/// Items of all lists and maps in one message: twice what a full publish with all its headers has.
const MAX_ITEMS: usize = 131_072;
/// An item takes two bytes at least, so a message of this length cannot have too many.
const HARMLESS_BYTES: usize = 2 * MAX_ITEMS;

/// Shorter messages are not charged to the node's pool, so those of sessions and locks are never refused for it.
const UNCHARGED_BYTES: usize = 32 << 10;
/// The same for messages that keep or release something. Clients send those of many sessions in batches of about 64 KiB.
const UNCHARGED_UNPACED_BYTES: usize = 96 << 10;
/// How long a client may pause within a charged message while others lack room.
const MAX_STALL: Duration = Duration::from_secs(5);

/// A call's charge in the node's pool. The call shares it with its body, which is dropped as soon as it is decoded.
pub(super) type CallCharge = Arc<Mutex<BufferCharge>>;

/// A call's body.
pub(super) struct Bounded {
    inner: Body,
    kind: MessageDescriptor,
    declaration: &'static Declaration,
    /// Pays for messages while they arrive; none if the node does not ask who calls.
    payer: Option<Caller>,
    /// Of the message that is arriving.
    charge: Option<Charge>,
    /// The same in the node's pool. A message cannot wait for room, because it would hold up its whole connection.
    room: CallCharge,
    /// Runs while the rest of a charged message is awaited.
    stall: Option<Pin<Box<Sleep>>>,
    has_begun: bool,
    state: State,
}

/// Where in a message the next byte is.
enum State {
    Head {
        bytes: [u8; HEAD_BYTES],
        seen: usize,
    },
    /// It needs no look: it is short, or so long that its service refuses it by its head.
    Passing {
        left: usize,
    },
    Copying {
        message: Vec<u8>,
        length: usize,
    },
}

impl State {
    const START: Self = Self::Head {
        bytes: [0; HEAD_BYTES],
        seen: 0,
    };
}

impl Bounded {
    pub(super) const fn new(
        inner: Body,
        kind: MessageDescriptor,
        declaration: &'static Declaration,
        payer: Option<Caller>,
        room: CallCharge,
    ) -> Self {
        Self {
            inner,
            kind,
            declaration,
            payer,
            charge: None,
            room,
            stall: None,
            has_begun: false,
            state: State::START,
        }
    }

    fn take(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while !data.is_empty() {
            match &mut self.state {
                State::Head { bytes, seen } => {
                    for (to, from) in bytes.iter_mut().skip(*seen).zip(data) {
                        *to = *from;
                        *seen += 1;
                        data.advance(1);
                    }
                    if *seen == HEAD_BYTES {
                        let [flag, length @ ..] = *bytes;
                        self.state = self.begin(flag, u32::from_be_bytes(length) as usize)?;
                    }
                }
                State::Passing { left } => {
                    let passed = data.len().min(*left);
                    data.advance(passed);
                    *left -= passed;
                    if *left == 0 {
                        self.end();
                    }
                }
                State::Copying { message, length } => {
                    let (own, rest) = data.split_at(data.len().min(*length - message.len()));
                    message.extend_from_slice(own);
                    data = rest;
                    if message.len() == *length {
                        check(&self.kind, message)?;
                        self.end();
                    }
                }
            }
        }
        Ok(())
    }

    /// Ready once the client has stalled within a charged message, and others lack room.
    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.room.lock().bytes() > 0 {
            let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(MAX_STALL)));
            ready!(stall.as_mut().poll(cx));
            self.stall = None;
            if self.room.lock().buffers().lacks_room() {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }

    fn end(&mut self) {
        (self.state, self.charge) = (State::START, None);
        // The only request of a call takes memory until it is answered. Services charge those of streams.
        if self.declaration.shape.streams_requests || self.declaration.is_waiting {
            self.room.lock().set(0);
        }
    }

    fn begin(&mut self, flag: u8, length: usize) -> Result<State, Fault> {
        let is_second = std::mem::replace(&mut self.has_begun, true);
        if length > self.declaration.max_request_bytes {
            return Ok(State::Passing { left: length });
        }
        match &self.payer {
            Some(payer) if !self.declaration.shape.streams_requests => {
                if flag != 0 {
                    let words = "must be identity: send messages as they are";
                    return Err(Fault::invalid("grpc-encoding", words));
                }
                if is_second {
                    let words = "must be one: this method takes no stream";
                    return Err(Fault::invalid("message", words));
                }
                self.charge = payer.hold_request(self.declaration, length)?;
            }
            Some(payer) if length > HARMLESS_BYTES => self.charge = payer.hold_arriving(length)?,
            Some(_) | None => {}
        }
        let is_paced = self.declaration.is_paced;
        if length > UNCHARGED_UNPACED_BYTES || (is_paced && length > UNCHARGED_BYTES) {
            let (mut room, bytes) = (self.room.lock(), REQUEST_COPIES * length);
            match self.declaration.shape.streams_requests || !is_paced {
                true => room.cover(bytes)?,
                false => room.grow(Priority::Transit, bytes)?,
            }
        }
        if length <= HARMLESS_BYTES {
            return Ok(State::Passing { left: length });
        }
        let message = Vec::new();
        Ok(State::Copying { message, length })
    }
}

fn check(kind: &MessageDescriptor, message: &[u8]) -> Result<(), Status> {
    let mut items = 0;
    // Not left to the decoder, which may build much before it notices.
    if count(kind, message, &mut items).is_none() {
        return Err(Status::internal("failed to decode Protobuf message"));
    }
    if items > MAX_ITEMS {
        let words = format!("the message has too many items, more than {MAX_ITEMS}");
        return Err(Status::out_of_range(words));
    }
    Ok(())
}

/// Adds the items of all lists and maps, at any depth. No request contains its own kind, which bounds the recursion.
fn count(kind: &MessageDescriptor, mut message: &[u8], items: &mut usize) -> Option<()> {
    while message.has_remaining() && *items <= MAX_ITEMS {
        let (tag, wire) = decode_key(&mut message).ok()?;
        let field = kind.get_field(tag);
        let Some(field) = field.filter(|_| wire == WireType::LengthDelimited) else {
            skip_field(wire, tag, &mut message, DecodeContext::default()).ok()?;
            continue;
        };
        *items += usize::from(field.is_list() || field.is_map());
        let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
        let (inner, rest) = message.split_at_checked(length)?;
        if let Some(kind) = field.kind().as_message() {
            count(kind, inner, items)?;
        }
        message = rest;
    }
    Some(())
}

impl http_body::Body for Bounded {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(cx) else {
            ready!(self.poll_stalled(cx));
            self.inner = Body::empty();
            return Poll::Ready(Some(Err(Status::from(Fault::from(BuffersFull)))));
        };
        self.stall = None;
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
            && let Err(refusal) = self.take(data)
        {
            self.inner = Body::empty();
            return Poll::Ready(Some(Err(refusal)));
        }
        Poll::Ready(frame)
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};
    use lockstep_proto::queue::v1::{Message, PublishRequest};
    use prost::Message as _;
    use tokio::time::timeout;

    use super::*;
    use crate::{
        process::memory::Memory,
        service::{locks::entry::Locks, queues::entry::Queues},
    };

    /// Sends an empty message, a small one and this one, in parts of that size.
    fn passes(request: &PublishRequest, part: usize) -> bool {
        let small = PublishRequest {
            queue: "orders".to_owned(),
            ..PublishRequest::default()
        };
        let mut wire = Vec::new();
        for message in [&PublishRequest::default(), &small, request] {
            wire.push(0);
            wire.extend(u32::try_from(message.encoded_len()).unwrap().to_be_bytes());
            message.encode(&mut wire).unwrap();
        }
        static PUBLISH: Declaration = Declaration {
            max_request_bytes: usize::MAX,
            ..Queues::Publish.declaration
        };
        let kind = PUBLISH.descriptor().unwrap().input();
        let room = Arc::new(Memory::new(None)).buffers().passive_charge();
        let room = Arc::new(Mutex::new(room));
        let mut body = Bounded::new(Body::empty(), kind, &PUBLISH, None, room);
        wire.chunks(part).all(|part| body.take(part).is_ok())
    }

    #[test]
    fn too_many_items_are_refused_at_any_depth_and_much_data_is_not() {
        let of = |messages| PublishRequest {
            messages,
            ..PublishRequest::default()
        };
        let large = Message {
            data: [0x12, 0].repeat(MAX_ITEMS * 4).into(),
            ..Message::default()
        };
        let headers = Message {
            headers: (0..MAX_ITEMS)
                .map(|number| (number.to_string(), String::new()))
                .collect(),
            ..Message::default()
        };
        for part in [3, 16 << 10, usize::MAX] {
            assert!(passes(&of(vec![large.clone()]), part));
            assert!(!passes(&of(vec![headers.clone()]), part));
            assert!(!passes(&of(vec![Message::default(); MAX_ITEMS + 1]), part));
        }
    }

    #[test]
    fn only_the_request_of_a_call_stays_charged_once_it_has_arrived() {
        let charge_after = |declaration: &'static Declaration| {
            let buffers = Arc::new(Memory::new(None)).buffers();
            let room = Arc::new(Mutex::new(buffers.passive_charge()));
            let kind = declaration.descriptor().unwrap().input();
            let mut body = Bounded::new(Body::empty(), kind, declaration, None, Arc::clone(&room));
            let mut wire = vec![0; HEAD_BYTES + 100_000];
            wire[1..HEAD_BYTES].copy_from_slice(&100_000_u32.to_be_bytes());
            body.take(&wire).unwrap();
            drop(body);
            room.lock().bytes()
        };
        assert_eq!(charge_after(&Queues::Publish.declaration), 300_000);
        assert_eq!(charge_after(&Queues::PublishStream.declaration), 0);
        assert_eq!(charge_after(&Locks::Release.declaration), 300_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_half_sent_request_is_refused_only_if_it_is_charged_and_the_node_lacks_room() {
        for (percent, length, is_refused) in [
            (50, 100_000_u32, false),
            (86, 100, false),
            (86, 100_000, true),
        ] {
            let mut head = vec![0_u8];
            head.extend(length.to_be_bytes());
            let head = Ok::<_, Status>(Frame::data(Bytes::from(head)));
            let frames = stream::iter([head]).chain(stream::pending());
            let inner = Body::new(StreamBody::new(frames));
            let declaration = &Locks::Release.declaration;
            let kind = declaration.descriptor().unwrap().input();
            let room = Memory::using(percent).buffers().passive_charge();
            let room = Arc::new(Mutex::new(room));
            let mut body = Bounded::new(inner, kind, declaration, None, room);
            assert!(matches!(body.frame().await, Some(Ok(_))));
            let next = timeout(MAX_STALL * 10, body.frame()).await;
            assert_eq!(matches!(next, Ok(Some(Err(_)))), is_refused);
        }
    }
}
