//! The refusal of a tenant that has used up its memory quota.
//!
//! Invariants: it has the reason that its service already gave for a limit, so released programs handle it. It names only
//! the tenant of the name that was asked for.

use std::time::Duration;

use tonic::Code;

use super::{fault::Fault, reason::Reason};
use crate::process::memory::{MemoryUser, QuotaUse};

/// When a lock may be asked for again: after several more measurements.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "tenant {tenant} has used up its memory quota ({} of {} MiB): delete its keys, acknowledge its pending stream entries, consume its messages or release its locks, or ask the cluster's owner for a larger quota",
    .used_bytes.div_ceil(1 << 20),
    .quota_bytes.div_ceil(1 << 20)
)]
pub struct OverQuota {
    /// What clients are told.
    pub reason: Reason,
    /// The tenant.
    pub tenant: String,
    /// What it takes.
    pub used_bytes: u64,
    /// What it may take.
    pub quota_bytes: u64,
}

impl OverQuota {
    /// The refusal of a user. It is boxed, so that it enlarges no result that carries it.
    #[must_use]
    pub fn new(user: MemoryUser, quota: &QuotaUse) -> Box<Self> {
        Box::new(Self {
            reason: match user {
                MemoryUser::Locks => Reason::LimitExceeded,
                MemoryUser::Queue(_) => Reason::QueueFull,
                MemoryUser::Namespace(_) => Reason::NamespaceFull,
            },
            tenant: quota.tenant.to_string(),
            used_bytes: quota.used,
            quota_bytes: quota.quota,
        })
    }

    /// For the client.
    #[must_use]
    pub fn fault(&self) -> Fault {
        let fault = Fault::new(Code::ResourceExhausted, self.reason, self.to_string());
        let fault = fault.with("tenant", &self.tenant);
        // An earlier attempt may have been granted. A client that gets a final refusal would never release that lock.
        if self.reason == Reason::LimitExceeded {
            return fault.with("limit", "memory_quota").retry_after(RETRY_AFTER);
        }
        fault.with("limit", self.quota_bytes)
    }
}
