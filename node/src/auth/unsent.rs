//! Large answers, charged to their caller until the connection has taken them.
//!
//! Invariant: a caller that asks for much and reads nothing pins its limit of bytes in flight at most, and a small answer
//! for each call that it may have open.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tonic::{Code, Status, body::Body};

use super::limits::{Allowance, Charge};
use crate::error::fault::Fault;

/// Smaller answers are never dropped: they take less than their call does.
pub const LARGE_ANSWER_BYTES: usize = 8 << 10;

/// An answer that keeps `charge` for as long as any part of it lives.
pub fn charged(answer: Bytes, charge: impl Send + 'static) -> Bytes {
    struct Charged<T> {
        answer: Bytes,
        _charge: T,
    }
    impl<T> AsRef<[u8]> for Charged<T> {
        fn as_ref(&self) -> &[u8] {
            &self.answer
        }
    }
    Bytes::from_owner(Charged {
        answer,
        _charge: charge,
    })
}

/// Takes the place of an answer that has no room.
#[must_use]
pub fn answer_dropped() -> Fault {
    let words = "the answer was dropped, because too many are unread; the call may have taken effect: read answers, and ask for less at a time";
    Fault::new(Code::Unknown, "UNKNOWN_OUTCOME", words)
}

/// The answers of a call.
pub(super) struct Unsent {
    pub(super) inner: Body,
    /// None if no answer may be dropped: a caller at its limit still hears of its sessions.
    pub(super) allowance: Option<Arc<Allowance>>,
    /// A call counts until its answer has gone.
    pub(super) _call: Option<Charge>,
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
        let length = frame.data_ref().map_or(0, Bytes::len);
        let payer = self.allowance.as_ref();
        let Some(payer) = payer.filter(|_| length >= LARGE_ANSWER_BYTES) else {
            return Poll::Ready(Some(Ok(frame)));
        };
        Poll::Ready(Some(match payer.unsent(length) {
            Ok(charge) => Ok(frame.map_data(|answer| charged(answer, charge))),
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
    use crate::{auth::limits::Limits, process::config::CallerLimits};

    #[tokio::test]
    async fn unread_answers_use_up_their_callers_bytes() {
        let limits = Limits::new(CallerLimits {
            requests_per_second: None,
            streams: 1,
            sessions: 1,
            bytes_in_flight: LARGE_ANSWER_BYTES,
        });
        let answer = async |bytes: usize| {
            let mut body = Unsent {
                inner: Body::new(Full::new(Bytes::from(vec![0; bytes]))),
                allowance: Some(limits.of(&"greedy".into())),
                _call: None,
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
