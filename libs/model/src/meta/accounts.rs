//! Users, their tokens, and roles: a table of the meta shard.
//!
//! Invariants: every role that a user has exists. Tokens are known by their hashes alone. A change that is repeated, or
//! refused, changes nothing; every other one raises the revision.

mod change;

use std::collections::BTreeMap;

pub use self::change::{AccountChange, AccountRefusal};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields},
    types::{id::Timestamp, name::Name, rule::Rule},
};

/// Most bytes of the encoded table: every node fetches all of it after each change.
pub const MAX_ACCOUNTS_BYTES: usize = 1 << 20;
/// Most tokens of a user: enough to replace them in turn.
pub const MAX_TOKENS: usize = 16;

/// The SHA-256 of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// What listings show: its first 8 bytes, in hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{:.16}", hex::encode(self.0))
    }
}

/// A caller that the cluster knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// Its roles.
    pub roles: Vec<Name>,
    /// What it may do beside them.
    pub rules: Vec<Rule>,
    /// Its tokens, and when each expires.
    pub tokens: BTreeMap<TokenHash, Option<Timestamp>>,
    /// Who alone may change it, such as a Kubernetes object; empty: nothing manages it.
    pub manager: String,
}

/// The table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    /// Grows with every change; 0 before the first.
    pub revision: u64,
    /// By name.
    pub users: BTreeMap<Name, User>,
    /// The rules of each role.
    pub roles: BTreeMap<Name, Vec<Rule>>,
}

impl Accounts {
    /// The rules of a user, with those of its roles.
    pub fn rules_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Rule> + use<'a> {
        self.users.get(name).into_iter().flat_map(|user| {
            let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
            user.rules.iter().chain(roles.flatten())
        })
    }

    /// Makes a change, and returns the revision that has it.
    ///
    /// # Errors
    /// See [`AccountRefusal`].
    pub fn apply(&mut self, change: AccountChange) -> Result<u64, AccountRefusal> {
        let mut next = self.clone();
        next.change(change)?;
        let mut encoded = Vec::new();
        next.users.encode_into(&mut encoded);
        next.roles.encode_into(&mut encoded);
        if encoded.len() > MAX_ACCOUNTS_BYTES {
            return Err(AccountRefusal::Full);
        }
        if next != *self {
            next.revision = next.revision.saturating_add(1);
            *self = next;
        }
        Ok(self.revision)
    }

    fn change(&mut self, change: AccountChange) -> Result<(), AccountRefusal> {
        match change {
            AccountChange::PutUser {
                name,
                roles,
                rules,
                manager,
            } => {
                if let Some(role) = roles.iter().find(|role| !self.roles.contains_key(*role)) {
                    return Err(AccountRefusal::NoSuchRole { name: role.clone() });
                }
                let tokens = self
                    .managed(&name, &manager)?
                    .map(|user| user.tokens.clone());
                let tokens = tokens.unwrap_or_default();
                self.users.insert(
                    name,
                    User {
                        roles,
                        rules,
                        tokens,
                        manager,
                    },
                );
            }
            AccountChange::DeleteUser { name, manager } => {
                self.managed(&name, &manager)?;
                self.users.remove(&name);
            }
            AccountChange::PutRole { name, rules } => {
                self.roles.insert(name, rules);
            }
            AccountChange::DeleteRole { name } => {
                if let Some((user, _)) = self
                    .users
                    .iter()
                    .find(|(_, user)| user.roles.contains(&name))
                {
                    return Err(AccountRefusal::RoleInUse {
                        name,
                        user: user.clone(),
                    });
                }
                self.roles.remove(&name);
            }
            AccountChange::AddToken {
                user: name,
                hash,
                expires,
                manager,
            } => {
                let Some(user) = self.managed(&name, &manager)? else {
                    return Err(AccountRefusal::NoSuchUser { name });
                };
                user.tokens.insert(hash, expires);
                if user.tokens.len() > MAX_TOKENS {
                    return Err(AccountRefusal::TooManyTokens { name });
                }
            }
            AccountChange::RevokeToken { user, id, manager } => {
                if let Some(user) = self.managed(&user, &manager)? {
                    user.tokens.retain(|hash, _| hash.id() != id);
                }
            }
        }
        Ok(())
    }

    /// A user, if there is one, that this manager may change.
    fn managed(&mut self, name: &Name, manager: &str) -> Result<Option<&mut User>, AccountRefusal> {
        match self.users.get_mut(name) {
            Some(user) if user.manager != manager => Err(AccountRefusal::Managed {
                name: name.clone(),
                by: user.manager.clone(),
            }),
            user => Ok(user),
        }
    }
}

impl Encode for TokenHash {
    fn encode_into(&self, out: &mut dyn Sink) {
        out.extend_from_slice(&self.0);
    }
}

impl Decode for TokenHash {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.array().map(Self)
    }
}

fields!(User {
    roles,
    rules,
    tokens,
    manager
});
fields!(Accounts {
    revision,
    users,
    roles
});

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn put_user(manager: &str) -> AccountChange {
        AccountChange::PutUser {
            name: name("app"),
            roles: vec![name("reader")],
            rules: Vec::new(),
            manager: manager.to_owned(),
        }
    }

    fn token(byte: u8) -> AccountChange {
        AccountChange::AddToken {
            user: name("app"),
            hash: TokenHash([byte; 32]),
            expires: None,
            manager: String::new(),
        }
    }

    #[test]
    fn what_is_repeated_or_refused_changes_nothing() {
        let mut accounts = Accounts::default();
        assert!(accounts.apply(put_user("")).is_err() && accounts.apply(token(0)).is_err());
        let rule: Rule = "lock read *".parse().unwrap();
        let role = |rules| AccountChange::PutRole {
            name: name("reader"),
            rules: vec![rule.clone(); rules],
        };
        for change in [role(1), put_user("")]
            .into_iter()
            .chain((0..16).map(token))
        {
            let next = Ok(accounts.revision + 1);
            assert_eq!(accounts.apply(change.clone()), next);
            assert_eq!(accounts.apply(change), next);
        }
        let before = accounts.clone();
        for refused in [
            token(16),
            put_user("a manifest"),
            role(100_000),
            AccountChange::DeleteRole {
                name: name("reader"),
            },
        ] {
            assert!(accounts.apply(refused).is_err());
        }
        accounts.apply(put_user("")).unwrap();
        assert_eq!(accounts, before);
        assert!(accounts.rules_of("app").eq([&rule]));
    }
}
