//! The SDK's errors, by the names that the suite has for them.
//!
//! Invariant: an error that no case expects has no name, and fails its step.

use lockstep_client::{
    AcquireError, CacheError, PublishError, ReleaseError, RequestError, UpgradeError,
};

pub(crate) fn of(error: &anyhow::Error) -> Option<&str> {
    if let Some(ReleaseError::StaleToken { .. }) = error.downcast_ref() {
        return Some("STALE_TOKEN");
    }
    if let Some(RequestError::Refused(refusal)) = error.downcast_ref() {
        return Some(refusal.reason.as_str());
    }
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(AcquireError::Unavailable { .. }), _)
        | (_, Some(UpgradeError::Unavailable { .. })) => Some("LOCK_UNAVAILABLE"),
        (Some(AcquireError::WaitTimeout { .. }), _) => Some("WAIT_TIMEOUT"),
        (Some(AcquireError::Deadlock { .. }), _) => Some("DEADLOCK"),
        (Some(AcquireError::OtherUsage { .. }), _) => Some("OTHER_USAGE"),
        (Some(AcquireError::SessionLost(_)), _) => Some("SESSION_LOST"),
        (_, Some(UpgradeError::SecondUpgrade { .. })) => Some("UPGRADE_DEADLOCK"),
        _ => match (error.downcast_ref(), error.downcast_ref()) {
            (Some(PublishError::Refused(refusal)), _) | (_, Some(CacheError::Refused(refusal))) => {
                Some(refusal.reason.as_str())
            }
            _ => None,
        },
    }
}
