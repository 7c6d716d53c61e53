//! The rights that have ended since the node last dealt with what rested on them.
//!
//! Invariant: only a right that this node has known can be lost. So a node whose files or table lack a new user does that
//! user no harm.

use lockstep_model::rule::{Service, Verb, What};
use tokio::sync::MutexGuard;

use super::{
    gate::Gate,
    issuers::{GROUP_PREFIX, USER_PREFIX},
    rules::{Rules, takes_away},
};

/// Two versions of the rules. Unless it is [settled](Self::settle), the next one begins at the same version.
pub struct Losses<'a> {
    before: MutexGuard<'a, Rules>,
    after: Rules,
    /// All groups of OpenID Connect that have rules.
    groups: Vec<String>,
}

impl<'a> Losses<'a> {
    /// None if no right has ended. Waits for whoever is dealing with earlier ones.
    pub(super) async fn of(gate: &'a Gate) -> Option<Self> {
        let mut before = gate.settled.lock().await;
        let after = {
            let now = gate.rules.borrow();
            if now.files == before.files && now.revision() == before.revision() {
                return None;
            }
            now.clone()
        };
        let tables = before.accounts.as_ref().zip(after.accounts.as_ref());
        if after.files == before.files && !tables.is_some_and(|(old, new)| takes_away(old, new)) {
            *before = after;
            return None;
        }
        let names = before.names().chain(after.names());
        let groups = names.filter(|name| name.starts_with(GROUP_PREFIX));
        let groups = groups.map(str::to_owned).collect();
        Some(Self {
            before,
            after,
            groups,
        })
    }

    /// Whether a user could use a name, and no longer can. Only a token tells a user's groups, so any group counts.
    #[must_use]
    pub fn has_lost(&self, user: &str, service: Service, name: &str) -> bool {
        let groups = self.groups.iter().filter(|_| user.starts_with(USER_PREFIX));
        let principals = || groups.clone().map(String::as_str).chain([user]);
        let what = What::Name(name.as_bytes());
        let is_removed = self.before.has_user(user) && !self.after.has_user(user);
        let versions = [(&*self.before, true), (&self.after, !is_removed)];
        let [could, can] = versions.map(|(rules, is_known)| {
            let mut own = rules.of_absent(principals(), is_known);
            own.any(|rule| rule.allows(service, Verb::Use, &what))
        });
        could && !can
    }

    /// All that rested on these rights has ended.
    pub fn settle(mut self) {
        *self.before = self.after;
    }
}
