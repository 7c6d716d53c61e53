//! Large answers, charged to their caller and to the node until the connection has taken them.
//!
//! Invariant: a caller that asks for much and reads nothing pins its limit of bytes in flight at most, and a small answer
//! for each call that it may have open.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tonic::{Status, body::Body};

use crate::{
    auth::{Caller, Charge, LARGE_ANSWER_BYTES, answer_dropped, charged},
    error::fault::Fault,
    frontend::buffered,
    net::transport::origin::Remote,
    process::memory::{Buffers, Permit},
};

/// The answers of a call.
pub(super) struct Unsent {
    pub(super) inner: Body,
    /// None if no answer may be dropped: a caller at its limit still hears of its sessions.
    pub(super) payer: Option<Caller>,
    /// None in the same case.
    pub(super) pool: Option<(Buffers, Remote)>,
    /// A call or a stream counts until its answer has gone.
    pub(super) _call: Option<Charge>,
    pub(super) _permit: Permit,
    pub(super) is_consumer: bool,
}

impl Unsent {
    fn charge(&self, mut answer: Bytes) -> Result<Bytes, Fault> {
        if let Some(payer) = &self.payer {
            let charge = payer.hold_unsent(answer.len())?;
            answer = charged(answer, charge);
        }
        match &self.pool {
            Some((buffers, remote)) if self.is_consumer => {
                buffered::deliveries(buffers, remote, answer)
            }
            Some((buffers, remote)) => buffered::answer(buffers, remote, answer),
            None => Ok(answer),
        }
    }
}

impl http_body::Body for Unsent {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            other => return Poll::Ready(other),
        };
        let Some(answer) = frame.data_ref().filter(|it| it.len() >= LARGE_ANSWER_BYTES) else {
            return Poll::Ready(Some(Ok(frame)));
        };
        Poll::Ready(Some(match self.charge(answer.clone()) {
            Ok(answer) => Ok(Frame::data(answer)),
            Err(_) => {
                self.inner = Body::empty();
                let mut trailers = HeaderMap::new();
                let told = Status::from(answer_dropped()).add_header(&mut trailers);
                told.map(|()| Frame::trailers(trailers))
            }
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full};

    use super::*;
    use crate::{
        auth::tests::limited,
        process::{
            config::CallerLimits,
            memory::{Memory, PermitKind},
        },
    };

    fn permit() -> Permit {
        Memory::using(0)
            .buffers()
            .permit_anyway(PermitKind::Calls, 0)
    }

    /// Else gRPC's own libraries report a broken stream, and not the refusal.
    #[test]
    fn a_refusal_before_a_stream_begins_ends_with_its_head() {
        let refusal = Unsent {
            inner: Status::unavailable("not ready")
                .into_http::<Body>()
                .into_body(),
            payer: None,
            pool: None,
            _call: None,
            _permit: permit(),
            is_consumer: false,
        };
        assert!(http_body::Body::is_end_stream(&refusal));
    }

    #[tokio::test]
    async fn unread_answers_use_up_their_callers_bytes() {
        let greedy = limited(CallerLimits {
            requests_per_second: None,
            streams: 1,
            sessions: 1,
            bytes_in_flight: LARGE_ANSWER_BYTES,
        });
        let answer = async |bytes: usize| {
            let mut body = Unsent {
                inner: Body::new(Full::new(Bytes::from(vec![0; bytes]))),
                payer: Some(greedy.clone()),
                pool: None,
                _call: None,
                _permit: permit(),
                is_consumer: false,
            };
            body.frame().await.unwrap().unwrap()
        };
        let unread = answer(LARGE_ANSWER_BYTES).await;
        assert!(unread.is_data());
        assert!(answer(LARGE_ANSWER_BYTES).await.is_trailers());
        assert!(answer(100).await.is_data());
        drop(unread);
        assert!(answer(LARGE_ANSWER_BYTES).await.is_data());
    }
}
