//! The ends of the sessions that have streams on this node, so that their clients learn of them within a round
//! trip instead of at their next keep-alive.
//!
//! Invariant: the home of a session is asked once, however many streams the session has here, and however often
//! they come and go. A question cannot be taken back from another node, so it outlives its streams.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use lockstep_model::{Refusal, SessionId};
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::router::Router;

/// Pause before the home's leader is asked again.
const ASK_AGAIN: Duration = Duration::from_secs(1);

type Asked = Mutex<HashMap<SessionId, watch::Sender<Option<Refusal>>>>;

/// The sessions whose homes have been asked: at most those that live.
#[derive(Clone, Default)]
pub struct SessionEnds(Arc<Asked>);

impl SessionEnds {
    /// Waits until a session is over, or revoked; the refusal that says so. Once `stop` is cancelled nobody is told
    /// any more.
    pub async fn of(
        &self,
        session: SessionId,
        router: &Arc<Router>,
        stop: &CancellationToken,
    ) -> Refusal {
        let mut told = match self.0.lock().entry(session) {
            Entry::Occupied(asked) => asked.get().subscribe(),
            Entry::Vacant(place) => {
                let told = place.insert(watch::Sender::new(None)).subscribe();
                let asking = ask(Arc::clone(&self.0), session, Arc::clone(router));
                tokio::spawn(stop.clone().run_until_cancelled_owned(asking));
                told
            }
        };
        let end = told.wait_for(Option::is_some).await;
        match end.ok().and_then(|end| end.clone()) {
            Some(refusal) => refusal,
            None => std::future::pending().await,
        }
    }
}

/// Asks until there is an answer, or nobody is left who wants it.
async fn ask(asked: Arc<Asked>, session: SessionId, router: Arc<Router>) {
    loop {
        match router.await_end(session).await {
            Ok(refusal) => {
                if let Some(tell) = asked.lock().remove(&session) {
                    tell.send_replace(Some(refusal));
                }
                return;
            }
            Err(error) => {
                tracing::debug!(%session, %error, "cannot wait for the end of the session right now");
            }
        }
        if let Entry::Occupied(unanswered) = asked.lock().entry(session)
            && unanswered.get().receiver_count() == 0
        {
            unanswered.remove();
            return;
        }
        sleep(ASK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::{future::join_all, poll};
    use lockstep_model::{Command, SessionCommand, SessionRefusal, session::EndReason};

    use super::*;
    use crate::server::replica_host::tests::Alone;

    #[tokio::test]
    async fn a_home_is_asked_once_for_all_streams_of_a_session() {
        let alone = Alone::start().await;
        let session = SessionId(1);
        alone.open_session(session).await;
        let (ends, stop) = (SessionEnds::default(), CancellationToken::new());
        let streams = (0..20).map(|_| ends.of(session, &alone.router, &stop));
        let mut streams = Box::pin(join_all(streams));
        assert!(poll!(&mut streams).is_pending());
        while alone.replica.waiters.for_end_of(session) == 0 {
            sleep(Duration::from_millis(5)).await;
        }
        // They have gone, and come back.
        drop(streams);
        let streams = (0..20).map(|_| ends.of(session, &alone.router, &stop));
        let mut streams = Box::pin(join_all(streams));
        assert!(poll!(&mut streams).is_pending());
        assert_eq!(alone.replica.waiters.for_end_of(session), 1);

        let reason = EndReason::Closed;
        let end = Command::Session(SessionCommand::End { session, reason });
        alone.command(end).await.unwrap();
        let over = Refusal::Session(SessionRefusal::SessionEnded { session, reason });
        assert_eq!(streams.await, vec![over; 20]);
        assert!(ends.0.lock().is_empty());
    }
}
