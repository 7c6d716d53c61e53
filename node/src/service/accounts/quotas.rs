//! The operations on tenants' quotas.
//!
//! Invariant: a change is answered once the meta shard has committed it. Nodes [read it](crate::cluster::tenants) by
//! themselves.

use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, Query, Reply, ShardId, meta::quotas::QuotaChange,
};
use lockstep_proto::auth::v1 as pb;

use super::{convert, service::AuthServer};
use crate::{
    auth::Call,
    cluster::router::{RouteError, unexpected},
    error::fault::Fault,
};

/// A smaller number is far more likely to lack its unit than to be meant.
const MIN_QUOTA_BYTES: u64 = 1 << 20;

/// The bodies of the operations in `entry.rs`.
impl AuthServer {
    pub(super) async fn put_quota(
        &self,
        _: &Call,
        request: pb::PutQuotaRequest,
    ) -> Result<pb::PutQuotaResponse, Fault> {
        let change = QuotaChange {
            tenant: convert::tenant(&request.tenant)?,
            memory_bytes: Some(request.memory_bytes),
            manager: convert::manager(request.manager)?,
        };
        if request.memory_bytes < MIN_QUOTA_BYTES {
            let remedy = format!("must be at least {MIN_QUOTA_BYTES}, which is 1 MiB");
            return Err(Fault::invalid("memory_bytes", remedy));
        }
        self.change_quota(change).await?;
        Ok(pb::PutQuotaResponse {})
    }

    pub(super) async fn delete_quota(
        &self,
        _: &Call,
        request: pb::DeleteQuotaRequest,
    ) -> Result<pb::DeleteQuotaResponse, Fault> {
        let change = QuotaChange {
            tenant: convert::tenant(&request.tenant)?,
            memory_bytes: None,
            manager: convert::manager(request.manager)?,
        };
        self.change_quota(change).await?;
        Ok(pb::DeleteQuotaResponse {})
    }

    pub(super) async fn list_quotas(
        &self,
        _: &Call,
        _: pb::ListQuotasRequest,
    ) -> Result<pb::ListQuotasResponse, Fault> {
        let router = self.entry.router()?;
        let query = Query::Meta(MetaQuery::Quotas);
        let Answer::Meta(MetaAnswer::Quotas(quotas)) = router.query(ShardId::META, query).await?
        else {
            let what = "a wrong kind of answer".to_owned();
            return Err(RouteError::Incompatible { what }.into());
        };
        let memory = self.entry.memory();
        let quotas = quotas.0.into_iter().map(|(tenant, quota)| {
            let used = memory.users().quotas.get(tenant.as_str()).map(|it| it.used);
            pb::Quota {
                tenant: tenant.to_string(),
                memory_bytes: quota.memory_bytes,
                manager: quota.manager,
                used_memory_bytes: used,
            }
        });
        Ok(pb::ListQuotasResponse {
            quotas: quotas.collect(),
        })
    }

    async fn change_quota(&self, change: QuotaChange) -> Result<(), Fault> {
        let (router, command) = (self.entry.router()?, MetaCommand::SetQuota(change));
        let reply = router.command(ShardId::META, command.into()).await?;
        if let Reply::Refused(refusal) = reply {
            return Err(refusal.into());
        }
        if reply != Reply::Done {
            return Err(unexpected(&reply).into());
        }
        Ok(())
    }
}
