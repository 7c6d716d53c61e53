//! What a line tells its agent about itself.
//!
//! Invariant: looking changes nothing.

use super::{Line, State, Writes};
use crate::cache::{
    id::{BootTime, CacheValue, Version},
    lease::Link,
};

/// A line's state as people know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mesi {
    /// It has writes that are not committed.
    Modified,
    /// Nobody else has it.
    Exclusive,
    /// Others may read it too.
    Shared,
    /// It may not be used.
    Invalid,
}

impl Line {
    /// Its state.
    #[must_use]
    pub fn mesi(&self, now: BootTime, link: &Link) -> Mesi {
        if !self.is_leased(now, link) {
            return Mesi::Invalid;
        }
        match &self.state {
            State::Free | State::Asked { .. } => Mesi::Invalid,
            State::Shared { .. } => Mesi::Shared,
            State::Owned { writes: None, .. } => Mesi::Exclusive,
            State::Owned {
                writes: Some(_), ..
            } => Mesi::Modified,
        }
    }

    /// True if something was acknowledged and waits for [`super::LineEvent::Flush`].
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        self.writes().is_some_and(Writes::has_unsent)
    }

    /// True if something was acknowledged and is not committed, sent or not.
    #[must_use]
    pub fn has_acknowledged(&self) -> bool {
        let written = self.writes().into_iter().flat_map(Writes::tasks);
        written.chain(&self.calls).any(|task| task.is_answered)
    }

    /// The value of the version that the key's leader has applied last, if the line has writes under way and knows it.
    /// A read that is given this value takes effect before those writes, and so need not wait for them.
    ///
    /// Only the leader can say which version that is: scans and watches show a write as soon as it is applied there,
    /// before the line hears of it.
    #[must_use]
    pub fn applied_value(
        &self,
        now: BootTime,
        link: &Link,
        applied: Version,
    ) -> Option<&Option<CacheValue>> {
        if !self.is_leased(now, link) || !link.is_open(now) || self.has_acknowledged() {
            return None;
        }
        let writes = self.writes()?;
        let latest = self.content.as_ref().filter(|it| it.version == applied);
        writes.replaced(applied).or(latest.map(|it| &it.value))
    }

    fn writes(&self) -> Option<&Writes> {
        match &self.state {
            State::Owned { writes, .. } => writes.as_deref(),
            State::Free | State::Asked { .. } | State::Shared { .. } => None,
        }
    }

    /// The version of the copy that it keeps.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        self.content.as_ref().map(|content| content.version)
    }

    /// Bytes of the values that it keeps, and of what its writers were told.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let overwritten = self.writes().map_or(0, Writes::bytes);
        overwritten
            + self.content.as_ref().map_or(0, |content| {
                let value = content.value.as_ref();
                value.map_or(0, |value| value.as_bytes().len()) + content.answers.bytes()
            })
    }
}
