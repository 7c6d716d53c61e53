//! Sessions: the leased identity that holds locks.
//!
//! Invariant: a session counts as alive only if a confirmed keep-alive was sent less than a TTL
//! ago, by this process's clock. The cluster counts the TTL from when that keep-alive arrived,
//! which is later; so the holder of a lock knows that it is lost before anybody else can get it
//! (Gray and Cheriton, "Leases", SOSP 1989).

mod acks;
mod core;
mod keeper;
mod lease;
mod link;
mod links;
mod pending;
mod reply;
mod room;
mod secret;
mod shared;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use lockstep_model::id::{Priority, SessionId};
use lockstep_proto::session::v1::OpenSessionRequest;

pub(crate) use self::{
    lease::RATE_MARGIN,
    pending::{Hold, Outcome, Work, changed_token},
    reply::Reply,
    shared::Handle,
};
use crate::{
    client::Client,
    error::{CloseError, Loss, Reason, RequestError},
    labels::with_origin,
    lease_time::LeaseTime,
    placement::Key,
};

/// The options of a new session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionOptions {
    /// How long the session survives without contact to its client: 1 s to 1 h, in whole
    /// milliseconds. Default 10 s.
    pub ttl: Duration,
    /// Free text shown by `lockstepctl session ls`: at most 16 labels, 64 bytes a key, 256 a value. `host` and
    /// `process` are added where they are missing.
    pub labels: BTreeMap<String, String>,
    /// A deadlock is broken by failing the wait with the lowest priority. Default 0.
    pub priority: Priority,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(10),
            labels: BTreeMap::new(),
            priority: Priority(0),
        }
    }
}

/// The state of a session, as far as this process can know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// It lives.
    Alive {
        /// The session is lost unless the cluster confirms a keep-alive within this time.
        remaining: Duration,
    },
    /// The session is over, and everything it held is released.
    Lost(Loss),
}

/// An open session. It keeps itself alive in the background. Clones are handles of the same
/// session; dropping the last handle and the last guard closes it.
#[derive(Clone)]
pub struct Session {
    handle: Arc<Handle>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id())
            .field("state", &self.state())
            .finish()
    }
}

impl Client {
    /// Opens a session. It keeps itself alive until it is closed or dropped.
    ///
    /// # Errors
    /// If an option is out of bounds, or the cluster does not answer.
    pub async fn open_session(&self, options: SessionOptions) -> Result<Session, RequestError> {
        let request = OpenSessionRequest {
            ttl_ms: whole_millis(options.ttl),
            labels: with_origin(options.labels).into_iter().collect(),
            priority: options.priority.0,
        };
        // A repeated request may open a second session; the first then expires unused.
        let (opened, sent) = self
            .call(&Key::Any, |address| {
                let (mut service, request) = (self.channels().sessions(&address), request.clone());
                async move {
                    let sent = LeaseTime::now();
                    let response = service.open_session(request).await?;
                    Ok((response.into_inner(), sent))
                }
            })
            .await?;
        let id = SessionId(opened.session_id);
        let ttl = Duration::from_millis(opened.ttl_ms);
        Ok(Session {
            handle: Handle::start(
                self.clone(),
                id,
                secret::Secret(opened.session_secret),
                ttl,
                sent,
            ),
        })
    }
}

impl Session {
    /// What its requests keep open.
    pub(crate) const fn handle(&self) -> &Arc<Handle> {
        &self.handle
    }

    /// Its id.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.handle.id()
    }

    /// Its current state.
    #[must_use]
    pub fn state(&self) -> SessionState {
        self.handle.state()
    }

    /// For a holder that stops its work `head_start` before the lease ends: sends each keep-alive that much earlier, so
    /// that the work survives as long a failover as the session otherwise does. Keep-alives come at most four times
    /// as often. The lease itself stays as it is.
    pub fn renew_early(&self, head_start: Duration) {
        self.handle.renew_early(head_start);
    }

    /// Resolves when the session is over. Does not borrow this handle.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + 'static + use<> {
        self.handle.lost()
    }

    /// Ends the session: all its guards are lost at once, operations in flight fail, and the
    /// cluster releases everything that it held. This continues in the background even if the
    /// future is dropped.
    ///
    /// # Errors
    /// If it was lost before, or if the cluster did not answer within the request timeout; the
    /// session then ends with its TTL.
    pub async fn close(&self) -> Result<(), CloseError> {
        if let Some(loss) = self.handle.end(Loss::Closed) {
            return Err(CloseError::SessionLost(loss));
        }
        let closing = self.handle.close();
        let Some(closed) = self.handle.in_background(closing).await else {
            return Err(CloseError::SessionLost(Loss::Closed));
        };
        match closed {
            Ok(_) => Ok(()),
            // A close that had to be repeated finds what it did before.
            Err(RequestError::Refused(error))
                if matches!(
                    error.reason,
                    Reason::SessionClosed | Reason::SessionNotFound
                ) =>
            {
                Ok(())
            }
            Err(RequestError::Refused(error)) if error.reason == Reason::SessionExpired => {
                Err(CloseError::SessionLost(Loss::Ended {
                    reason: error.reason,
                    message: error.message,
                }))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// A duration on the wire, rounded up so that none becomes 0, which means a default there.
fn whole_millis(duration: Duration) -> u64 {
    let millis = duration.as_nanos().div_ceil(1_000_000).max(1);
    u64::try_from(millis).unwrap_or(u64::MAX)
}
