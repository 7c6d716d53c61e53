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

use bytes::BytesMut;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, ReadBuf, ReadHalf};

use crate::net::transport::Connection;

/// Most bytes of one read, unless the buffer has room for more.
const READ_BYTES: usize = 16 << 10;

/// Reads more input, and returns how much: 0 at its end. Cancel safe.
pub(super) fn receive(
    reader: &mut ReadHalf<Connection>,
    input: &mut BytesMut,
) -> impl Future<Output = io::Result<usize>> {
    poll_fn(|cx| poll_receive(reader, input, cx))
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
