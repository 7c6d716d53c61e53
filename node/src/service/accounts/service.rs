//! `lockstep.auth.v1.AuthService`.
//!
//! Invariant: only administrators get the hashes of tokens, and only for backups.

use std::sync::Arc;

use lockstep_model::{
    MetaCommand, MetaReply, Reply, ShardId, Timestamp,
    accounts::{AccountChange, AccountRefusal, Accounts},
};
use lockstep_proto::auth::v1::{self as pb, auth_service_server::AuthService};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use super::{
    convert::{self, manager, name, rules},
    following, share,
};
use crate::{
    auth::{Access, Authorizer},
    cluster::{entry::EntryPoint, router::unexpected},
    error::fault::Fault,
};

/// Serves users and roles.
#[derive(Clone)]
pub struct AuthServer {
    /// The way to the running node.
    pub entry: EntryPoint,
    /// Goes by them.
    pub authorizer: Authorizer,
    /// Held from the check of a tenant's share until the change is made.
    pub admitting: Arc<Mutex<()>>,
}

impl AuthServer {
    async fn read(&self) -> Result<Accounts, Fault> {
        Ok(following::read(&*self.entry.router()?, 0).await?)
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
        following::announce(&router, &self.authorizer).await;
        Ok(())
    }
}

#[tonic::async_trait]
impl AuthService for AuthServer {
    async fn who_am_i(
        &self,
        request: Request<pb::WhoAmIRequest>,
    ) -> Result<Response<pb::WhoAmIResponse>, Status> {
        let access = Access::of(&request)?;
        let (proof, rules) = access.describe();
        Ok(Response::new(pb::WhoAmIResponse {
            name: access.name().map(ToString::to_string).unwrap_or_default(),
            proof: proof.to_owned(),
            rules: convert::wire_rules(&rules),
        }))
    }

    async fn put_user(
        &self,
        request: Request<pb::PutUserRequest>,
    ) -> Result<Response<pb::PutUserResponse>, Status> {
        let request = request.into_inner();
        let change = AccountChange::PutUser {
            name: name("name", &request.name)?,
            roles: convert::roles(&request.roles)?,
            rules: rules(&request.rules)?,
            manager: manager(request.manager)?,
        };
        self.change(change).await?;
        Ok(Response::new(pb::PutUserResponse {}))
    }

    async fn delete_user(
        &self,
        request: Request<pb::DeleteUserRequest>,
    ) -> Result<Response<pb::DeleteUserResponse>, Status> {
        let request = request.into_inner();
        let change = AccountChange::DeleteUser {
            name: name("name", &request.name)?,
            manager: manager(request.manager)?,
        };
        self.change(change).await?;
        Ok(Response::new(pb::DeleteUserResponse {}))
    }

    async fn get_user(
        &self,
        request: Request<pb::GetUserRequest>,
    ) -> Result<Response<pb::GetUserResponse>, Status> {
        let name = name("name", &request.get_ref().name)?;
        match self
            .read()
            .await?
            .users
            .get_key_value(&name)
            .map(convert::wire_user)
        {
            None => Err(Fault::from(AccountRefusal::NoSuchUser { name }).into()),
            user => Ok(Response::new(pb::GetUserResponse { user })),
        }
    }

    async fn list_users(
        &self,
        _: Request<pb::ListUsersRequest>,
    ) -> Result<Response<pb::ListUsersResponse>, Status> {
        let users = self
            .read()
            .await?
            .users
            .iter()
            .map(convert::wire_user)
            .collect();
        Ok(Response::new(pb::ListUsersResponse { users }))
    }

    async fn put_role(
        &self,
        request: Request<pb::PutRoleRequest>,
    ) -> Result<Response<pb::PutRoleResponse>, Status> {
        let request = request.into_inner();
        let change = AccountChange::PutRole {
            name: name("name", &request.name)?,
            rules: rules(&request.rules)?,
        };
        self.change(change).await?;
        Ok(Response::new(pb::PutRoleResponse {}))
    }

    async fn delete_role(
        &self,
        request: Request<pb::DeleteRoleRequest>,
    ) -> Result<Response<pb::DeleteRoleResponse>, Status> {
        let request = request.into_inner();
        let change = AccountChange::DeleteRole {
            name: name("name", &request.name)?,
        };
        self.change(change).await?;
        Ok(Response::new(pb::DeleteRoleResponse {}))
    }

    async fn list_roles(
        &self,
        _: Request<pb::ListRolesRequest>,
    ) -> Result<Response<pb::ListRolesResponse>, Status> {
        let roles = self.read().await?.roles.into_iter();
        let roles = roles.map(|(name, rules)| pb::Role {
            name: name.to_string(),
            rules: convert::wire_rules(&rules),
        });
        Ok(Response::new(pb::ListRolesResponse {
            roles: roles.collect(),
        }))
    }

    async fn add_token(
        &self,
        request: Request<pb::AddTokenRequest>,
    ) -> Result<Response<pb::AddTokenResponse>, Status> {
        let request = request.into_inner();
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
        Ok(Response::new(pb::AddTokenResponse { token }))
    }

    async fn revoke_token(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> Result<Response<pb::RevokeTokenResponse>, Status> {
        let request = request.into_inner();
        let change = AccountChange::RevokeToken {
            user: name("user", &request.user)?,
            id: convert::token_id(&request.id)?,
            manager: manager(request.manager)?,
        };
        self.change(change).await?;
        Ok(Response::new(pb::RevokeTokenResponse {}))
    }

    async fn export_tokens(
        &self,
        _: Request<pb::ExportTokensRequest>,
    ) -> Result<Response<pb::ExportTokensResponse>, Status> {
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
        Ok(Response::new(pb::ExportTokensResponse {
            tokens: tokens.collect(),
        }))
    }
}
