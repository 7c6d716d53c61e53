//! Whether a replica that serves watches still keeps up with its shard's leader.
//!
//! A replica that is cut off, or lags, would report nothing and merely seem quiet. So while anybody
//! watches, the node regularly asks the leader how far the shard is, once for all watches of the
//! replica.
//!
//! Invariant: a watch ends within [`DEAF`] of the last answer, and at the next check if it lacks
//! what the leader had [`LAG`] ago.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use lockstep_model::Revision;
use parking_lot::Mutex;
use tokio::sync::watch;

/// A replica that lacks what the leader had this long ago does not keep up.
const LAG: Duration = Duration::from_millis(1_500);
/// A shard that has been silent for this long, which covers elections, does not serve.
const DEAF: Duration = Duration::from_secs(10);

/// The leader's last report.
#[derive(Clone, Copy, Debug)]
struct Report {
    at: Instant,
    revision: Revision,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It follows.
    Follows,
    /// The leader answers, but its changes do not arrive here.
    Behind,
    /// The leader does not answer.
    Deaf,
}

/// How far a shard's leader is, as last reported to this node. Polled while somebody listens.
#[derive(Debug, Default)]
pub struct LeaderProgress(Mutex<Weak<watch::Sender<Report>>>);

/// Where the leader's reports go.
#[derive(Debug)]
pub struct Reports(Arc<watch::Sender<Report>>);

/// Somebody who needs to know.
#[derive(Debug)]
pub struct Listener(watch::Receiver<Report>);

impl LeaderProgress {
    /// Listens. The first report is what the caller knows already. If nobody has listened so far,
    /// `poll` has the leader asked from now on.
    pub fn listen(&self, known: Revision, poll: impl FnOnce(Reports)) -> Listener {
        let mut running = self.0.lock();
        if let Some(sender) = running.upgrade() {
            return Listener(sender.subscribe());
        }
        let sender = Arc::new(watch::Sender::new(Report {
            at: Instant::now(),
            revision: known,
        }));
        *running = Arc::downgrade(&sender);
        let listener = Listener(sender.subscribe());
        poll(Reports(sender));
        listener
    }
}

impl Reports {
    /// Returns once nobody listens any more.
    pub async fn unheard(&self) {
        self.0.closed().await;
    }

    /// The leader has just answered.
    pub fn report(&self, revision: Revision) {
        let at = Instant::now();
        self.0.send_replace(Report { at, revision });
    }
}

impl Listener {
    /// The health of a replica that has applied the changes up to `applied`.
    #[must_use]
    pub fn health(&self, applied: Revision, now: Instant) -> Health {
        let report = *self.0.borrow();
        let ago = now.saturating_duration_since(report.at);
        if ago > DEAF {
            Health::Deaf
        } else if ago > LAG && applied < report.revision {
            Health::Behind
        } else {
            Health::Follows
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_lags_or_hears_nothing_is_found_out() {
        let began = Instant::now();
        let report = |at| Report {
            at,
            revision: Revision(7),
        };
        let sender = watch::Sender::new(report(began));
        let listener = Listener(sender.subscribe());
        let health = |applied, after| listener.health(Revision(applied), began + after);
        let moment = Duration::from_millis(1);
        assert_eq!(health(6, LAG), Health::Follows, "on its way");
        assert_eq!(health(6, LAG + moment), Health::Behind);
        assert_eq!(health(7, DEAF), Health::Follows);
        assert_eq!(health(7, DEAF + moment), Health::Deaf);
        sender.send_replace(report(began + DEAF));
        assert_eq!(health(7, DEAF + moment), Health::Follows);
    }
}
