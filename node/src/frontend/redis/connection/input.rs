//! Reads a connection's input.
//!
//! Invariant: no buffer is allocated for a read that has nothing to return, so an idle connection has none.

use std::{
    future::poll_fn,
    io,
    mem::MaybeUninit,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::{BufMut as _, BytesMut};
use futures::future::poll_immediate;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, ReadBuf, ReadHalf};

use crate::net::transport::Connection;

/// Most bytes of one read, unless the buffer has room for more.
pub(super) const READ_BYTES: usize = 16 << 10;

/// Reads more input, and returns how much: 0 at its end. Cancel safe.
pub(super) fn receive(
    reader: &mut ReadHalf<Connection>,
    input: &mut BytesMut,
) -> impl Future<Output = io::Result<usize>> {
    poll_fn(|cx| poll_receive(reader, input, cx))
}

/// Reads up to [`READ_BYTES`] without waiting, and returns how many. If the connection has ended or failed, the next
/// [`receive`] says so.
pub(super) async fn receive_arrived(
    reader: &mut ReadHalf<Connection>,
    input: &mut BytesMut,
) -> usize {
    input.reserve(READ_BYTES);
    let read = poll_immediate(reader.read_buf(&mut input.limit(READ_BYTES))).await;
    read.and_then(Result::ok).unwrap_or(0)
}

/// Returns when the input has ended or failed. It reads only while `has_room` allows the input such a length. Cancel safe.
pub(super) fn end_within(
    reader: &mut ReadHalf<Connection>,
    input: &mut BytesMut,
    mut has_room: impl FnMut(usize) -> bool,
) -> impl Future<Output = ()> {
    poll_fn(move |cx| {
        while has_room(input.len()) {
            let mut stack = [MaybeUninit::uninit(); 4 << 10];
            let mut buffer = ReadBuf::uninit(&mut stack);
            let read = ready!(Pin::new(&mut *reader).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
            input.extend_from_slice(buffer.filled());
        }
        Poll::Pending
    })
}

fn poll_receive(
    reader: &mut ReadHalf<Connection>,
    input: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    if input.is_empty() {
        // An empty buffer still keeps the allocation that it was split from.
        *input = BytesMut::new();
    }
    if input.capacity() > input.len().max(READ_BYTES) {
        return pin!(reader.read_buf(input)).poll(cx);
    }
    let mut stack = [MaybeUninit::uninit(); READ_BYTES];
    let mut buffer = ReadBuf::uninit(&mut stack);
    ready!(Pin::new(reader).poll_read(cx, &mut buffer))?;
    input.extend_from_slice(buffer.filled());
    Poll::Ready(Ok(buffer.filled().len()))
}
