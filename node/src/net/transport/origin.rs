//! Who is at the other end of an accepted connection, as far as its certificate tells.
//!
//! Invariant: it is decided once, when the connection opens, from the certificate alone.

use std::{net::SocketAddr, sync::Arc};

use lockstep_model::{
    meta::certificates::Fingerprint,
    subject::{Realm, Role, Subject},
};
use rustls::pki_types::CertificateDer;
use tokio::sync::Semaphore;
use tonic::Status;

use super::{connection::Order, hangup::Hangup, tls::subject_of, window::Window};
use crate::{error::fault::Fault, process::memory::Allowance};

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct Remote {
    /// Who it is.
    pub origin: Origin,
    /// Of the certificate that it has shown.
    pub fingerprint: Option<Fingerprint>,
    /// Where it is, for the audit log.
    pub address: Option<SocketAddr>,
    /// What it has left for streams inside of its streams.
    pub budget: Arc<Budget>,
    /// What it has sent that no handler has read.
    pub window: Arc<Window>,
    /// Of a connection that keeps its place once its caller is known.
    pub(super) order: Option<Arc<Order>>,
    /// Closes the connection.
    pub hangup: Arc<Hangup>,
}

/// Bounds for what HTTP/2 cannot see: streams that travel inside another stream, and calls that need no identity.
#[derive(Debug)]
pub struct Budget {
    /// Permits for such streams.
    pub streams: Arc<Semaphore>,
    /// Permits for bytes that they have not read yet.
    pub unread: Arc<Semaphore>,
    /// Permits for calls that anyone may make: health and reflection.
    pub open_calls: Arc<Semaphore>,
    /// The streams that even a full node admits, except those below.
    pub few_streams: Allowance,
    /// The same for the streams of sessions, also those inside another stream.
    pub few_sessions: Allowance,
    /// The same for calls with one answer, except those below.
    pub few_calls: Allowance,
    /// The same for calls and requests that keep or release something. They count apart, because the others may be waiting
    /// for them.
    pub few_releases: Allowance,
    /// The same for the other requests of session streams.
    pub few_operations: Allowance,
    /// The same for small requests that streams inside another stream have not read yet.
    pub few_unread: Allowance,
}

impl Budget {
    /// Twice a connection's streams, because those that have ended count until their end was sent.
    const STREAMS: usize = 32_768;
    /// As much as a connection's window.
    const UNREAD_BYTES: usize = 16 << 20;
    /// A watch of each service's health and some checks: together they cost about what the connection does.
    const OPEN_CALLS: usize = 16;
    /// An application's watches and producers.
    const FEW_STREAMS: usize = 8;
    /// As many as an application has threads.
    const FEW_CALLS: usize = 256;
    /// An operation on a few locks, decoded.
    const SMALL_REQUEST_BYTES: usize = 2 << 10;
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            streams: Arc::new(Semaphore::new(Self::STREAMS)),
            unread: Arc::new(Semaphore::new(Self::UNREAD_BYTES)),
            open_calls: Arc::new(Semaphore::new(Self::OPEN_CALLS)),
            few_streams: Allowance::new(Self::FEW_STREAMS, usize::MAX),
            few_sessions: Allowance::new(Self::FEW_CALLS, usize::MAX),
            few_calls: Allowance::new(Self::FEW_CALLS, usize::MAX),
            few_releases: Allowance::new(Self::FEW_CALLS, usize::MAX),
            few_operations: Allowance::new(Self::FEW_CALLS, usize::MAX),
            few_unread: Allowance::new(Self::FEW_CALLS, Self::SMALL_REQUEST_BYTES),
        }
    }
}

impl Remote {
    /// Of a request. The listener adds it to each; without it nobody is known.
    #[must_use]
    pub fn of(extensions: &http::Extensions) -> Self {
        extensions.get().cloned().unwrap_or_else(|| Self {
            origin: Origin::Anonymous,
            fingerprint: None,
            budget: Arc::default(),
            window: Arc::default(),
            address: None,
            order: None,
            hangup: Hangup::closed(),
        })
    }

    /// A call has proven who is there: the connection no longer has to make room for others.
    pub fn let_stay(&self) {
        if let Some(order) = &self.order {
            order.let_stay();
        }
    }
}

/// Who is at the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Nobody asked: this node does not require TLS.
    Unasked,
    /// Somebody who speaks plain text where TLS is spoken. He gets no answer but that.
    Plain,
    /// A client that may speak plain text, because a service mesh encrypts it. Unlike `Unasked`, never taken for a node.
    Mesh,
    /// Somebody who showed no certificate.
    Anonymous,
    /// The owner of a certificate of this cluster.
    Certified(Arc<Subject>),
    /// The owner of a certificate that our authorities signed, but that is not of this cluster: why not.
    Stranger(Arc<str>),
}

impl Origin {
    /// By the certificates that were shown in a handshake, and believed.
    pub(super) fn of(certificates: Option<&[CertificateDer<'_>]>, own: &Realm) -> Self {
        let Some(certificate) = certificates.and_then(<[_]>::first) else {
            return Self::Anonymous;
        };
        match subject_of(certificate) {
            Ok(subject) if subject.realm == *own => Self::Certified(Arc::new(subject)),
            Ok(subject) => {
                let words =
                    format!("your certificate is of {subject}, but this is a node of {own}");
                Self::Stranger(words.into())
            }
            Err(error) => Self::Stranger(error.to_string().into()),
        }
    }

    /// Whether the connection has TLS.
    #[must_use]
    pub const fn has_tls(&self) -> bool {
        match self {
            Self::Unasked | Self::Plain | Self::Mesh => false,
            Self::Anonymous | Self::Certified(_) | Self::Stranger(_) => true,
        }
    }

    /// Refuses whoever speaks plain text where he should not.
    ///
    /// # Errors
    /// With what to do about it.
    pub fn is_private(&self) -> Result<(), Fault> {
        if *self != Self::Plain {
            return Ok(());
        }
        Err(Fault::tls_required())
    }

    /// Lets nodes of this cluster in, and nobody else. With a name, only that node.
    ///
    /// # Errors
    /// With who it is instead.
    pub fn is_node(&self, named: Option<&str>) -> Result<(), Status> {
        self.is_private()?;
        let words = match self {
            Self::Unasked | Self::Plain => return Ok(()),
            Self::Mesh | Self::Anonymous => "a node shows its certificate".to_owned(),
            Self::Stranger(words) => words.to_string(),
            Self::Certified(subject) if subject.role != Role::Node => {
                format!("your certificate is of {subject}, which is no node")
            }
            Self::Certified(subject) => match named {
                Some(name) if name != subject.name() => {
                    format!(
                        "you say that you are node {name:?}, but your certificate is of {subject}"
                    )
                }
                Some(_) | None => return Ok(()),
            },
        };
        Err(Status::permission_denied(words))
    }
}
