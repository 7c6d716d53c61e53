//! The certificates of open connections, which are verified again whenever what is believed has changed.
//!
//! Invariant: a connection is recorded before the newest credentials are asked about it. So it is refused by them, or
//! found by the review that follows newer ones.

use std::{
    io,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use lockstep_model::subject::Role;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Credentials, subject_of};
use crate::net::transport::connection::Order;

/// Which end of a connection has shown its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net::transport) enum Shown {
    ByCaller,
    ByCallee,
}

/// What the other end of a connection has shown.
pub(super) struct Proof {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) shown: Shown,
    order: Order,
}

/// Those of the connections that are open.
#[derive(Default)]
pub(super) struct Proofs(Mutex<Vec<Weak<Proof>>>);

impl Proofs {
    fn add(&self, proof: &Arc<Proof>) {
        let mut all = self.0.lock();
        // Those of connections that are over go when the list would have to grow.
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
        }
        all.push(Arc::downgrade(proof));
    }

    /// Closes the connections whose certificates these credentials do not believe; how many.
    pub(super) fn review(&self, credentials: &Credentials) -> usize {
        let all: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let doubtful = all.iter().filter(|proof| !credentials.believe(proof));
        doubtful.inspect(|proof| proof.order.go()).count()
    }

    /// Closes the connections that the node with this name has opened.
    pub(super) fn disconnect(&self, name: &str) {
        let all: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        for proof in all.iter().filter(|proof| proof.shown == Shown::ByCaller) {
            let subject = proof.chain.first().and_then(|leaf| subject_of(leaf).ok());
            if subject.is_some_and(|subject| subject.role == Role::Node && subject.name() == name) {
                proof.order.go();
            }
        }
    }
}

/// A connection that fails once its other end's certificate is not believed any more.
pub(in crate::net::transport) struct Proven<S> {
    stream: S,
    /// None if it has shown none.
    proof: Option<Arc<Proof>>,
}

impl<S> Proven<S> {
    /// Records a connection. `newer` gives the credentials that have replaced those that it was made with, if any have.
    pub(super) fn new(
        stream: S,
        chain: Option<Vec<CertificateDer<'static>>>,
        shown: Shown,
        proofs: Option<&Proofs>,
        newer: impl FnOnce() -> Option<Arc<Credentials>>,
    ) -> Self {
        let proof = chain.map(|chain| {
            let proof = Arc::new(Proof {
                chain,
                shown,
                order: Order::default(),
            });
            if let Some(proofs) = proofs {
                proofs.add(&proof);
            }
            if newer().is_some_and(|newer| !newer.believe(&proof)) {
                proof.order.go();
            }
            proof
        });
        Self { stream, proof }
    }

    fn check(&self, cx: &Context<'_>) -> io::Result<()> {
        let Some(proof) = &self.proof else {
            return Ok(());
        };
        let words = "the peer's certificate is no longer trusted";
        proof.order.obey(cx, words)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Proven<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Proven<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
