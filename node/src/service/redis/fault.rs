//! Lockstep's refusals as Redis's errors.
//!
//! Invariant: `TRYAGAIN` is only said of a command that was surely not carried out.

use tonic::Code;

use super::reply::{Cause, Error};
use crate::{
    error::{fault::Fault, reason::Reason},
    telemetry::metrics,
};

const FULL: [Reason; 3] = [Reason::NamespaceFull, Reason::MemoryLow, Reason::DiskLow];
const TRANSIENT: [Reason; 6] = [
    Reason::ShuttingDown,
    Reason::Overloaded,
    Reason::NoLeader,
    Reason::NotInCluster,
    Reason::RightsNotReady,
    Reason::LimitExceeded,
];

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        let (reason, words) = (fault.reason, &fault.message);
        metrics::get().refused(reason.as_str());
        let text = if reason == Reason::NotOneShard {
            format!("CROSSSLOT {words}")
        } else if FULL.contains(&reason) {
            format!("OOM command not allowed: {words}")
        } else if TRANSIENT.contains(&reason) {
            format!("TRYAGAIN {words}")
        } else if reason == Reason::Reauthenticate {
            format!("NOAUTH {words}")
        } else if reason == Reason::TlsRequired {
            "ERR this port speaks TLS: use a rediss:// URL and the cluster's CA certificate"
                .to_owned()
        } else if fault.code == Code::PermissionDenied {
            format!("NOPERM {words}")
        } else {
            format!("ERR {} {words}", reason.as_str())
        };
        let cause = if TRANSIENT.contains(&reason) {
            Cause::TryAgain
        } else if reason == Reason::UnknownOutcome {
            Cause::UnknownOutcome
        } else if fault.code == Code::PermissionDenied {
            Cause::NoPermission
        } else {
            Cause::Command
        };
        Self(text.into(), cause)
    }
}

impl Error {
    /// True if the next command might succeed where this one has failed, for a reason that Redis does not have.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(
            self.1,
            Cause::TryAgain | Cause::NoRoom | Cause::UnknownOutcome
        )
    }

    /// What the commands behind one with this error are told.
    pub(crate) fn for_followers(self) -> Self {
        if matches!(self.1, Cause::TryAgain | Cause::NoRoom) {
            return self;
        }
        Self::caused(
            Cause::TryAgain,
            "TRYAGAIN not run, because an earlier command of the pipeline failed",
        )
    }
}

/// True if the refusal may be due to another command of the same batch, and nothing was carried out.
pub(crate) fn may_be_of_a_neighbor(fault: &Fault) -> bool {
    FULL.contains(&fault.reason)
        || fault.code == Code::InvalidArgument
        || matches!(
            fault.reason,
            Reason::NotOneShard | Reason::TransactionTooLarge
        )
}
