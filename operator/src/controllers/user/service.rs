//! Users as their cluster knows them: calls of `lockstep.auth.v1`.
//!
//! Invariant: every change names its manager, so the cluster refuses it for anybody else's user.

use lockstep_proto::auth::v1::{
    AddTokenRequest, DeleteUserRequest, GetUserRequest, PutUserRequest, RevokeTokenRequest, Rule,
    auth_service_client::AuthServiceClient,
};
use tonic::Status;

use super::definition::Definition;
use crate::{
    controllers::external::{
        ExternalClient, Member, if_found,
        plan::{Manager, Resource},
    },
    crd::v1alpha1::SyncUser,
};

impl ExternalClient for SyncUser {
    type Definition = Definition;

    async fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> Result<Option<Resource<Definition>>, Status> {
        let asked = member.request(GetUserRequest {
            name: name.to_owned(),
        });
        let mut client = AuthServiceClient::new(member.channel());
        let user = if_found(client.get_user(asked).await)?.and_then(|answer| answer.user);
        Ok(user.map(|user| Resource {
            revision: 0,
            definition: Definition {
                rules: user
                    .rules
                    .into_iter()
                    .map(|rule| [rule.service, rule.verb, rule.names])
                    .collect(),
                tokens: user.tokens.into_iter().map(|token| token.id).collect(),
                new_hashes: Vec::new(),
            },
            // A user that was made by hand is never taken over: that would hand out its identity.
            manager: if user.manager.is_empty() {
                Manager::Other("an administrator".to_owned())
            } else {
                Manager::of(user.manager, this)
            },
            contents: 0,
        }))
    }

    /// Creates or changes a user, and revokes the tokens that its definition lacks.
    async fn define_at(
        member: &Member,
        name: &str,
        this: &str,
        definition: &Definition,
        _revision: Option<u64>,
    ) -> Result<(), Status> {
        let mut client = AuthServiceClient::new(member.channel());
        let rules = definition.rules.iter().cloned();
        let put = PutUserRequest {
            name: name.to_owned(),
            roles: Vec::new(),
            rules: rules
                .map(|[service, verb, names]| Rule {
                    service,
                    verb,
                    names,
                })
                .collect(),
            manager: this.to_owned(),
        };
        client.put_user(member.request(put)).await?;
        let held = Self::look(member, name, this)
            .await?
            .map(|found| found.definition.tokens);
        for id in held.unwrap_or_default().difference(&definition.tokens) {
            let revoke = RevokeTokenRequest {
                user: name.to_owned(),
                id: id.clone(),
                manager: this.to_owned(),
            };
            client.revoke_token(member.request(revoke)).await?;
        }
        for hash in &definition.new_hashes {
            let add = AddTokenRequest {
                user: name.to_owned(),
                sha256: hash.clone(),
                expires_at_ms: 0,
                manager: this.to_owned(),
            };
            client.add_token(member.request(add)).await?;
        }
        Ok(())
    }

    /// Deletes a user with its tokens.
    async fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        _if_empty: bool,
    ) -> Result<(), Status> {
        let delete = DeleteUserRequest {
            name: name.to_owned(),
            manager: this.to_owned(),
        };
        let mut client = AuthServiceClient::new(member.channel());
        client.delete_user(member.request(delete)).await.map(drop)
    }
}
