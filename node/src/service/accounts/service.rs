//! `lockstep.auth.v1.AuthService`.
//!
//! Invariant: only administrators get the hashes of tokens, and only for backups.

use std::sync::Arc;

use lockstep_model::{
    MetaCommand, MetaReply, Reply, ShardId, Timestamp,
    accounts::{AccountChange, AccountRefusal, Accounts},
    name::Name,
    rule::Rule,
};
use lockstep_proto::auth::v1 as pb;
use tokio::sync::Mutex;

use super::{
    convert::{self, manager, name, rules},
    following, share, subscriptions,
};
use crate::{
    auth::{Authorizer, Call},
    cluster::router::unexpected,
    error::fault::Fault,
    service::{context::EntryPoint, rights},
};

/// Serves users and roles.
#[derive(Clone)]
pub struct AuthServer {
    /// The way to the running node.
    pub entry: EntryPoint,
    /// Goes by them.
    pub authorizer: Authorizer,
    /// Held from the check of a tenant's share, or of a token's owner, until the change is made.
    pub admitting: Arc<Mutex<()>>,
}

impl AuthServer {
    async fn read(&self) -> Result<Accounts, Fault> {
        Ok(rights::read(&*self.entry.router()?, 0).await?)
    }

    async fn change(&self, change: AccountChange) -> Result<(), Fault> {
        let router = self.entry.router()?;
        let mut turn = None;
        if let AccountChange::PutUser { manager, .. } = &change
            && !manager.is_empty()
        {
            turn = Some(self.admitting.lock().await);
            share::check(&self.read().await?, manager, change.clone())?;
        }
        if let AccountChange::AddToken { user, hash, .. } = &change {
            turn = Some(self.admitting.lock().await);
            let users = self.read().await?.users;
            if users
                .iter()
                .any(|(name, other)| name != user && other.tokens.contains_key(hash))
            {
                return Err(Fault::invalid(
                    "sha256",
                    "is that of another user's token: give each user its own, or remove a former user with `lockstepctl user rm --force`",
                ));
            }
        }
        let reply = router
            .command(ShardId::META, MetaCommand::Accounts(change).into())
            .await?;
        drop(turn);
        if let Reply::Refused(refusal) = reply {
            return Err(refusal.into());
        }
        let Reply::Meta(MetaReply::Changed { .. }) = reply else {
            return Err(unexpected(&reply).into());
        };
        Ok(following::announce(&router, &self.authorizer).await?)
    }

    /// Makes a change that may take rules from a user or role. Returns a warning, or an empty text.
    async fn change_rules(
        &self,
        who: &str,
        rules_of: fn(&Accounts, &Name) -> Vec<Rule>,
        change: AccountChange,
    ) -> Result<String, Fault> {
        let (who, router) = (name("name", who)?, self.entry.router()?);
        let mut accounts = self.read().await?;
        let before = rules_of(&accounts, &who);
        self.change(change.clone()).await?;
        // On the copy, because a second read could fail after the change is made.
        let after = accounts
            .apply(change)
            .map(|_| rules_of(&accounts, &who))
            .unwrap_or_default();
        let warning =
            subscriptions::warning(&router, &self.authorizer, &who, &before, &after).await;
        Ok(warning
            .inspect(|warning| tracing::warn!("{warning}"))
            .unwrap_or_default())
    }
}

fn user_rules(accounts: &Accounts, user: &Name) -> Vec<Rule> {
    accounts.rules_of(user.as_str()).cloned().collect()
}

fn role_rules(accounts: &Accounts, role: &Name) -> Vec<Rule> {
    accounts.roles.get(role).cloned().unwrap_or_default()
}

/// The bodies of the operations in `entry.rs`.
impl AuthServer {
    pub(super) async fn who_am_i(
        &self,
        call: &Call,
        _: pb::WhoAmIRequest,
    ) -> Result<pb::WhoAmIResponse, Fault> {
        let caller = call.caller();
        let (proof, rules) = caller.describe();
        Ok(pb::WhoAmIResponse {
            name: caller.name().map(ToString::to_string).unwrap_or_default(),
            proof: proof.to_owned(),
            rules: convert::wire_rules(&rules),
        })
    }

    pub(super) async fn put_user(
        &self,
        _: &Call,
        request: pb::PutUserRequest,
    ) -> Result<pb::PutUserResponse, Fault> {
        let change = AccountChange::PutUser {
            name: name("name", &request.name)?,
            roles: convert::roles(&request.roles)?,
            rules: rules(&request.rules)?,
            manager: manager(request.manager)?,
        };
        let warning = self.change_rules(&request.name, user_rules, change).await?;
        Ok(pb::PutUserResponse { warning })
    }

    pub(super) async fn delete_user(
        &self,
        _: &Call,
        request: pb::DeleteUserRequest,
    ) -> Result<pb::DeleteUserResponse, Fault> {
        let change = AccountChange::DeleteUser {
            name: name("name", &request.name)?,
            manager: manager(request.manager)?,
        };
        let warning = self.change_rules(&request.name, user_rules, change).await?;
        Ok(pb::DeleteUserResponse { warning })
    }

    pub(super) async fn get_user(
        &self,
        _: &Call,
        request: pb::GetUserRequest,
    ) -> Result<pb::GetUserResponse, Fault> {
        let name = name("name", &request.name)?;
        match self
            .read()
            .await?
            .users
            .get_key_value(&name)
            .map(convert::wire_user)
        {
            None => Err(Fault::from(AccountRefusal::NoSuchUser { name })),
            user => Ok(pb::GetUserResponse { user }),
        }
    }

    pub(super) async fn list_users(
        &self,
        _: &Call,
        _: pb::ListUsersRequest,
    ) -> Result<pb::ListUsersResponse, Fault> {
        let users = self
            .read()
            .await?
            .users
            .iter()
            .map(convert::wire_user)
            .collect();
        Ok(pb::ListUsersResponse { users })
    }

    pub(super) async fn put_role(
        &self,
        _: &Call,
        request: pb::PutRoleRequest,
    ) -> Result<pb::PutRoleResponse, Fault> {
        let change = AccountChange::PutRole {
            name: name("name", &request.name)?,
            rules: rules(&request.rules)?,
        };
        let warning = self.change_rules(&request.name, role_rules, change).await?;
        Ok(pb::PutRoleResponse { warning })
    }

    pub(super) async fn delete_role(
        &self,
        _: &Call,
        request: pb::DeleteRoleRequest,
    ) -> Result<pb::DeleteRoleResponse, Fault> {
        let change = AccountChange::DeleteRole {
            name: name("name", &request.name)?,
        };
        self.change(change).await?;
        Ok(pb::DeleteRoleResponse {})
    }

    pub(super) async fn list_roles(
        &self,
        _: &Call,
        _: pb::ListRolesRequest,
    ) -> Result<pb::ListRolesResponse, Fault> {
        let roles = self.read().await?.roles.into_iter();
        let roles = roles.map(|(name, rules)| pb::Role {
            name: name.to_string(),
            rules: convert::wire_rules(&rules),
        });
        Ok(pb::ListRolesResponse {
            roles: roles.collect(),
        })
    }

    pub(super) async fn add_token(
        &self,
        _: &Call,
        request: pb::AddTokenRequest,
    ) -> Result<pb::AddTokenResponse, Fault> {
        let hash = convert::hash(&request.sha256)?;
        let expires = (request.expires_at_ms != 0).then_some(Timestamp(request.expires_at_ms));
        let change = AccountChange::AddToken {
            user: name("user", &request.user)?,
            hash,
            expires,
            manager: manager(request.manager)?,
        };
        self.change(change).await?;
        let token = Some(convert::wire_token((&hash, &expires)));
        Ok(pb::AddTokenResponse { token })
    }

    pub(super) async fn revoke_token(
        &self,
        _: &Call,
        request: pb::RevokeTokenRequest,
    ) -> Result<pb::RevokeTokenResponse, Fault> {
        let change = AccountChange::RevokeToken {
            user: name("user", &request.user)?,
            id: convert::token_id(&request.id)?,
            manager: manager(request.manager)?,
        };
        self.change(change).await?;
        Ok(pb::RevokeTokenResponse {})
    }

    pub(super) async fn export_tokens(
        &self,
        _: &Call,
        _: pb::ExportTokensRequest,
    ) -> Result<pb::ExportTokensResponse, Fault> {
        let users = self.read().await?.users;
        let tokens = users.iter().flat_map(|(name, user)| {
            user.tokens
                .iter()
                .map(|(hash, expires)| pb::AddTokenRequest {
                    user: name.to_string(),
                    sha256: hash.0.to_vec(),
                    expires_at_ms: expires.map_or(0, |at| at.0),
                    manager: user.manager.clone(),
                })
        });
        Ok(pb::ExportTokensResponse {
            tokens: tokens.collect(),
        })
    }
}
