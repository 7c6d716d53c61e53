//! A message that a consumer has: from its delivery until the cluster has confirmed what became of it.
//!
//! Invariant: whoever waits for an answer gets one, at the latest when the lease is over.

use std::time::Duration;

use lockstep_proto::queue::v1::{self as wire, settlement};
use tokio::sync::{oneshot, watch};

use super::attempt::Attempt;
use crate::{
    error::{Reason, ServerError},
    lease_time::LeaseTime,
    queues::{error::SettleError, to_millis},
};

/// What becomes of a message.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::queues) enum Verdict {
    Ack,
    /// An acknowledgement that publishes this.
    FollowUp(Box<wire::FollowUp>),
    /// With the error text, as the next two; empty for none.
    Nack(Duration, String),
    Backoff(String),
    Reject(String),
    GiveBack,
}

/// A lease as far as is known here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::queues) enum Lease {
    Until(LeaseTime),
    Lost,
}

impl Lease {
    pub(in crate::queues) fn holds(&self) -> bool {
        match self {
            Self::Until(end) => LeaseTime::now() < *end,
            Self::Lost => false,
        }
    }
}

/// A message that the cluster has leased to this consumer.
pub(super) struct Held {
    /// Then the lease is over, unless it is extended.
    pub(super) until: LeaseTime,
    /// None if its queue has no attempt timeout.
    pub(super) attempt: Option<Attempt>,
    pub(super) state: State,
}

pub(super) enum State {
    /// Somebody handles it, or will.
    Handled {
        /// When the lease is to be extended; none while that is under way.
        extend: Option<LeaseTime>,
        lease: watch::Sender<Lease>,
    },
    /// It was said what becomes of it, and the cluster has not confirmed that.
    Settled {
        verdict: Verdict,
        told: Option<oneshot::Sender<Result<(), SettleError>>>,
        /// True if the cluster may have heard it without an answer coming.
        in_doubt: bool,
    },
}

impl Held {
    /// It is said what becomes of it. With an attempt timeout, that is repeated until `patience` at least: the lease may be
    /// about to end, but a shard that has lost its leader meanwhile keeps it a little longer.
    pub(super) fn conclude(
        &mut self,
        verdict: Verdict,
        told: Option<oneshot::Sender<Result<(), SettleError>>>,
        patience: LeaseTime,
    ) {
        if self.attempt.is_some() {
            self.until = self.until.max(patience);
        }
        self.state = State::Settled {
            verdict,
            told,
            in_doubt: false,
        };
    }

    /// The lease is over.
    pub(super) fn end(self) {
        match self.state {
            State::Handled { lease, .. } => {
                lease.send_replace(Lease::Lost);
            }
            State::Settled { told, .. } => answer(told, Err(SettleError::UnknownOutcome)),
        }
    }
}

impl Verdict {
    pub(super) fn to_wire(&self) -> settlement::Verdict {
        match self {
            Self::Ack => settlement::Verdict::Ack(wire::Ack {}),
            Self::FollowUp(it) => settlement::Verdict::FollowUp(wire::FollowUp::clone(it)),
            Self::Nack(delay, error) => settlement::Verdict::Nack(wire::Nack {
                delay_ms: to_millis(*delay),
                error: error.clone(),
                backoff: false,
            }),
            Self::Backoff(error) => settlement::Verdict::Nack(wire::Nack {
                delay_ms: 0,
                error: error.clone(),
                backoff: true,
            }),
            Self::Reject(error) => settlement::Verdict::Reject(wire::Reject {
                error: error.clone(),
            }),
            Self::GiveBack => settlement::Verdict::GiveBack(wire::GiveBack {}),
        }
    }
}

/// What the answer to a settlement means for whoever waits for it.
pub(super) fn outcome(error: Option<ServerError>, in_doubt: bool) -> Result<(), SettleError> {
    match error {
        None => Ok(()),
        // The first time may have done it.
        Some(error) if error.reason == Reason::LeaseLost && in_doubt => {
            Err(SettleError::UnknownOutcome)
        }
        Some(error) if error.reason == Reason::LeaseLost => Err(SettleError::LeaseLost),
        Some(error) => Err(error.into()),
    }
}

/// Tells whoever waits for it what became of a settlement.
pub(super) fn answer(
    told: Option<oneshot::Sender<Result<(), SettleError>>>,
    result: Result<(), SettleError>,
) {
    if let Some(told) = told {
        // Whoever does not wait any more need not know.
        let _nobody = told.send(result);
    }
}
