//! The message of a call, checked and counted before its handler gets it.
//!
//! Invariant: no byte of a message is handed on before the whole message was checked.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes, BytesMut};
use http_body::Frame;
use lockstep_model::rule::{Verb, What};
use tonic::{Status, body::Body};

use super::{caller::Known, limits::Charge, redaction::MAX_SHOWN_BYTES, rpcs::Rpc, scan::scan};
use crate::{error::fault::Fault, net::transport::MAX_CACHE_MESSAGE_BYTES};

/// Before each message: whether it is compressed, and its length.
pub(super) const HEAD_BYTES: usize = 5;
/// A call that gives something back is never refused for its size if it has no more.
const FREE_BYTES: usize = 1 << 10;

/// The one message of a call.
#[derive(Default)]
pub(super) struct Asked {
    /// Set when its length is known.
    charge: OnceLock<Charge>,
    /// Set when it was allowed.
    pub(super) message: OnceLock<Bytes>,
}

/// A call's body.
pub(super) struct Checked {
    inner: Body,
    caller: Arc<Known>,
    rpc: Arc<Rpc>,
    asked: Arc<Asked>,
    /// What has come of the next message.
    pending: BytesMut,
    is_over: bool,
}

impl Checked {
    pub(super) fn new(inner: Body, caller: Arc<Known>, rpc: Arc<Rpc>, asked: Arc<Asked>) -> Self {
        Self {
            inner,
            caller,
            rpc,
            asked,
            pending: BytesMut::new(),
            is_over: false,
        }
    }

    /// The next message, if it is whole and allowed.
    fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        let Some((mut head, rest)) = self.pending.split_at_checked(HEAD_BYTES) else {
            return Ok(None);
        };
        if head.get_u8() != 0 {
            return Err(Fault::invalid(
                "grpc-encoding",
                "must be identity: send messages as they are",
            ));
        }
        let length = usize::try_from(head.get_u32()).unwrap_or(usize::MAX);
        // Padding must not keep an act of administration out of the audit log.
        let most = if self.rpc.verb == Verb::Admin {
            MAX_SHOWN_BYTES
        } else {
            MAX_CACHE_MESSAGE_BYTES
        };
        if length > most {
            let words = format!("must have at most {most} bytes");
            return Err(Fault::invalid("message", words));
        }
        if self.asked.message.get().is_some() {
            return Err(Fault::invalid(
                "message",
                "must be one: this method takes no stream",
            ));
        }
        if self.asked.charge.get().is_none() && (self.rpc.is_paced || length > FREE_BYTES) {
            let _first = self.asked.charge.set(self.caller.allowance.bytes(length)?);
        }
        let Some(message) = rest.get(..length) else {
            return Ok(None);
        };
        check(&self.caller, &self.rpc, message)?;
        let message = self.pending.split_to(HEAD_BYTES + length).freeze();
        self.asked
            .message
            .get_or_init(|| message.slice(HEAD_BYTES..));
        Ok(Some(message))
    }
}

/// Whether a caller may do what a message asks for.
pub(super) fn check(caller: &Known, rpc: &Rpc, message: &[u8]) -> Result<(), Fault> {
    let mut allowed = Ok(());
    let mut any = false;
    for place in &rpc.places {
        let understood = scan(message, &place.tags, &mut |name| {
            any = true;
            let what = if place.is_prefix {
                What::Prefix(name)
            } else {
                What::Name(name)
            };
            if allowed.is_ok() {
                allowed = caller.may(rpc.service, rpc.verb, &what);
            }
        });
        if understood.is_none() {
            return Err(Fault::invalid("message", "cannot be decoded"));
        }
    }
    if !any && !rpc.places.is_empty() {
        return caller.may(rpc.service, rpc.verb, &What::All);
    }
    allowed
}

impl http_body::Body for Checked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        while !self.is_over {
            match self.next() {
                Ok(Some(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                Ok(None) => {}
                Err(fault) => {
                    self.is_over = true;
                    return Poll::Ready(Some(Err(fault.into())));
                }
            }
            match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.pending.extend_from_slice(&data),
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => self.is_over = true,
            }
        }
        Poll::Ready(None)
    }
}
