//! Users, roles and the hashes of tokens in a backup.
//!
//! Invariant: a user that a manifest manages is left out: its manifest brings it back, with the credential in its Secret.

use lockstep_proto::auth::v1::{self as wire, auth_service_client::AuthServiceClient};
use tonic::Code;

use crate::{
    accounts::Accounts,
    error::{Reason, RequestError},
};

/// The requests that bring them back.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Saved {
    #[prost(message, repeated, tag = "1")]
    roles: Vec<wire::PutRoleRequest>,
    #[prost(message, repeated, tag = "2")]
    users: Vec<wire::PutUserRequest>,
    #[prost(message, repeated, tag = "3")]
    tokens: Vec<wire::AddTokenRequest>,
}

impl Accounts {
    /// None if there are none.
    pub(super) async fn save(&self) -> Result<Option<Saved>, RequestError> {
        let users = match self
            .client
            .query(AuthServiceClient::list_users, wire::ListUsersRequest {})
            .await
        {
            // A version without users.
            Err(RequestError::Refused(error)) if error.code == Code::Unimplemented => {
                return Ok(None);
            }
            listed => listed?
                .users
                .into_iter()
                .filter(|user| user.manager.is_empty()),
        };
        let roles = self
            .client
            .query(AuthServiceClient::list_roles, wire::ListRolesRequest {})
            .await?
            .roles;
        let mut tokens = self
            .client
            .query(
                AuthServiceClient::export_tokens,
                wire::ExportTokensRequest {},
            )
            .await?
            .tokens;
        tokens.retain(|token| token.manager.is_empty());
        let users = users.map(|mut user| {
            // One may have been deleted between the two reads.
            user.roles
                .retain(|name| roles.iter().any(|role| role.name == *name));
            wire::PutUserRequest {
                name: user.name,
                roles: user.roles,
                rules: user.rules,
                manager: user.manager,
            }
        });
        let saved = Saved {
            users: users.collect(),
            roles: roles
                .into_iter()
                .map(|role| wire::PutRoleRequest {
                    name: role.name,
                    rules: role.rules,
                })
                .collect(),
            tokens,
        };
        Ok((saved != Saved::default()).then_some(saved))
    }

    /// Users and roles that exist keep their rules.
    pub(super) async fn restore(&self, mut saved: Saved) -> Result<(), RequestError> {
        let (roles, users) = (self.roles().await?, self.users().await?);
        saved
            .roles
            .retain(|role| roles.iter().all(|(name, _)| *name != role.name));
        saved
            .users
            .retain(|saved| users.iter().all(|user| user.name != saved.name));
        for role in saved.roles {
            self.client.unary(AuthServiceClient::put_role, role).await?;
        }
        for user in saved.users {
            self.client.unary(AuthServiceClient::put_user, user).await?;
        }
        for token in saved.tokens {
            let added = self.client.unary(AuthServiceClient::add_token, token).await;
            super::restore::unless(added.map(drop), &[Reason::Managed, Reason::NoSuchUser])?;
        }
        Ok(())
    }
}
