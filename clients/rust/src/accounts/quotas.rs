//! The memory quotas of tenants.
//!
//! Invariant: every change may be repeated.

use lockstep_proto::auth::v1::{self as wire, auth_service_client::AuthServiceClient};

use super::Accounts;
use crate::error::RequestError;

/// How much memory a tenant may take. The tenant `shop` has all queues, namespaces and locks named `shop.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// The tenant.
    pub tenant: String,
    /// For one copy of its data, in all shards together.
    pub memory_bytes: u64,
    /// An estimate of what it takes; none until a new quota has been measured.
    pub used_memory_bytes: Option<u64>,
    /// What manages the quota, such as a Kubernetes object.
    pub manager: Option<String>,
}

impl Accounts {
    /// All quotas, by tenant.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn quotas(&self) -> Result<Vec<Quota>, RequestError> {
        let told = self
            .client
            .query(AuthServiceClient::list_quotas, wire::ListQuotasRequest {})
            .await?;
        let quotas = told.quotas.into_iter().map(|quota| Quota {
            tenant: quota.tenant,
            memory_bytes: quota.memory_bytes,
            used_memory_bytes: quota.used_memory_bytes,
            manager: Some(quota.manager).filter(|manager| !manager.is_empty()),
        });
        Ok(quotas.collect())
    }

    /// Gives a tenant a quota of at least 1 MiB, or changes it.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn put_quota(&self, tenant: &str, memory_bytes: u64) -> Result<(), RequestError> {
        let request = wire::PutQuotaRequest {
            tenant: tenant.to_owned(),
            memory_bytes,
            manager: String::new(),
        };
        self.client
            .unary(AuthServiceClient::put_quota, request)
            .await
            .map(drop)
    }

    /// Deletes a tenant's quota, if it has one.
    ///
    /// # Errors
    /// If the cluster refuses or does not answer.
    pub async fn delete_quota(&self, tenant: &str) -> Result<(), RequestError> {
        let request = wire::DeleteQuotaRequest {
            tenant: tenant.to_owned(),
            manager: String::new(),
        };
        self.client
            .unary(AuthServiceClient::delete_quota, request)
            .await
            .map(drop)
    }
}
