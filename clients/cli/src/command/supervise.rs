//! Runs a command under something that is held.
//!
//! Invariant: its [supervisor](crate::supervisor) ends it before the session's lease or the hold's time limit is over.

use std::time::Duration;

use lockstep_client::{FencingToken, Session, SessionState};
use tokio::time::{Instant, sleep_until};

use crate::{
    args::Supervised,
    boot_time::BootTime,
    child::{Child, Outcome, signals::Signals},
    exit::{Failure, SIGNAL_BASE},
    supervisor::{Ended, GRACE, Lease},
};

/// The shortest time between two looks at the lease.
const MIN_LOOK: Duration = Duration::from_millis(10);
/// The longest one.
const MAX_LOOK: Duration = Duration::from_secs(1);
/// How long after its time a supervisor that has not ended the command is given up.
const SUPERVISOR_PATIENCE: Duration = Duration::from_secs(1);
/// By how much the supervisor's coarser clock may end a command early.
const CLOCK_SLACK: Duration = Duration::from_millis(500);

/// A command, and what it runs under.
pub(crate) struct Supervision<'a> {
    pub(crate) terms: &'a Supervised,
    /// What is held, in words.
    pub(crate) what: String,
    pub(crate) session: &'a Session,
    pub(crate) token: FencingToken,
    /// The time until the hold's limit, if it has one.
    pub(crate) time_left: &'a (dyn Fn() -> Option<Duration> + Sync),
}

impl Supervision<'_> {
    /// Runs the command to its end.
    pub(crate) async fn run(
        &self,
        mut environment: Vec<(&'static str, String)>,
        signals: &mut Signals,
    ) -> Result<u8, Failure> {
        self.session.renew_early(Lease::head_start(self.terms.ttl));
        let lease = self.lease()?;
        environment.extend([
            ("LOCKSTEP_TOKEN", self.token.to_string()),
            ("LOCKSTEP_SESSION", self.session.id().to_string()),
        ]);
        let child = Child::start(&self.terms.command, environment, self.what.clone(), lease);
        let child = child.map_err(|error| {
            Failure::Other(format!("cannot start a supervisor of the command: {error}"))
        })?;
        let ended = self.guard(child, signals).await;
        let what = &self.what;
        let is_overdue = self
            .limit()
            .is_some_and(|(left, grace)| left <= grace + CLOCK_SLACK);
        match (ended, self.session.state()) {
            (Outcome::NotStarted(words), _) => Err(Failure::Other(format!(
                "the command was not started: {words}"
            ))),
            (_, SessionState::Lost(loss)) => {
                Err(Failure::LockLost(format!("{what} was lost: {loss}")))
            }
            (Outcome::EndedForLoss, SessionState::Alive { .. }) if is_overdue => {
                Err(Failure::LockLost(format!(
                    "{what} has reached its --max-hold, so the command was ended"
                )))
            }
            (Outcome::EndedForLoss, SessionState::Alive { .. }) => Err(Failure::LockLost(format!(
                "{what} would have been lost: no node confirmed it in time, so the command was ended before"
            ))),
            (Outcome::Unsupervised, SessionState::Alive { .. }) => Err(Failure::Other(
                "the command's supervisor was killed, and so was the command".to_owned(),
            )),
            (Outcome::Ended(ended), SessionState::Alive { .. }) => Ok(code(ended)),
        }
    }

    /// The time until the hold's limit, and how much of it is for the command to stop in.
    fn limit(&self) -> Option<(Duration, Duration)> {
        Some(((self.time_left)()?, (self.terms.max_hold? / 20).min(GRACE)))
    }

    /// Until when it is known to be held.
    fn lease(&self) -> Result<Lease, Failure> {
        // In this order, so that what happens in between makes it shorter.
        let now = BootTime::now()
            .map_err(|error| Failure::Other(format!("cannot tell the time: {error}")))?;
        match self.session.state() {
            SessionState::Alive { remaining } => {
                let lease = Lease::new(now, remaining, self.terms.ttl);
                Ok(self.limit().map_or(lease, |(left, grace)| {
                    lease.ending_by(now.after(left), grace)
                }))
            }
            SessionState::Lost(loss) => Err(Failure::LockLost(format!(
                "{} was lost before the command was started: {loss}",
                self.what
            ))),
        }
    }

    /// When to look at the lease again: ever sooner as the command's time runs out, so that the supervisor hears
    /// of a renewal that comes at the last moment.
    fn next_look(&self) -> Instant {
        let ttl = self.terms.ttl;
        let left = match self.session.state() {
            SessionState::Alive { remaining } => remaining.saturating_sub(Lease::head_start(ttl)),
            SessionState::Lost(_) => Duration::ZERO,
        };
        Instant::now() + (left / 10).clamp(MIN_LOOK, MAX_LOOK)
    }

    /// Tells the supervisor what it has to know, until the command has ended.
    async fn guard(&self, mut child: Child, signals: &mut Signals) -> Outcome {
        let lost = self.session.lost();
        tokio::pin!(lost);
        let mut look = Instant::now();
        let mut overdue = None;
        loop {
            tokio::select! {
                biased;
                _ = &mut lost, if overdue.is_none() => {
                    child.lost();
                    overdue = Some(Instant::now() + GRACE + SUPERVISOR_PATIENCE);
                }
                () = sleep_until(overdue.unwrap_or_else(Instant::now)), if overdue.is_some() => {
                    child.give_supervisor_up();
                    overdue = Some(Instant::now() + SUPERVISOR_PATIENCE);
                }
                ended = child.ended() => return ended,
                number = signals.any() => child.signal(number),
                () = sleep_until(look), if overdue.is_none() => {
                    look = self.next_look();
                    if let Ok(lease) = self.lease() {
                        child.renewed(lease);
                    }
                }
            }
        }
    }
}

fn code(ended: Ended) -> u8 {
    match ended {
        Ended::Exited(code) => code,
        Ended::Killed(signal) => SIGNAL_BASE.saturating_add(signal),
    }
}
