//! How the sessions and campaigns of clients of 7544b96 are marked in a shard's state.
//!
//! Invariant: the migration and the lock service mark alike, so a request that is repeated after a migration is recognized.

use lockstep_model::{
    Owner, Value,
    locks::{command::LockSpec, mode::Mode},
};

/// The label, as key and value, of a session that a client of the first release has opened.
pub const SESSION_LABEL: (&str, &str) = ("lockstep.dev/api", "1");
/// Prefix of the stored owner of a legacy campaign. Later clients cannot name such an owner, and those that the model
/// derives have digits after their `~`.
pub const MARK: &str = "~~";

/// Turns an acquisition of the first release into the one that means the same today.
pub fn translate(owner: &mut Owner, locks: &mut [LockSpec], value: &Value) {
    if let [only] = locks
        && only.mode == Mode::Exclusive
        && !value.as_bytes().is_empty()
    {
        only.mode = Mode::Lead;
        *owner = mark(owner);
    } else if owner.as_str().is_empty() {
        // It was an owner like any other, and so re-entrant. Today each such acquisition would get its own.
        *owner = mark(owner);
    }
}

/// The owner with the mark. One that is too long for it stays as it is: its campaign is then shown as `LEAD`.
#[must_use]
pub fn mark(owner: &Owner) -> Owner {
    Owner::new(&format!("{MARK}{}", owner.as_str())).unwrap_or_else(|_| owner.clone())
}
