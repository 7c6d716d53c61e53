//! Users, roles and tokens.
//!
//! Invariant: a token is made here, and the cluster gets only its hash.

mod quotas;

use std::time::{SystemTime, UNIX_EPOCH};

use lockstep_model::{accounts::TokenHash, rule::Rule};
use lockstep_proto::auth::v1::{self as wire, auth_service_client::AuthServiceClient};
use ring::digest::{SHA256, digest};

pub use self::quotas::Quota;
use crate::{client::Client, error::RequestError, millis::millis};

/// The users, roles and quotas of a cluster. Changing them takes the rule `cluster admin *`.
#[derive(Clone, Debug)]
pub struct Accounts {
    pub(crate) client: Client,
}

/// A caller that the cluster knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Its name.
    pub name: String,
    /// Its roles.
    pub roles: Vec<String>,
    /// What it may do beside them.
    pub rules: Vec<Rule>,
    /// The ids of its tokens, and when each expires.
    pub tokens: Vec<(String, Option<SystemTime>)>,
    /// What manages it, such as a Kubernetes object.
    pub manager: Option<String>,
}

/// Who a node takes this client for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// None if the node does not ask.
    pub name: Option<String>,
    /// `certificate`, `token`, `service-account`, `oidc` or `none`.
    pub proof: String,
    /// All rules that apply to it.
    pub rules: Vec<Rule>,
}

/// A new token: its user's name, a dot, and 256 random bits.
pub struct Token {
    user: String,
    secret: String,
}

impl Token {
    /// Makes one. It is worth nothing before [`Accounts::add_token`].
    #[must_use]
    pub fn generate(user: &str) -> Self {
        // The thread's generator is cryptographically secure, and seeded by the system.
        let [high, low] = rand::random::<[u128; 2]>();
        Self {
            user: user.to_owned(),
            secret: format!("{user}.{high:032x}{low:032x}"),
        }
    }

    /// What its user shows to the nodes.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// What the nodes keep of it.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, self.secret.as_bytes()).as_ref());
        TokenHash(hash)
    }
}

impl Client {
    /// The cluster's users and roles.
    #[must_use]
    pub fn accounts(&self) -> Accounts {
        Accounts {
            client: self.clone(),
        }
    }
}

impl Accounts {
    /// Who a node takes this client for.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn who_am_i(&self) -> Result<Caller, RequestError> {
        let told = self
            .client
            .query(AuthServiceClient::who_am_i, wire::WhoAmIRequest {})
            .await?;
        Ok(Caller {
            name: Some(told.name).filter(|name| !name.is_empty()),
            proof: told.proof,
            rules: read_rules(&told.rules),
        })
    }

    /// All users, by name.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn users(&self) -> Result<Vec<User>, RequestError> {
        let told = self
            .client
            .query(AuthServiceClient::list_users, wire::ListUsersRequest {})
            .await?;
        Ok(told.users.into_iter().map(User::from).collect())
    }

    /// Creates a user, or replaces its roles and rules.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn put_user(
        &self,
        name: &str,
        roles: &[String],
        rules: &[Rule],
    ) -> Result<(), RequestError> {
        let request = wire::PutUserRequest {
            name: name.to_owned(),
            roles: roles.to_vec(),
            rules: wire_rules(rules),
            manager: String::new(),
        };
        self.client
            .unary(AuthServiceClient::put_user, request)
            .await
            .map(|done| warn(&done.warning))
    }

    /// Deletes a user and its tokens, if there is one.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn delete_user(&self, name: &str) -> Result<(), RequestError> {
        self.delete_user_as(name, String::new()).await
    }

    /// Deletes a user and its tokens, even if something else manages it. A manager that still runs may create it again.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn force_delete_user(&self, name: &str) -> Result<(), RequestError> {
        let refused = self.delete_user(name).await;
        match refused.as_ref().err().and_then(RequestError::manager) {
            Some(manager) => self.delete_user_as(name, manager).await,
            None => refused,
        }
    }

    async fn delete_user_as(&self, name: &str, manager: String) -> Result<(), RequestError> {
        let request = wire::DeleteUserRequest {
            name: name.to_owned(),
            manager,
        };
        self.client
            .unary(AuthServiceClient::delete_user, request)
            .await
            .map(|done| warn(&done.warning))
    }

    /// All roles with their rules, by name.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn roles(&self) -> Result<Vec<(String, Vec<Rule>)>, RequestError> {
        let told = self
            .client
            .query(AuthServiceClient::list_roles, wire::ListRolesRequest {})
            .await?;
        Ok(told
            .roles
            .into_iter()
            .map(|role| (role.name, read_rules(&role.rules)))
            .collect())
    }

    /// Creates a role, or replaces its rules.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn put_role(&self, name: &str, rules: &[Rule]) -> Result<(), RequestError> {
        let request = wire::PutRoleRequest {
            name: name.to_owned(),
            rules: wire_rules(rules),
        };
        self.client
            .unary(AuthServiceClient::put_role, request)
            .await
            .map(|done| warn(&done.warning))
    }

    /// Deletes a role that no user has, if there is one.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn delete_role(&self, name: &str) -> Result<(), RequestError> {
        let request = wire::DeleteRoleRequest {
            name: name.to_owned(),
        };
        self.client
            .unary(AuthServiceClient::delete_role, request)
            .await
            .map(drop)
    }

    /// Makes a token valid: until it `expires`, or for ever.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn add_token(
        &self,
        token: &Token,
        expires: Option<SystemTime>,
    ) -> Result<(), RequestError> {
        let expires = expires.map(|at| {
            at.duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis()
                .max(1)
        });
        let request = wire::AddTokenRequest {
            user: token.user.clone(),
            sha256: token.hash().0.to_vec(),
            expires_at_ms: expires.map_or(0, |at| u64::try_from(at).unwrap_or(u64::MAX)),
            manager: String::new(),
        };
        self.client
            .unary(AuthServiceClient::add_token, request)
            .await
            .map(drop)
    }

    /// Revokes a user's token, if there is one with this id.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn revoke_token(&self, user: &str, id: &str) -> Result<(), RequestError> {
        let request = wire::RevokeTokenRequest {
            user: user.to_owned(),
            id: id.to_owned(),
            manager: String::new(),
        };
        self.client
            .unary(AuthServiceClient::revoke_token, request)
            .await
            .map(drop)
    }
}

impl From<wire::User> for User {
    fn from(user: wire::User) -> Self {
        let expiry = |at| (at != 0).then(|| UNIX_EPOCH + millis(at));
        Self {
            name: user.name,
            roles: user.roles,
            rules: read_rules(&user.rules),
            tokens: user
                .tokens
                .into_iter()
                .map(|token| (token.id, expiry(token.expires_at_ms)))
                .collect(),
            manager: Some(user.manager).filter(|manager| !manager.is_empty()),
        }
    }
}

/// Leaves out rules for services that this version does not know.
fn read_rules(rules: &[wire::Rule]) -> Vec<Rule> {
    rules
        .iter()
        .filter_map(|rule| Rule::new(&rule.service, &rule.verb, &rule.names).ok())
        .collect()
}

fn wire_rules(rules: &[Rule]) -> Vec<wire::Rule> {
    let words = rules.iter().map(|rule| rule.words().map(str::to_owned));
    words
        .map(|[service, verb, names]| wire::Rule {
            service,
            verb,
            names,
        })
        .collect()
}

/// Passes on what the cluster says of subscriptions whose right was taken away.
fn warn(warning: &str) {
    if !warning.is_empty() {
        tracing::warn!("{warning}");
    }
}
