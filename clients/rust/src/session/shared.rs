//! What a session's handles, guards and tasks share.
//!
//! Invariant: the core is locked only for short, synchronous steps. After each of them the actions
//! that it asks for are carried out, such as opening streams or waking the keeper.

use std::{fmt, sync::Arc, time::Duration};

use lockstep_model::id::SessionId;
use parking_lot::Mutex;
use tokio::{
    runtime,
    sync::{Notify, oneshot, watch},
    time::timeout,
};

use super::{
    SessionState,
    core::{Core, Submission},
    keeper, link,
    pending::{Hold, Sink, Work},
    reply::Reply,
    room::Room,
    secret::Secret,
};
use crate::{
    client::{Client, Release},
    error::{Failure, Loss, RequestError},
    lease_time::LeaseTime,
    placement::Key,
    trace::traceparent,
};

/// The state of a session, and its surroundings.
pub(crate) struct Shared {
    id: SessionId,
    client: Client,
    secret: Secret,
    core: Mutex<Core>,
    /// Wakes the keeper before its time.
    early: Notify,
    /// Bounds what is under way; closed when the session is over.
    room: Arc<Room>,
    loss: watch::Receiver<Option<Loss>>,
    /// Guards may be dropped outside of the runtime.
    runtime: runtime::Handle,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("id", &self.id).finish()
    }
}

impl Shared {
    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    pub(super) async fn early(&self) {
        self.early.notified().await;
    }

    /// Takes a step, and does what it asks for.
    pub(super) fn with<T>(self: &Arc<Self>, step: impl FnOnce(&mut Core, LeaseTime) -> T) -> T {
        let mut core = self.core.lock();
        let out = step(&mut core, LeaseTime::now());
        let openings = core.take_openings();
        let lost_nodes = core.take_lost_nodes();
        let early = core.is_early() || !openings.is_empty();
        drop(core);
        for address in lost_nodes {
            self.client.suspect(&address);
        }
        for opening in openings {
            self.runtime.spawn(link::run(Arc::clone(self), opening));
        }
        if early {
            self.early.notify_one();
        }
        out
    }

    fn lost(&self) -> impl Future<Output = Loss> + Send + 'static + use<> {
        let mut loss = self.loss.clone();
        async move {
            let lost = loss
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|loss| loss.clone());
            // The core sets it before it goes.
            lost.unwrap_or(Loss::Closed)
        }
    }
}

/// What keeps a session open: held by [`super::Session`]s and guards; the last one to go closes it.
pub(crate) struct Handle {
    shared: Arc<Shared>,
}

impl Handle {
    pub(super) fn start(
        client: Client,
        id: SessionId,
        secret: Secret,
        ttl: Duration,
        opened: LeaseTime,
    ) -> Arc<Self> {
        let core = Core::new(id, secret.clone(), ttl, opened, client.placement());
        let shared = Arc::new(Shared {
            id,
            client,
            secret,
            early: Notify::new(),
            room: core.room(),
            loss: core.watch_loss(),
            core: Mutex::new(core),
            runtime: runtime::Handle::current(),
        });
        tokio::spawn(keeper::run(Arc::clone(&shared)));
        Arc::new(Self { shared })
    }

    pub(crate) fn id(&self) -> SessionId {
        self.shared.id
    }

    pub(crate) fn client(&self) -> &Client {
        &self.shared.client
    }

    pub(crate) fn secret(&self) -> Vec<u8> {
        self.shared.secret.0.clone()
    }

    pub(crate) fn is_alive(&self) -> bool {
        matches!(self.state(), SessionState::Alive { .. })
    }

    /// How many more operations can start without waiting for others.
    pub(crate) fn free_slots(&self) -> usize {
        self.shared.room.available()
    }

    /// See [`Core::is_giving_up`].
    pub(crate) fn is_giving_up(&self, names: &[String]) -> bool {
        self.shared.core.lock().is_giving_up(names)
    }

    pub(super) fn renew_early(&self, head_start: Duration) {
        self.shared
            .with(|core, now| core.renew_early(head_start, now));
    }

    /// How the session stands now.
    pub(crate) fn state(&self) -> SessionState {
        match self.shared.with(Core::standing) {
            Ok(remaining) => SessionState::Alive { remaining },
            Err(loss) => SessionState::Lost(loss),
        }
    }

    /// Resolves when the session is over.
    pub(crate) fn lost(&self) -> impl Future<Output = Loss> + Send + 'static + use<> {
        self.shared.lost()
    }

    /// Ends the session here. The loss that came before, if any.
    pub(super) fn end(&self, loss: Loss) -> Option<Loss> {
        self.shared.with(|core, now| {
            let before = core.standing(now).err();
            core.lose(loss);
            before
        })
    }

    /// Ends the session in the cluster.
    pub(super) fn close(&self) -> impl Future<Output = Result<Duration, RequestError>> + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            let Shared {
                client, id, secret, ..
            } = &*shared;
            client.end_session(*id, &secret.0, Release::Now).await
        }
    }

    /// Runs a task of the session that goes on whatever becomes of whoever waits for it; none if the
    /// runtime has been shut down.
    pub(super) async fn in_background<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.shared.runtime.spawn(task).await.ok()
    }

    /// Starts an operation, once fewer than [`crate::config::MAX_IN_FLIGHT`] are under way.
    ///
    /// `patience` is how long its answer is awaited; without one, as long as the session lives.
    pub(crate) async fn submit(
        &self,
        work: Work,
        key: Key,
        patience: Option<Duration>,
    ) -> Result<Reply, Failure> {
        let started = LeaseTime::now();
        let deadline = patience.map(|patience| started + patience);
        let is_release = matches!(work, Work::Release(_));
        if self.shared.room.try_take(is_release).is_err() {
            self.wait_for_room(is_release, started, deadline).await?;
        }
        let (caller, answer) = oneshot::channel();
        let submission = Submission {
            traceparent: traceparent(&tracing::Span::current()).unwrap_or_default(),
            work,
            key,
            deadline,
            sink: Sink::Caller(caller),
        };
        let serial = self.shared.with(|core, now| core.submit(submission, now));
        Ok(Reply::new(Arc::clone(&self.shared), serial, answer))
    }

    /// Gives a hold back in the background.
    pub(crate) fn release_in_background(&self, hold: Hold) {
        self.shared.with(|core, now| core.release_hold(hold, now));
    }

    async fn wait_for_room(
        &self,
        is_release: bool,
        started: LeaseTime,
        deadline: Option<LeaseTime>,
    ) -> Result<(), Failure> {
        let taking = self.shared.room.take(is_release);
        let is_taken = match deadline {
            None => taking.await,
            Some(deadline) => {
                timeout(deadline.left(), taking)
                    .await
                    .map_err(|_| Failure::NoAnswer {
                        after: LeaseTime::now() - started,
                    })?
            }
        };
        if is_taken {
            return Ok(());
        }
        Err(Failure::Lost(self.lost().await))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.end(Loss::Closed).is_none() {
            let (id, closing) = (self.id(), self.close());
            self.shared.runtime.spawn(async move {
                // Best effort: what is not heard here comes by the TTL.
                if let Err(error) = closing.await {
                    tracing::debug!(session = %id, %error, "close after drop failed");
                }
            });
        }
    }
}
