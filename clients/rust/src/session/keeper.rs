//! The task that keeps a session alive.
//!
//! Invariant: it acts no later than the core asks for, and whenever the cluster changes. On a
//! machine that slept it may be late by what was left of its timer; anybody who asks for the
//! session's state meanwhile gets an answer by the clock.

use std::sync::Arc;

use tokio::time::sleep;

use super::shared::Shared;

/// Runs until the session is over.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut placement = shared.client().watch_placement();
    while let Some(wake) = shared.with(|core, now| core.tick(now)) {
        tokio::select! {
            () = sleep(wake.left()) => {}
            () = shared.early() => {}
            Ok(()) = placement.changed() => {
                let latest = Arc::clone(&placement.borrow_and_update());
                shared.with(|core, now| core.follow(latest, now));
            }
        }
    }
}
