//! What the victim of a deadlock is told of the cycle.
//!
//! Invariant: it learns nothing of locks that it may not read: neither their names, nor who holds or awaits them.

use std::collections::HashMap;

use lockstep_model::{LockRefusal, rule::What};

use crate::{auth::Access, error::fault::Fault};

/// What `deadlock::words` writes before the name of each lock. The cycle is stored as text, so it is searched.
const BEFORE_NAME: &str = " waits for \"";
const HIDDEN: &str = "a lock that you may not read";

/// Rewrites the message and the facts of a refusal, if it describes a cycle with locks that the caller may not read.
pub(super) fn redact(access: &Access, message: &mut String, facts: &mut HashMap<String, String>) {
    let Some(cycle) = facts.get("cycle") else {
        return;
    };
    let shown = cycle.match_indices(BEFORE_NAME).map(|(at, _)| {
        let rest = cycle.get(at + BEFORE_NAME.len()..).unwrap_or_default();
        let (name, _) = rest.split_once("\", which ").unwrap_or((rest, ""));
        // An owner's tag can imitate the start of a name, which then runs on into the next.
        let may_see = !name.contains('"') && access.may_see(&What::Name(name.as_bytes()));
        may_see.then(|| format!("\"{name}\""))
    });
    let shown: Vec<_> = shown.collect();
    if shown.iter().all(Option::is_some) || access.may_see(&What::All) {
        return;
    }
    let names = shown.iter().map(|name| name.as_deref().unwrap_or(HIDDEN));
    let cycle = format!("the cycle has {}", names.collect::<Vec<_>>().join(", "));
    let name = facts.get("lock").cloned().unwrap_or_default();
    let fault = Fault::from(LockRefusal::Deadlock { name, cycle });
    (*message, *facts) = (fault.message, fault.metadata);
}

/// The same for the refusal of a unary call.
pub(super) fn redacted(access: &Access, mut fault: Fault) -> Fault {
    redact(access, &mut fault.message, &mut fault.metadata);
    fault
}
