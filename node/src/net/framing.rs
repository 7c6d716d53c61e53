//! gRPC's message framing for streams that are many and last long.
//!
//! tonic gives each direction of a stream one buffer, which grows to the largest message and never shrinks. So every
//! client that has once read or written a large value would take that much memory until it disconnects.
//!
//! Invariant: a stream keeps no buffer between two messages.

use std::{
    marker::PhantomData,
    mem::take,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use http::{
    HeaderMap, HeaderValue, Method, StatusCode, Uri, Version,
    header::{CONTENT_TYPE, TE},
};
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use prost::Message;
use tonic::{
    Code, Status, Streaming,
    body::Body,
    codec::{BufferSettings, DecodeBuf, Decoder, EncodeBody},
    metadata::GRPC_CONTENT_TYPE,
    transport::Channel,
};
use tonic_prost::ProstEncoder;
use tower::ServiceExt as _;

use super::transport::MAX_PEER_MESSAGE_BYTES;
use crate::process::memory::Buffers;

/// Before each message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;
/// The head of an empty message.
static EMPTY_MESSAGE: [u8; HEAD_BYTES] = [0; HEAD_BYTES];
/// Messages that are ready together share a frame until it has so many bytes, as in tonic.
const GATHERED_BYTES: usize = 32 << 10;
/// The size of tonic's own buffer where it only ever holds a head.
const HEAD_BUFFER_BYTES: usize = 64;

/// The body of a response with these messages. An error ends it.
#[must_use]
pub fn encode<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> Body {
    Body::new(Encoded {
        messages: messages.boxed(),
        end: None,
        has_ended: false,
    })
}

struct Encoded<M> {
    messages: BoxStream<'static, Result<M, Status>>,
    /// For the trailers, which follow the last frame.
    end: Option<Status>,
    has_ended: bool,
}

/// The length of an answer. tonic checks that only after it has encoded all of it.
///
/// # Errors
/// If it is too large to be sent.
pub fn checked_length(message: &impl Message) -> Result<usize, Status> {
    let length = message.encoded_len();
    if length > MAX_PEER_MESSAGE_BYTES {
        return Err(Status::out_of_range(format!(
            "encoded message length too large: found {length} bytes, the limit is {MAX_PEER_MESSAGE_BYTES} bytes"
        )));
    }
    Ok(length)
}

fn append(message: &impl Message, frame: &mut Vec<u8>) -> Result<(), Status> {
    let length = checked_length(message)?;
    frame.reserve(HEAD_BYTES + length);
    frame.push(0);
    frame.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    message.encode_raw(frame);
    Ok(())
}

impl<M: Message> http_body::Body for Encoded<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.has_ended {
            return Poll::Ready(None);
        }
        let mut frame = Vec::new();
        while this.end.is_none()
            && frame.len() < GATHERED_BYTES
            && let Poll::Ready(next) = this.messages.poll_next_unpin(cx)
        {
            this.end = match next {
                Some(Ok(message)) => append(&message, &mut frame).err(),
                Some(Err(status)) => Some(status),
                None => Some(Status::ok("")),
            };
        }
        if !frame.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(Bytes::from(frame)))));
        }
        let Some(end) = this.end.take() else {
            return Poll::Pending;
        };
        this.has_ended = true;
        let mut trailers = HeaderMap::new();
        let added = end.add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

/// The messages of a request. One of more than `most` bytes is an error.
#[must_use]
pub fn decode_requests<M: Message + Default + 'static>(body: Body, most: usize) -> Streaming<M> {
    let (decoder, body) = split::<M>(body, most);
    Streaming::new_request(decoder, body, None, Some(most))
}

/// The messages of a response that [`call`] has returned.
#[must_use]
pub fn decode_responses<M: Message + Default + 'static>(body: Body) -> Streaming<M> {
    let most = MAX_PEER_MESSAGE_BYTES;
    let (decoder, body) = split::<M>(body, most);
    Streaming::new_response(decoder, body, StatusCode::OK, None, Some(most))
}

/// The same, read only while the node has room. Flow control then slows the sender down.
#[must_use]
pub fn decode_paced<M: Message + Default + 'static>(body: Body, buffers: Buffers) -> Streaming<M> {
    let frames = BodyStream::new(body).then(move |frame| {
        let buffers = buffers.clone();
        let data = frame.as_ref().ok().and_then(|frame| frame.data_ref());
        let bytes = data.map_or(0, Bytes::len);
        async move {
            buffers.room_to_receive(bytes).await;
            frame
        }
    });
    decode_responses(Body::new(StreamBody::new(frames)))
}

fn split<M>(body: Body, most: usize) -> (SlotDecoder<M>, Split) {
    let slot = Arc::<Mutex<Bytes>>::default();
    let decoder = SlotDecoder {
        slot: Arc::clone(&slot),
        message: PhantomData,
    };
    let split = Split {
        body,
        most,
        data: Bytes::new(),
        head: Vec::new(),
        message: Vec::new(),
        slot,
    };
    (decoder, split)
}

/// Collects each message in an allocation of its own, puts that into a slot, and shows tonic an empty message instead.
/// tonic decodes a message before it asks for the next frame, so one slot is enough.
struct Split {
    body: Body,
    most: usize,
    /// The rest of the last frame.
    data: Bytes,
    /// Of the message that is arriving.
    head: Vec<u8>,
    message: Vec<u8>,
    slot: Arc<Mutex<Bytes>>,
}

/// Moves bytes until `to` has so many, or `from` has none.
fn fill(to: &mut Vec<u8>, length: usize, from: &mut Bytes) {
    let missing = length.saturating_sub(to.len());
    to.reserve_exact(missing);
    let count = missing.min(from.len());
    to.extend_from_slice(&from.split_to(count));
}

impl Split {
    /// What tonic sees of the next message; none until that is whole.
    fn next_head(&mut self) -> Option<Bytes> {
        fill(&mut self.head, HEAD_BYTES, &mut self.data);
        let [flag, length @ ..] = *self.head.first_chunk::<HEAD_BYTES>()?;
        let length = u32::from_be_bytes(length) as usize;
        if flag != 0 || length > self.most {
            // tonic refuses it by its real head.
            return Some(Bytes::from(take(&mut self.head)));
        }
        fill(&mut self.message, length, &mut self.data);
        if self.message.len() < length {
            return None;
        }
        self.head.clear();
        *self.slot.lock() = Bytes::from(take(&mut self.message));
        Some(Bytes::from_static(&EMPTY_MESSAGE))
    }
}

impl http_body::Body for Split {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let Some(head) = this.next_head() {
                return Poll::Ready(Some(Ok(Frame::data(head))));
            }
            let frame = match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                None if !this.head.is_empty() => {
                    let cut_short = Status::internal("the stream ends inside a message");
                    return Poll::Ready(Some(Err(cut_short)));
                }
                ended @ (Some(Err(_)) | None) => return Poll::Ready(ended),
            };
            match frame.into_data() {
                Ok(data) => this.data = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
    }
}

/// Decodes what [`Split`] has put into the slot.
struct SlotDecoder<M> {
    slot: Arc<Mutex<Bytes>>,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Decoder for SlotDecoder<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, _empty: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        let bytes = take(&mut *self.slot.lock());
        let message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some(message))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(HEAD_BUFFER_BYTES, GATHERED_BYTES)
    }
}

/// The request that opens a stream of small messages to the method at this path.
#[must_use]
pub fn request<M: Message + 'static>(
    path: &'static str,
    messages: impl Stream<Item = M> + Send + 'static,
) -> http::Request<Body> {
    let (encoder, messages) = (ProstEncoder::<M>::default(), messages.map(Ok::<M, Status>));
    let body = EncodeBody::new_client(encoder, messages, None, None);
    let mut request = http::Request::new(Body::new(body));
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(path);
    let headers = request.headers_mut();
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    request
}

/// Sends a [`request`], and returns the body of its response. Generated clients decode that themselves.
///
/// # Errors
/// If the connection fails, or the call is refused at once.
pub async fn call(channel: Channel, request: http::Request<Body>) -> Result<Body, Status> {
    let response = channel.oneshot(request).await;
    let response = response.map_err(|error| Status::from_error(Box::new(error)))?;
    let refusal = Status::from_header_map(response.headers());
    match refusal.filter(|status| status.code() != Code::Ok) {
        Some(refusal) => Err(refusal),
        None => Ok(response.into_body()),
    }
}

/// The stream of a response whose real body is among its extensions.
pub type Bypassed<M> = stream::Empty<Result<M, Status>>;

/// Extensions have to be `Clone` and `Sync`.
#[derive(Clone)]
struct RealBody(Arc<Mutex<Body>>);

/// Carries a body past a generated server, which encodes messages itself. [`restore_body`] has to follow that server.
#[must_use]
pub fn bypass<M>(body: Body) -> tonic::Response<Bypassed<M>> {
    let mut response = tonic::Response::new(stream::empty());
    let body = RealBody(Arc::new(Mutex::new(body)));
    response.extensions_mut().insert(body);
    response
}

/// Gives a response of [`bypass`] its body. Any other stays as it is.
#[must_use]
pub fn restore_body(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(RealBody(body)) = response.extensions_mut().remove::<RealBody>() {
        *response.body_mut() = take(&mut *body.lock());
    }
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    const MOST: usize = 1 << 20;

    fn messages() -> Vec<Bytes> {
        let lengths = [0, 3, 0, 100_000, 7];
        Vec::from(lengths.map(|length| Bytes::from(vec![7_u8; length])))
    }

    async fn wire() -> Bytes {
        let body = encode(stream::iter(messages()).map(Ok));
        body.collect().await.unwrap().to_bytes()
    }

    fn in_frames(wire: &[u8], size: usize) -> Body {
        let frame = |part: &[u8]| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(part)));
        let frames: Vec<_> = wire.chunks(size).map(frame).collect();
        Body::new(StreamBody::new(stream::iter(frames)))
    }

    /// The messages, and how the stream ends.
    async fn read(mut stream: Streaming<Bytes>) -> (Vec<Bytes>, Code) {
        let mut all = Vec::new();
        loop {
            match stream.message().await {
                Ok(Some(message)) => all.push(message),
                Ok(None) => return (all, Code::Ok),
                Err(status) => return (all, status.code()),
            }
        }
    }

    #[tokio::test]
    async fn the_bytes_are_those_of_tonic() {
        let theirs = request("/a/b", stream::iter(messages())).into_body();
        assert_eq!(theirs.collect().await.unwrap().to_bytes(), wire().await);
    }

    #[tokio::test]
    async fn messages_arrive_however_frames_cut_them() {
        let wire = wire().await;
        for size in [1, 4, 16 << 10, usize::MAX] {
            let stream = decode_requests(in_frames(&wire, size), MOST);
            assert_eq!(read(stream).await, (messages(), Code::Ok));
        }
    }

    #[tokio::test]
    async fn an_error_follows_the_messages_before_it() {
        let error = stream::iter([Err(Status::aborted("enough"))]);
        let body = encode(stream::iter(messages()).map(Ok).chain(error));
        let extensions = take(bypass::<Bytes>(body).extensions_mut());
        let mut response = http::Response::new(Body::empty());
        *response.extensions_mut() = extensions;
        let stream = decode_responses(restore_body(response).into_body());
        assert_eq!(read(stream).await, (messages(), Code::Aborted));
    }

    #[tokio::test]
    async fn a_message_that_is_too_large_or_cut_short_is_an_error() {
        let (wire, first) = (wire().await, messages()[..3].to_vec());
        let too_large = decode_requests(in_frames(&wire, 100), 1_000);
        assert_eq!(read(too_large).await, (first.clone(), Code::OutOfRange));
        let cut_short = decode_requests(in_frames(&wire[..1_000], 100), MOST);
        assert_eq!(read(cut_short).await, (first, Code::Internal));
    }

    #[tokio::test]
    async fn an_open_stream_holds_neither_its_last_message_nor_its_last_frame() {
        let message = Bytes::from(vec![7_u8; 100_000]);
        let mut sending = encode(stream::iter([Ok(message)]).chain(stream::pending()));
        let frame = sending.frame().await.unwrap().unwrap();
        let frame = frame.into_data().unwrap();
        let frames = stream::iter([Ok::<_, Status>(Frame::data(frame.clone()))]);
        let body = Body::new(StreamBody::new(frames.chain(stream::pending())));
        let mut receiving = decode_requests::<Bytes>(body, MOST);
        let received = receiving.message().await.unwrap().unwrap();
        assert_eq!(received.len(), 100_000);
        assert!(frame.is_unique() && received.is_unique());
    }
}
