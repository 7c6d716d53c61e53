//! What a Redis says of itself in answer to `INFO`.
//!
//! Invariant: a field that is missing or malformed is unknown, never an error.

use lockstep_resp::Reply;

/// See the module.
#[derive(Default)]
pub(super) struct Info(String);

impl Info {
    /// From the answers to commands of which `INFO` was the last.
    pub(super) fn of(answers: &[Reply]) -> Self {
        let Some(Reply::String(text)) = answers.last() else {
            return Self::default();
        };
        Self(String::from_utf8_lossy(text).into_owned())
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.0
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// The major and the minor version.
    pub(super) fn version(&self) -> Option<(u32, u32)> {
        let mut parts = self.field("redis_version")?.split('.');
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }

    /// Replicas that are connected.
    pub(super) fn replicas(&self) -> Option<i64> {
        self.field("connected_slaves")?.parse().ok()
    }
}
