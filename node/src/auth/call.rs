//! A call of an operation, from the check of its right to its end.
//!
//! Invariants: a stream, and a call that waits, end when their right lapses. Once the rules have changed, nothing more is
//! sent on a stream before its right is checked again.
//! Administration is audited however it ends, even if its caller does not wait for the result.

use std::{
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll, ready},
};

use futures::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream::BoxStream};
use lockstep_model::rule::Verb;
use prost::Message;
use serde_json::Value;
use tonic::{Code, Status};

use super::{
    caller::{Access, AuditGuard, Caller},
    declaration::{Declaration, Need, Scope},
    lapse::{Right, broken_off},
    lease::Urgency,
    limits::Charge,
    redaction::{MAX_SHOWN_BYTES, redacted},
    request_id::NumberedRequest,
};
use crate::error::fault::Fault;

/// A call that has its right. Only an operation that has one runs.
pub struct Call {
    access: Access,
    /// Set until the body has asked for the access, if it has to.
    is_unchecked: AtomicBool,
    /// The request counts as in flight until the result, or the end of a stream of responses.
    bytes: Option<Charge>,
    audit: AuditGuard,
    /// Watched only for a stream, and for a call that waits.
    right: Right,
    urgency: Urgency,
    numbered: Option<NumberedRequest>,
}

impl Call {
    /// Checks the right and the size of a request. For a stream of requests, `request` is empty.
    ///
    /// # Errors
    /// If the caller lacks the right, or has too many bytes in flight.
    pub fn begin<M: Message + Clone + 'static>(
        caller: &Caller,
        declaration: &Declaration,
        scope: Scope<M>,
        request: &M,
    ) -> Result<Self, Fault> {
        let Declaration { verb, shape, .. } = *declaration;
        let mut call = Self {
            access: caller.access(declaration.service, declaration.method),
            is_unchecked: AtomicBool::new(declaration.is_checked_by_body),
            bytes: None,
            audit: AuditGuard::NONE,
            right: Right::default(),
            urgency: Urgency::of(declaration),
            numbered: caller.number(declaration, request)?,
        };
        if caller.known().is_none() {
            return Ok(call);
        }
        let administers = verb.includes(Verb::Redrive);
        caller.check_lease(call.urgency)?;
        if !shape.streams_requests {
            let length = request.encoded_len();
            // Padding must not keep administration out of the audit log.
            if administers && length > MAX_SHOWN_BYTES {
                let words = format!("must have at most {MAX_SHOWN_BYTES} bytes");
                return Err(Fault::invalid("message", words));
            }
            call.bytes = caller.hold_request(declaration, length)?;
        }
        if shape.streams_requests || shape.streams_responses || declaration.is_waiting {
            let request = request.clone();
            let check = move |access: &Access| scope(&request, &Need { access, verb });
            call.right = Right::new(&call.access, check);
        }
        let access = &call.access;
        scope(request, &Need { access, verb })?;
        if administers || caller.is_audited() {
            let method = declaration.descriptor();
            call.audit = access.audit(|| match method.filter(|_| !shape.streams_requests) {
                Some(method) => redacted(&method.input(), &request.encode_to_vec()),
                None => Value::Null,
            });
        }
        Ok(call)
    }

    /// Who calls, and over which connection.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.access
    }

    /// Its request's id, if it has one and its operation is deduplicated.
    #[must_use]
    pub const fn numbered(&self) -> Option<NumberedRequest> {
        self.numbered
    }

    /// For the checks that the request alone does not allow.
    #[must_use]
    pub fn access(&self) -> &Access {
        self.is_unchecked.store(false, Ordering::Relaxed);
        &self.access
    }

    /// Runs the body of a unary operation. One that waits is dropped as soon as its right lapses.
    ///
    /// # Errors
    /// Then, and if the body fails.
    pub async fn run<T>(&self, body: BoxFuture<'_, Result<T, Fault>>) -> Result<T, Fault> {
        self.right.clone().during(body).await
    }

    /// Runs the body that reads a stream of requests, and drops it as soon as its right lapses.
    ///
    /// # Errors
    /// Then, and if the body fails.
    pub async fn run_stream<T>(&self, body: BoxFuture<'_, Result<T, Status>>) -> Result<T, Status> {
        self.right.clone().during_stream(body).await
    }

    /// Audits the body's result, and withholds it if the body has skipped its checks.
    ///
    /// # Errors
    /// Then, and if the body has failed.
    pub fn finish<T, E: Failure>(&mut self, mut result: Result<T, E>) -> Result<T, E> {
        if result.is_ok() && *self.is_unchecked.get_mut() {
            let words =
                "nobody has checked whether you may do this: that is a mistake in this node";
            result = Err(Fault::permission_denied(words).into());
        }
        std::mem::replace(&mut self.audit, AuditGuard::NONE).finish(&result);
        result
    }

    /// Has a stream of responses end with the right to it, and stand still while that right is in doubt.
    #[must_use]
    pub fn authorize<T: Send + 'static>(self, responses: Responses<T>) -> AuthorizedStream<T> {
        let Responses(mut inner) = responses;
        if self.access.known().is_some() {
            inner = Box::pin(self.caller().clone().while_leased(self.urgency, inner));
        }
        AuthorizedStream {
            inner: Some(inner),
            next_check: Box::pin(self.right.next_check()),
            right: self.right,
            _bytes: self.bytes,
        }
    }
}

/// How an operation fails: with a [`Fault`], or with the [`Status`] of a client's stream.
pub trait Failure: From<Fault> {
    /// For the audit log.
    fn code(&self) -> Code;
}

impl Failure for Fault {
    fn code(&self) -> Code {
        self.code
    }
}

impl Failure for Status {
    fn code(&self) -> Code {
        Self::code(self)
    }
}

/// A stream of responses, as an operation's body returns it.
pub struct Responses<T>(BoxStream<'static, Result<T, Status>>);

impl<T> Responses<T> {
    /// Erases the type of a stream.
    pub fn new(stream: impl Stream<Item = Result<T, Status>> + Send + 'static) -> Self {
        Self(Box::pin(stream))
    }
}

/// A stream of responses that ends with an error once its caller has lost the right to it.
pub struct AuthorizedStream<T> {
    /// None after that error.
    inner: Option<BoxStream<'static, Result<T, Status>>>,
    right: Right,
    /// Wakes a stream that has nothing to send.
    next_check: BoxFuture<'static, ()>,
    _bytes: Option<Charge>,
}

impl<T> Stream for AuthorizedStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(inner) = &mut self.inner else {
            return Poll::Ready(None);
        };
        let next = inner.poll_next_unpin(cx);
        let fault = loop {
            if let Err(fault) = self.right.recheck() {
                break fault;
            }
            if next.is_ready() {
                return next;
            }
            ready!(self.next_check.poll_unpin(cx));
            self.next_check = Box::pin(self.right.next_check());
        };
        self.inner = None;
        Poll::Ready(Some(Err(broken_off(fault))))
    }
}
