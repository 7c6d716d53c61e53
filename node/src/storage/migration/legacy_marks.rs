//! The mark on stored owners that clients of 7544b96 have named.
//!
//! Invariant: clients are shown no mark. The migration marks only the empty owner, but a directory may also hold marked
//! campaigns.

use lockstep_model::Owner;

/// The prefix of a marked owner. Clients cannot name such an owner, and those that the model derives have digits after
/// their `~`.
const MARK: &str = "~~";

/// The empty owner of 7544b96, which was an owner like any other. Today it stands for a new one each time.
#[must_use]
pub fn empty_owner() -> Owner {
    Owner::new(MARK).unwrap_or_default()
}

/// A stored owner as its client named it.
#[must_use]
pub fn unmarked(owner: &Owner) -> String {
    let stored = owner.as_str();
    stored.strip_prefix(MARK).unwrap_or(stored).to_owned()
}
