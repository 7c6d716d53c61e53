//! A hold that somebody has to release: the core of every guard.
//!
//! Invariant: it is released exactly once: by [`ActiveHold::release`], when dropped, or with its
//! session.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use lockstep_model::id::{FencingToken, SessionId};
use lockstep_proto::lock::v1::{
    LimitHoldRequest, ReleaseOperation, RenewOperation, lock_service_client::LockServiceClient,
    operation_result::Result as Answer,
};
use tokio::time::sleep;
use tonic::{Response, Status};

use crate::{
    channels::Service,
    client::Effect,
    error::{Failure, Loss, Reason, ReleaseError, RenewError, unexpected},
    lease_time::LeaseTime,
    locks::task_owner::Claim,
    millis::to_millis,
    placement::Key,
    session::{Handle, Hold, RATE_MARGIN, Reply, SessionState, Work},
};

/// Timers stand still while the machine sleeps, so a deadline is compared with the clock at least this often.
const MAX_SLEEP: Duration = Duration::from_secs(1);
const OVERDUE: &str = "it was held for longer than max_hold allows";

fn overdue() -> Loss {
    Loss::Ended {
        reason: Reason::StaleToken,
        message: OVERDUE.to_owned(),
    }
}

/// Tells whether a hold's session or time is over, without borrowing its guard.
#[derive(Clone)]
pub struct HoldMonitor {
    handle: Arc<Handle>,
    /// When it counts as lost because of its time limit.
    deadline: Option<LeaseTime>,
}

impl HoldMonitor {
    /// Why the hold is lost, if it is. Checks the clock.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        match self.handle.state() {
            SessionState::Lost(loss) => Some(loss),
            SessionState::Alive { .. } => self.is_overdue().then(overdue),
        }
    }

    fn is_overdue(&self) -> bool {
        self.deadline.map(LeaseTime::left) == Some(Duration::ZERO)
    }

    /// Resolves when the hold is lost.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + 'static + use<> {
        let (session_lost, deadline) = (self.handle.lost(), self.deadline);
        async move {
            let Some(deadline) = deadline else {
                return session_lost.await;
            };
            let time_over = async {
                while !deadline.left().is_zero() {
                    sleep(deadline.left().min(MAX_SLEEP)).await;
                }
            };
            tokio::select! {
                loss = session_lost => loss,
                () = time_over => overdue(),
            }
        }
    }
}

/// A hold, and the session that has it.
pub(crate) struct ActiveHold {
    pub(crate) monitor: HoldMonitor,
    hold: Hold,
    /// Whether there is something to release.
    held: bool,
    claim: Option<Claim>,
}

/// The methods of guards that tell about their hold.
macro_rules! hold_facts {
    () => {
        /// The name of the lock, semaphore or election.
        #[must_use]
        pub fn name(&self) -> &str {
            self.hold.name()
        }

        /// The fencing token: greater than that of every earlier grant under this name.
        #[must_use]
        pub fn token(&self) -> lockstep_model::id::FencingToken {
            self.hold.token()
        }

        /// The session that holds it.
        #[must_use]
        pub fn session_id(&self) -> lockstep_model::id::SessionId {
            self.hold.session_id()
        }

        /// False once it is known to be lost. Checks the clock, so the answer is right even if the
        /// background tasks have had no chance to run.
        #[must_use]
        pub fn is_held(&self) -> bool {
            self.hold.is_held()
        }

        /// How long until it is lost because of `max_hold`; none without that.
        #[must_use]
        pub fn time_left(&self) -> Option<std::time::Duration> {
            self.hold.time_left()
        }

        /// Resolves when it is lost because its session or its time is over. Does not borrow the guard.
        pub fn lost(&self) -> impl Future<Output = $crate::Loss> + Send + 'static + use<> {
            self.hold.monitor.lost()
        }

        #[doc(hidden)]
        #[must_use]
        pub fn monitor(&self) -> $crate::locks::active_hold::HoldMonitor {
            self.hold.monitor.clone()
        }

        /// Runs a future that needs it, such as the work that a lock protects. If it is lost because its
        /// session or its time is over, the future is dropped at its next `await`, and is not polled again even if the
        /// whole process was paused. What the future has spawned goes on.
        ///
        /// # Errors
        /// If it was lost before the future was done. The future does not begin unless [`Self::is_held`].
        pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, $crate::Loss> {
            self.hold.run(work).await
        }
    };
}
pub(crate) use hold_facts;

impl ActiveHold {
    /// `holds` is what the server says: 0 where nothing is held.
    pub(crate) const fn new(handle: Arc<Handle>, hold: Hold, holds: u32) -> Self {
        Self {
            monitor: HoldMonitor {
                handle,
                deadline: None,
            },
            hold,
            held: holds > 0,
            claim: None,
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.hold.name.as_str()
    }

    pub(crate) const fn token(&self) -> FencingToken {
        self.hold.token
    }

    pub(crate) fn session_id(&self) -> SessionId {
        self.monitor.handle.id()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.loss().is_none()
    }

    fn loss(&self) -> Option<Loss> {
        self.monitor.loss().or_else(|| {
            (!self.held).then(|| Loss::Ended {
                reason: Reason::StaleToken,
                message: format!("{:?} is no longer held under its token", self.name()),
            })
        })
    }

    pub(crate) fn time_left(&self) -> Option<Duration> {
        self.monitor.deadline.map(LeaseTime::left)
    }

    /// Counts it as its task's until it is dropped.
    pub(crate) fn keep(&mut self, claim: Claim) {
        self.claim = Some(claim);
    }

    pub(crate) fn session_secret(&self) -> Vec<u8> {
        self.monitor.handle.secret()
    }

    /// Makes a unary call about the hold that is safe to repeat.
    pub(crate) async fn call<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, Failure> {
        let (client, key) = (
            self.monitor.handle.client(),
            Key::Lock(self.hold.name.clone()),
        );
        Ok(client
            .unary_for(
                self.request_timeout(),
                &key,
                Effect::Change,
                method,
                request,
            )
            .await?)
    }

    /// Has the cluster end the hold after some time. The cluster starts counting after this process has.
    pub(crate) async fn limit(&mut self, max_hold: Duration) -> Result<(), Failure> {
        self.monitor.deadline = Some(LeaseTime::now() + (max_hold - max_hold / RATE_MARGIN));
        let request = LimitHoldRequest {
            session_id: self.session_id().0,
            session_secret: self.session_secret(),
            name: self.name().to_owned(),
            token: self.token().0,
            max_hold_ms: to_millis(max_hold),
        };
        self.call(LockServiceClient::limit_hold, request).await?;
        Ok(())
    }

    pub(crate) async fn run<F: Future>(&self, work: F) -> Result<F::Output, Loss> {
        let (mut work, mut lost) = (pin!(work), pin!(self.monitor.lost()));
        poll_fn(|context| {
            // By the clock: after a pause the session's own task may be late to notice.
            if let Some(loss) = self.loss() {
                return Poll::Ready(Err(loss));
            }
            match lost.as_mut().poll(context) {
                Poll::Ready(loss) => Poll::Ready(Err(loss)),
                Poll::Pending => work.as_mut().poll(context).map(Ok),
            }
        })
        .await
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.monitor.handle.client().request_timeout()
    }

    /// Starts an operation on the hold.
    pub(crate) async fn submit(
        &self,
        work: Work,
        patience: Option<Duration>,
    ) -> Result<Reply, Failure> {
        let key = Key::Lock(self.hold.name.clone());
        self.monitor.handle.submit(work, key, patience).await
    }

    /// Records that it is now held under another token.
    pub(crate) const fn exchange(&mut self, token: FencingToken) {
        self.hold.token = token;
    }

    /// Records what a failure says about the hold.
    pub(crate) fn failed(&mut self, failure: &Failure) {
        self.held &= !failure.is_stale();
    }

    /// Leaves the release to the caller, if there is something to release.
    pub(crate) fn let_go(&mut self) -> Option<Hold> {
        std::mem::take(&mut self.held).then(|| self.hold.clone())
    }

    /// Releases one hold, and returns how many its owner has left. If the future is dropped, the
    /// release continues.
    pub(crate) async fn release(&mut self) -> Result<u32, ReleaseError> {
        if !self.held {
            return Err(ReleaseError::StaleToken {
                message: format!("{:?} was lost before it was released", self.name()),
            });
        }
        let was_overdue = self.monitor.is_overdue();
        let work = Work::Release(ReleaseOperation {
            name: self.name().to_owned(),
            token: self.hold.token.0,
        });
        let reply = self.submit(work, Some(self.request_timeout())).await?;
        // From here on the release continues by itself.
        self.held = false;
        let answer = reply.await;
        if was_overdue {
            return Err(ReleaseError::StaleToken {
                message: OVERDUE.to_owned(),
            });
        }
        match answer? {
            Answer::Released(released) => Ok(released.holds),
            Answer::Granted(_)
            | Answer::Renewed(_)
            | Answer::Downgraded(_)
            | Answer::Proclaimed(_)
            | Answer::Error(_) => Err(ReleaseError::Other(unexpected("something else"))),
        }
    }

    /// Confirms with the cluster that it is held under this token.
    pub(crate) async fn renew(&mut self) -> Result<(), RenewError> {
        let work = Work::Renew(RenewOperation {
            name: self.name().to_owned(),
            token: self.hold.token.0,
        });
        let reply = self.submit(work, Some(self.request_timeout())).await?;
        match reply.await {
            _ if self.monitor.is_overdue() => Err(RenewError::StaleToken {
                message: OVERDUE.to_owned(),
            }),
            Ok(Answer::Renewed(_)) => Ok(()),
            Ok(
                Answer::Granted(_)
                | Answer::Released(_)
                | Answer::Downgraded(_)
                | Answer::Proclaimed(_)
                | Answer::Error(_),
            ) => Err(RenewError::Other(unexpected("something else"))),
            Err(failure) => {
                self.failed(&failure);
                Err(failure.into())
            }
        }
    }
}

impl Drop for ActiveHold {
    fn drop(&mut self) {
        if let Some(hold) = self.let_go() {
            self.monitor.handle.release_in_background(hold);
        }
    }
}
