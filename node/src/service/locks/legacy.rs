//! Acquisitions and elections of clients of the first release (7544b96).
//!
//! That release has no mode for elections: a candidate asks for an exclusive lock with a value, and an observer looks for
//! the exclusive holder. Its observers send the same bytes as those of the second release (d300cc9), which look for the
//! mode `LEAD`. So a campaign is stored as `LEAD` with a mark on its owner, and a reader that does not say what it is
//! sees each candidate in the mode that the candidate asked for.
//!
//! Invariant: the translation depends only on the request and on its session's labels, so every node makes the same
//! command of a repeated request, and nodes of every later release apply it alike.

use lockstep_model::{Owner, locks::mode::Mode, session::Labels};
use lockstep_proto::lock::v1 as pb;

use crate::storage::migration::legacy_marks::MARK;
pub use crate::storage::migration::legacy_marks::{SESSION_LABEL, translate};

/// By which rules a session's acquisitions are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Api {
    /// Today's.
    #[default]
    Current,
    /// The first release's.
    Legacy,
}

impl Api {
    /// Of a session with these labels.
    #[must_use]
    pub fn of(labels: &Labels) -> Self {
        let (key, value) = SESSION_LABEL;
        if labels.get(key).is_some_and(|found| found == value) {
            Self::Legacy
        } else {
            Self::Current
        }
    }

    /// The mode of a grant, as its client asked for it.
    #[must_use]
    pub fn granted(self, mode: Mode) -> Mode {
        if self == Self::Legacy && mode == Mode::Lead {
            Mode::Exclusive
        } else {
            mode
        }
    }
}

/// True if the meaning of an acquisition may depend on its session's [`Api`].
#[must_use]
pub fn is_ambiguous(operation: &pb::AcquireOperation) -> bool {
    operation.owner.is_empty() || operation.owner.starts_with('~') || !operation.value.is_empty()
}

/// A stored owner as its client named it.
#[must_use]
pub fn unmarked(owner: &Owner) -> String {
    let stored = owner.as_str();
    stored.strip_prefix(MARK).unwrap_or(stored).to_owned()
}

/// Who looks at locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A client that has sent its API version.
    Current,
    /// A client of the first release or of the second.
    Unversioned,
    /// One that the setting `elections_as_locks` declares to be of the first.
    Legacy,
}

impl Reader {
    /// Of a call that came with or without an API version.
    #[must_use]
    pub const fn of(is_unversioned: bool, elections_as_locks: bool) -> Self {
        match (is_unversioned, elections_as_locks) {
            (false, _) => Self::Current,
            (true, false) => Self::Unversioned,
            (true, true) => Self::Legacy,
        }
    }

    /// The mode in which a hold or a wait of this owner is shown.
    #[must_use]
    pub fn sees(self, mode: Mode, owner: &Owner) -> Mode {
        let api = match self {
            Self::Legacy => Api::Legacy,
            Self::Unversioned if owner.as_str().starts_with(MARK) => Api::Legacy,
            Self::Unversioned | Self::Current => Api::Current,
        };
        api.granted(mode)
    }
}
