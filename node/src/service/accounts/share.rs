//! How much of the table of users one tenant may take.
//!
//! A tenant is what a manager's name has before its first `/`: for the operator, `SyncUser NAMESPACE`.
//!
//! Invariant: a tenant's users grow only while they leave as much room as they take. So the first tenant gets half of
//! the table at most, the next half of the rest, and there is room for whoever comes later.

use lockstep_model::{
    accounts::{AccountChange, Accounts, MAX_ACCOUNTS_BYTES},
    codec::Encode,
};
use tonic::Code;

use crate::error::{fault::Fault, reason::Reason};

/// Refuses a change of one of `manager`'s users that takes its tenant beyond its share.
pub(super) fn check(before: &Accounts, manager: &str, change: AccountChange) -> Result<(), Fault> {
    let tenant = tenant_of(manager);
    let mut after = before.clone();
    after.apply(change)?;
    let taken = taken_by(tenant, &after);
    let free = MAX_ACCOUNTS_BYTES.saturating_sub(size(&after.users) + size(&after.roles));
    if taken <= free || taken <= taken_by(tenant, before) {
        return Ok(());
    }
    let words = format!(
        "the users of {tenant} would take {taken} bytes, more than the {free} that would be left for everybody \
         else: delete some, or give them fewer or shorter rules"
    );
    Err(Fault::new(
        Code::ResourceExhausted,
        Reason::AccountsFull,
        words,
    ))
}

fn tenant_of(manager: &str) -> &str {
    manager
        .split_once('/')
        .map_or(manager, |(tenant, _)| tenant)
}

fn taken_by(tenant: &str, accounts: &Accounts) -> usize {
    let users = accounts.users.iter();
    let own = users.filter(|(_, user)| tenant_of(&user.manager) == tenant);
    own.map(|(name, user)| size(name) + size(user)).sum()
}

fn size(part: &impl Encode) -> usize {
    let mut encoded = Vec::new();
    part.encode_into(&mut encoded);
    encoded.len()
}
