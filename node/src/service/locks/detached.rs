//! Acquires in a task of its own.
//!
//! Invariant: if the caller of an acquisition without a serial goes away, the acquisition is
//! cancelled, and released if it was granted meanwhile. What cannot be undone at once is undone by
//! the same task as soon as the shards have leaders.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use lockstep_model::{
    Refusal, Serial, SessionId, SessionRefusal, ShardId, locks::reply::Grant, request::RequestId,
};
use tokio::{sync::oneshot, time::sleep};

use super::{
    acquire::{Acquisition, Failed, Undo, acquire, undo, undo_of},
    operation,
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    telemetry::traces::Span,
};

/// Most acquisitions that wait for a shard's leader in order to be undone. Any others end with
/// their sessions.
const MAX_UNDOING: usize = 1_024;
/// Pause before a shard is asked again that did not answer, or did not know the wait.
const AGAIN: Duration = Duration::from_secs(1);

/// Those that wait.
static UNDOING: AtomicUsize = AtomicUsize::new(0);

/// Acquires the locks, and returns the grants in the order of the request.
///
/// # Errors
/// As [`acquire`].
pub async fn detached(router: Arc<Router>, acquisition: Acquisition) -> Result<Vec<Grant>, Fault> {
    let RequestId {
        session, serial, ..
    } = acquisition.request;
    if !serial.is_ephemeral() {
        let outcome = acquire(&router, acquisition).await;
        return outcome.map_err(|failed| failed.fault);
    }
    let shards: BTreeSet<ShardId> = acquisition
        .locks
        .iter()
        .map(|spec| router.directory().shard_of_lock(&spec.name))
        .collect();
    let (result, answered) = oneshot::channel();
    let (present, gone) = oneshot::channel::<()>();
    let span = Span::current();
    tokio::spawn(async move {
        let mut acquiring = Box::pin(span.around(acquire(&router, acquisition)));
        let outcome = tokio::select! {
            outcome = &mut acquiring => Some(outcome),
            // The caller's end is dropped: it went away.
            _ = gone => None,
        };
        let outcome = match outcome {
            Some(outcome) => outcome,
            None => cancelled(acquiring, &router, (session, serial), &shards).await,
        };
        let (outcome, mut left) = match outcome {
            Ok(grants) => (Ok(grants), Undo::new()),
            Err(Failed { fault, left }) => (Err(fault), left),
        };
        if let Err(Ok(grants)) = result.send(outcome) {
            let shard_of = |grant: &Grant| router.directory().shard_of_lock(&grant.name);
            left = undo_of(grants.into_iter().map(|grant| (shard_of(&grant), grant)));
        }
        undo_in_the_end(&router, session, serial, left).await;
    });
    let outcome = answered.await.unwrap_or_else(|_| {
        Err(Fault::unavailable(
            Reason::ShuttingDown,
            "this node is stopping",
        ))
    });
    drop(present);
    outcome
}

/// Cancels an acquisition until it has ended: on its way from one shard to the next it waits in neither, and would
/// then wait with nobody to cancel it.
pub(super) async fn cancelled<T>(
    mut acquiring: impl Future<Output = T> + Unpin,
    router: &Router,
    (session, serial): (SessionId, Serial),
    shards: &BTreeSet<ShardId>,
) -> T {
    loop {
        let cancel = async {
            let cancelled = operation::cancel(router, session, serial, shards.iter().copied());
            if let Err(fault) = cancelled.await {
                tracing::debug!(%session, %serial, reason = %fault.reason, "not cancelled yet");
            }
            sleep(AGAIN).await;
        };
        tokio::select! {
            outcome = &mut acquiring => return outcome,
            () = cancel => {}
        }
    }
}

/// Undoes what is left, and repeats this until every shard has answered. A shard that knows of the
/// session's end counts too.
async fn undo_in_the_end(router: &Router, session: SessionId, serial: Serial, mut left: Undo) {
    let refusal = Refusal::Session(SessionRefusal::Abandoned { serial: serial.0 });
    let mut turn = 0;
    while !left.is_empty() {
        if turn > 0 {
            if turn == 1 && UNDOING.fetch_add(1, Ordering::Relaxed) >= MAX_UNDOING {
                UNDOING.fetch_sub(1, Ordering::Relaxed);
                tracing::warn!(%session, %serial, "too many abandoned acquisitions: this one ends with its session");
                return;
            }
            sleep(AGAIN).await;
        }
        turn += 1;
        let fault;
        (left, fault) = undo(router, session, serial, left, &refusal).await;
        if let Some(fault) = fault {
            tracing::debug!(%session, %serial, reason = %fault.reason, "not undone yet");
        }
    }
    if turn > 1 {
        UNDOING.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        LockName, Mode, Owner, Value,
        locks::command::LockSpec,
        request::{AckedRanges, Wait},
    };
    use tokio::time::timeout;

    use super::*;
    use crate::server::replica_host::tests::Alone;

    /// Far longer than anything takes.
    const PATIENCE: Duration = Duration::from_secs(20);

    fn acquisition(session: u64, serial: Serial) -> Acquisition {
        let lock = LockSpec {
            name: LockName::new("l").unwrap(),
            mode: Mode::Exclusive,
        };
        Acquisition {
            request: RequestId {
                session: SessionId(session),
                serial,
                acked_below: Serial(0),
                acked: AckedRanges::NONE,
            },
            owner: Owner::default(),
            locks: vec![lock],
            wait: Wait::Forever,
            value: Value::EMPTY,
        }
    }

    /// It begins to wait in the next shard just after that was asked to cancel it.
    #[tokio::test]
    async fn an_acquisition_between_two_shards_is_cancelled_too() {
        let alone = Alone::start().await;
        for session in [1, 2] {
            alone.open_session(SessionId(session)).await;
        }
        let held = acquire(&alone.router, acquisition(1, Serial(1))).await;
        assert_eq!(held.unwrap().len(), 1);
        let before = alone.applied();
        let serial = Serial(Serial::FIRST_EPHEMERAL.0 + 7);
        let acquiring = Box::pin(async {
            while alone.applied() == before {
                sleep(Duration::from_millis(5)).await;
            }
            acquire(&alone.router, acquisition(2, serial)).await
        });
        let shards = alone.router.directory().data_shards().collect();
        let request = (SessionId(2), serial);
        let cancelled = cancelled(acquiring, &alone.router, request, &shards);
        let outcome = timeout(PATIENCE, cancelled).await;
        let failed = outcome.expect("it waits for ever").unwrap_err();
        assert_eq!(failed.fault.reason.as_str(), "CANCELLED");
    }
}
