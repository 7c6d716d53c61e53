//! What calls are judged by: the files in `auth_dir`, and the cluster's users and roles.
//!
//! Invariant: the files need no quorum, so whoever can write them can always get in.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    path::Path,
};

use lockstep_envelope::AccessKeyId;
use lockstep_model::{
    Timestamp,
    accounts::{Accounts, TokenHash},
    name::Name,
    rule::Rule,
};

use super::{
    AccessError,
    gate::{Identity, Proof},
    rights::{EVERYBODY, Rights},
    tokens::{Tokens, are_equal},
};
use crate::process::{reload, text_file};

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) rights: String,
    pub(super) tokens: String,
}

impl Files {
    pub(super) fn read(dir: &Path) -> Result<Self, AccessError> {
        let dir = reload::version_of(dir);
        let read = |name: &str| {
            let path = dir.join(name);
            text_file::read(&path).map_err(|source| AccessError::Unreadable { path, source })
        };
        let tokens = match read("tokens") {
            Err(AccessError::Unreadable { source, .. })
                if source.kind() == io::ErrorKind::NotFound =>
            {
                String::new()
            }
            tokens => tokens?,
        };
        Ok(Self {
            rights: read("rights")?,
            tokens,
        })
    }
}

/// Shortest token without a name. The hash of an unset variable, or of an SDK's dummy key, must not let everybody in.
const MIN_UNNAMED_TOKEN_BYTES: usize = 16;

/// The expiry of what does not expire.
pub(super) const NEVER: Timestamp = Timestamp(u64::MAX);

/// See the module.
#[derive(Clone)]
pub(super) struct Rules {
    pub(super) files: Files,
    pub(super) rights: Rights,
    tokens: Tokens,
    /// None until the meta shard has answered.
    pub(super) accounts: Option<Accounts>,
    /// The user of each token in `accounts`; none if several have it.
    owners: HashMap<TokenHash, Option<Name>>,
    /// Those of all tokens, in `tokens` and in `accounts`.
    hashes: BTreeSet<TokenHash>,
}

impl Rules {
    pub(super) fn new(files: Files) -> Result<Self, AccessError> {
        let (rights, tokens): (Rights, Tokens) = (files.rights.parse()?, files.tokens.parse()?);
        Ok(Self {
            hashes: tokens.hashes().collect(),
            rights,
            tokens,
            files,
            accounts: None,
            owners: HashMap::new(),
        })
    }

    pub(super) fn set_accounts(&mut self, accounts: Option<Accounts>) {
        self.owners.clear();
        for (name, user) in accounts.iter().flat_map(|accounts| &accounts.users) {
            for hash in user.tokens.keys() {
                self.owners
                    .entry(*hash)
                    .and_modify(|owner| *owner = None)
                    .or_insert_with(|| Some(name.clone()));
            }
        }
        let stored = self.owners.keys().copied();
        self.hashes = self.tokens.hashes().chain(stored).collect();
        self.accounts = accounts;
    }

    /// The token of an access key id, if somebody has it.
    pub(super) fn token_of(&self, key: &AccessKeyId) -> Option<String> {
        let mut candidates = self.hashes.range(key.hashes());
        candidates.find_map(|hash| key.open(hash))
    }

    /// Whose a token is, and when it expires. One from a secret store does not begin with its user's name.
    pub(super) fn owner<'a>(
        &'a self,
        token: &'a str,
        hash: &TokenHash,
    ) -> Option<(&'a str, Timestamp)> {
        let with_expiry = |name: &'a str| Some((name, self.expiry(name, hash)?));
        let (named, _) = token.rsplit_once('.').unwrap_or_default();
        with_expiry(named).or_else(|| {
            let owner = self
                .owners
                .get(hash)
                .filter(|_| token.len() >= MIN_UNNAMED_TOKEN_BYTES)?;
            with_expiry(owner.as_ref()?.as_str())
        })
    }

    /// All rules for a caller of these names: its own, and those of its groups.
    pub(super) fn of<'a>(
        &'a self,
        names: impl Iterator<Item = &'a str>,
    ) -> impl Iterator<Item = &'a Rule> {
        self.of_absent(names, true)
    }

    /// The same for somebody who is not calling. The rules for everybody are only for one who still `is_known`.
    pub(super) fn of_absent<'a>(
        &'a self,
        names: impl Iterator<Item = &'a str>,
        is_known: bool,
    ) -> impl Iterator<Item = &'a Rule> {
        let own = names.flat_map(move |who| {
            let stored = self
                .accounts
                .iter()
                .flat_map(move |accounts| accounts.rules_of(who));
            self.rights.of(who).chain(stored)
        });
        own.chain(self.rights.of(EVERYBODY).filter(move |_| is_known))
    }

    /// That of the users and roles.
    pub(super) fn revision(&self) -> Option<u64> {
        Some(self.accounts.as_ref()?.revision)
    }

    /// All who may have a rule.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let users = self.accounts.iter().flat_map(|it| it.users.keys());
        self.rights.names().chain(users.map(Name::as_str))
    }

    /// Whether this is a user of the cluster, or of the file `tokens`.
    pub(super) fn has_user(&self, who: &str) -> bool {
        let mut accounts = self.accounts.iter();
        self.tokens.has_any(who) || accounts.any(|it| it.users.contains_key(who))
    }

    /// Whether a caller has its token, or any rule, from the cluster's users and roles.
    pub(super) fn rests_on_accounts(&self, caller: &Identity) -> bool {
        let has_stored_token = match &caller.proof {
            Proof::Token(hash) => !self.tokens.has(&caller.name, hash),
            Proof::Certificate | Proof::ServiceAccount | Proof::Oidc => false,
        };
        self.accounts.as_ref().is_some_and(|accounts| {
            let mut stored = caller.names().flat_map(|who| accounts.rules_of(who));
            has_stored_token || stored.next().is_some()
        })
    }

    /// When a caller's token expires; none if it is not the caller's.
    pub(super) fn expiry(&self, who: &str, shown: &TokenHash) -> Option<Timestamp> {
        if self.tokens.has(who, shown) {
            return Some(NEVER);
        }
        let user = self.accounts.as_ref()?.users.get(who)?;
        let (_, expires) = user
            .tokens
            .iter()
            .find(|(hash, _)| are_equal(hash, shown))?;
        Some(expires.unwrap_or(NEVER))
    }
}

/// False if all that the `old` table allows is surely allowed by the `new` one.
pub(super) fn takes_away(old: &Accounts, new: &Accounts) -> bool {
    fn keeps<T: PartialEq>(old: &[T], new: &[T]) -> bool {
        old == new || old.iter().all(|one| new.contains(one))
    }
    let keeps_users = old.users.iter().all(|(name, old)| {
        new.users.get(name).is_some_and(|new| {
            let mut tokens = old.tokens.iter();
            tokens.all(|(hash, expires)| new.tokens.get(hash) == Some(expires))
                && keeps(&old.roles, &new.roles)
                && keeps(&old.rules, &new.rules)
        })
    });
    // A role that is gone had no users.
    let mut roles = old.roles.iter();
    !(keeps_users && roles.all(|(name, old)| new.roles.get(name).is_none_or(|new| keeps(old, new))))
}
