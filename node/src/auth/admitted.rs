//! A call from its admission to its end.
//!
//! Invariants: once the rules have changed, nothing more is sent on a stream before they were asked again. An act of
//! administration is audited however it ends, even if its caller does not wait for the answer.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, Limited};
use lockstep_model::rule::{Verb, What};
use tokio::{sync::watch, time::timeout};
use tonic::{Code, Status, body::Body};

use super::{
    audit::Event,
    bounded::Bounded,
    caller::{Access, Caller, Known, unguarded},
    checked::{Asked, Checked, check},
    limits::{Allowance, Charge},
    redaction::redacted,
    rpcs::{Names, Rpc},
    rules::Rules,
    unsent::Unsent,
};
use crate::error::fault::Fault;

/// How much of a refused request is read. Few messages are larger.
const MAX_DISCARDED_BYTES: usize = 1 << 20;
/// How long its refusal waits for that: clients send head and message together.
const DISCARD_LIMIT: Duration = Duration::from_secs(1);

/// As an extension of a request: audit it like an act of administration.
#[derive(Clone, Copy, Debug)]
pub struct Audited;

/// A call that was let in.
#[derive(Default)]
pub struct Admitted {
    /// Whether the handler has taken over its part of the check, if it has one.
    taken: Option<Arc<AtomicBool>>,
    /// Of a stream of answers: by what right it goes on.
    right: Option<Right>,
    /// Counts as in flight until the answer.
    asked: Arc<Asked>,
    /// Of a call with one answer.
    call: Option<Charge>,
    /// Pays for large answers.
    allowance: Option<Arc<Allowance>>,
    audited: Option<(Arc<Known>, Arc<Rpc>)>,
    outcome: Option<Code>,
}

/// Checks what the head of a call tells, and has its message checked when it comes.
pub(super) async fn admit(
    caller: Caller,
    rpc: &Arc<Rpc>,
    mut request: http::Request<Body>,
) -> Result<(http::Request<Body>, Admitted), Fault> {
    let taken = Arc::<AtomicBool>::default();
    let mut admitted = Admitted::default();
    admitted.taken = rpc.is_checked_by_handler().then(|| Arc::clone(&taken));
    request.extensions_mut().insert(Access {
        caller: caller.clone(),
        service: rpc.service,
        taken,
    });
    // `Checked` charges the one message of other calls.
    let payer = caller.known().filter(|_| rpc.asks_in_a_stream);
    let payer = payer.map(|known| Arc::clone(&known.allowance));
    request = request.map(|body| Body::new(Bounded::new(body, rpc.request.clone(), payer)));
    let Caller::Known(known) = caller else {
        return Ok((request, admitted));
    };
    admitted.allowance = rpc.is_paced.then(|| Arc::clone(&known.allowance));
    match charge(&known, rpc) {
        Ok(call) => admitted.call = call,
        Err(fault) => {
            if !rpc.asks_in_a_stream {
                discard(request.into_body()).await;
            }
            return Err(fault);
        }
    }
    if rpc.answers_in_a_stream {
        // Before the check, so that no change falls between the two.
        admitted.right = Some(Right {
            known: Arc::clone(&known),
            rpc: Arc::clone(rpc),
            asked: Arc::clone(&admitted.asked),
            changes: known.gate.rules.subscribe(),
            _stream: known.allowance.stream()?,
        });
    }
    check_head(&known, rpc)?;
    if rpc.verb == Verb::Admin || request.extensions().get::<Audited>().is_some() {
        admitted.audited = Some((Arc::clone(&known), Arc::clone(rpc)));
    }
    if !rpc.asks_in_a_stream {
        let asked = Arc::clone(&admitted.asked);
        request = request.map(|body| Body::new(Checked::new(body, known, Arc::clone(rpc), asked)));
    }
    Ok((request, admitted))
}

/// Counts a call against its caller's rate, and, unless it is a stream, among its unanswered calls.
fn charge(known: &Known, rpc: &Rpc) -> Result<Option<Charge>, Fault> {
    let allowance = &known.allowance;
    if rpc.is_paced {
        allowance.request()?;
    }
    match (rpc.answers_in_a_stream, rpc.is_paced) {
        (true, _) => Ok(None),
        (false, true) => allowance.call().map(Some),
        (false, false) => allowance.unpaced_call().map(Some),
    }
}

/// Reads a refused request to its end. HTTP/2 would count frames that arrive after the answer as protocol errors, and
/// close the connection, with all other calls on it, after a few hundred.
async fn discard(body: Body) {
    let mut body = Limited::new(body, MAX_DISCARDED_BYTES);
    let reading = async { while let Some(Ok(_)) = body.frame().await {} };
    let _late = timeout(DISCARD_LIMIT, reading).await;
}

fn check_head(known: &Known, rpc: &Rpc) -> Result<(), Fault> {
    match rpc.names {
        Names::Anything | Names::In(_) => known.check_proof(&known.gate.rules.borrow()),
        Names::None | Names::ByHandler => known.may(rpc.service, rpc.verb, &What::Something),
        Names::All => known.may(rpc.service, rpc.verb, &What::All),
    }
}

impl Admitted {
    /// Refuses the answer of a handler that should have checked, and did not.
    ///
    /// # Errors
    /// If so.
    pub fn was_checked(&self) -> Result<(), Fault> {
        match &self.taken {
            Some(taken) if !taken.load(Ordering::Relaxed) => Err(unguarded()),
            Some(_) | None => Ok(()),
        }
    }

    /// Has the answer end with the right to it.
    pub fn watch_over(mut self, answer: http::Response<Body>) -> http::Response<Body> {
        let code = answer.headers().get(Status::GRPC_STATUS);
        self.outcome = Some(code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes())));
        let answer = match (self.allowance.take(), self.call.take()) {
            (None, None) => answer,
            (allowance, _call) => answer.map(|inner| {
                Body::new(Unsent {
                    inner,
                    allowance,
                    _call,
                })
            }),
        };
        match self.right.take() {
            None => answer,
            Some(right) => answer.map(|inner| {
                Body::new(Rightful {
                    inner,
                    right,
                    is_over: false,
                })
            }),
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let Some((known, rpc)) = &self.audited else {
            return;
        };
        let request = match self.asked.message.get() {
            Some(message) => redacted(&rpc.request, message),
            None if rpc.asks_in_a_stream => serde_json::Value::Null,
            // No handler has seen it.
            None => return,
        };
        let outcome = format!("{:?}", self.outcome.unwrap_or(Code::Unknown));
        known.record(Event::Administered { request, outcome });
    }
}

/// By what right a caller hears something.
struct Right {
    known: Arc<Known>,
    rpc: Arc<Rpc>,
    asked: Arc<Asked>,
    changes: watch::Receiver<Rules>,
    _stream: Charge,
}

impl Right {
    /// Whether it still is one.
    fn check(&mut self) -> Result<(), Fault> {
        if !self.changes.has_changed().unwrap_or_default() && !self.known.identity.has_expired() {
            return Ok(());
        }
        self.changes.mark_unchanged();
        check_head(&self.known, &self.rpc)?;
        check(
            &self.known,
            &self.rpc,
            self.asked.message.get().map_or(&[], |message| message),
        )
    }
}

/// The answers of a stream.
struct Rightful {
    inner: Body,
    right: Right,
    is_over: bool,
}

impl http_body::Body for Rightful {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        let Err(fault) = self.right.check() else {
            return Poll::Ready(frame);
        };
        self.is_over = true;
        let mut trailers = HeaderMap::new();
        // Not a denial: what is withheld may be the answer to something that was done.
        let fault = Fault::unavailable("REAUTHENTICATE", fault.message);
        let told = Status::from(fault).add_header(&mut trailers);
        Poll::Ready(Some(told.map(|()| Frame::trailers(trailers))))
    }

    /// A call that is refused before its stream begins has the refusal in its head, and nothing after that. Only if it
    /// ends there do all clients read it.
    fn is_end_stream(&self) -> bool {
        self.is_over || self.inner.is_end_stream()
    }
}
