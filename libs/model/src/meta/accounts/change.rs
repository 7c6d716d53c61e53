//! Changes of users and roles, and why they are refused.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{MAX_ACCOUNTS_BYTES, MAX_TOKENS, TokenHash};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, tagged},
    types::{id::Timestamp, name::Name, rule::Rule},
};

/// A change of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountChange {
    /// Creates a user, or replaces its roles and rules.
    PutUser {
        /// The user's name.
        name: Name,
        /// Its roles.
        roles: Vec<Name>,
        /// Its own rules.
        rules: Vec<Rule>,
        /// What manages it.
        manager: String,
    },
    /// Deletes a user and its tokens.
    DeleteUser {
        /// The user's name.
        name: Name,
        /// What manages it.
        manager: String,
    },
    /// Creates a role, or replaces its rules.
    PutRole {
        /// The role's name.
        name: Name,
        /// Its rules.
        rules: Vec<Rule>,
    },
    /// Deletes a role that no user has.
    DeleteRole {
        /// The role's name.
        name: Name,
    },
    /// Gives a user a token.
    AddToken {
        /// The user's name.
        user: Name,
        /// The token's hash.
        hash: TokenHash,
        /// When it expires; none: never.
        expires: Option<Timestamp>,
        /// What manages the user.
        manager: String,
    },
    /// Revokes a token.
    RevokeToken {
        /// The user's name.
        user: Name,
        /// See [`TokenHash::id`].
        id: String,
        /// What manages the user.
        manager: String,
    },
}

/// Why the table was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccountRefusal {
    /// The user does not exist.
    #[error("there is no user {name}: add it first")]
    NoSuchUser {
        /// The user's name.
        name: Name,
    },
    /// The role does not exist.
    #[error("there is no role {name}: add it first")]
    NoSuchRole {
        /// The role's name.
        name: Name,
    },
    /// A user has the role.
    #[error("user {user} has role {name}: take it away first")]
    RoleInUse {
        /// The role's name.
        name: Name,
        /// One of its users.
        user: Name,
    },
    /// Something else manages the user.
    #[error("user {name} is managed by {}: change it there", if by.is_empty() { "lockstepctl" } else { by })]
    Managed {
        /// The user's name.
        name: Name,
        /// Its manager.
        by: String,
    },
    /// The user has no room for another token.
    #[error("user {name} has {MAX_TOKENS} tokens, the maximum: revoke one first")]
    TooManyTokens {
        /// The user's name.
        name: Name,
    },
    /// The table would be too large.
    #[error(
        "users and roles would have more than {MAX_ACCOUNTS_BYTES} bytes: delete some, or share rules through roles"
    )]
    Full,
}

tagged!(AccountChange, "change of accounts", {
    1 => PutUser { name, roles, rules, manager },
    2 => DeleteUser { name, manager },
    3 => PutRole { name, rules },
    4 => DeleteRole { name },
    5 => AddToken { user, hash, expires, manager },
    6 => RevokeToken { user, id, manager },
});

tagged!(AccountRefusal, "refusal of accounts", {
    1 => NoSuchUser { name },
    2 => NoSuchRole { name },
    3 => RoleInUse { name, user },
    4 => Managed { name, by },
    5 => TooManyTokens { name },
    6 => Full,
});
