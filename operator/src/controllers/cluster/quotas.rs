//! Makes the cluster's quotas those of `spec.quotas`.
//!
//! Invariant: a quota that the spec does not name, and that somebody else has set, stays as it is.

use lockstep_proto::auth::v1::{
    DeleteQuotaRequest, ListQuotasRequest, PutQuotaRequest, Quota,
    auth_service_client::AuthServiceClient,
};
use tonic::{Code, Status};

use super::{
    apply::ApplyError,
    dereference::Dereferenced,
    validate::{Valid, bytes},
};
use crate::{crd::v1alpha1::TenantQuota, members};

/// The manager of these quotas. A cluster has one `SyncCluster`, whose name may change with its volumes.
const MANAGER: &str = "SyncCluster";

/// Applies the quotas, and adds a refusal to `missing`. True if the nodes did not answer, and must be asked again.
pub(super) async fn apply(
    valid: &Valid,
    seen: &Dereferenced,
    missing: &mut Vec<ApplyError>,
) -> bool {
    // A cluster that gets its members or its leaders back is reconciled for that.
    let Some(members) = seen.observed.members.as_ref() else {
        return false;
    };
    let mut shards = members.shards.iter();
    if !shards.any(|shard| shard.id == 0 && members.is_led(shard)) {
        return false;
    }
    let wanted = &valid.spec.quotas;
    let Err(status) = send(wanted, seen).await else {
        return false;
    };
    let refusals = [
        Code::FailedPrecondition,
        Code::InvalidArgument,
        Code::PermissionDenied,
        Code::ResourceExhausted,
    ];
    if refusals.contains(&status.code()) && !wanted.is_empty() {
        missing.push(ApplyError::Quotas(status.message().to_owned()));
    } else {
        tracing::warn!(%status, "the quotas were not checked");
    }
    true
}

async fn send(wanted: &[TenantQuota], seen: &Dereferenced) -> Result<(), Status> {
    let address = seen.addresses.first();
    let channel = address.and_then(|address| address.channel(members::DEADLINE));
    let (Some(channel), Some(id)) = (channel, seen.observed.identity.id()) else {
        return Ok(());
    };
    let mut service = AuthServiceClient::new(channel);
    let list = members::request(id, ListQuotasRequest {});
    let present = service.list_quotas(list).await?.into_inner().quotas;
    let (deletions, puts) = changes(wanted, &present);
    // Deletions first: they may make the room.
    for delete in deletions {
        tracing::info!(tenant = delete.tenant, "deleting a quota");
        service.delete_quota(members::request(id, delete)).await?;
    }
    for put in puts {
        tracing::info!(
            tenant = put.tenant,
            bytes = put.memory_bytes,
            "setting a quota"
        );
        service.put_quota(members::request(id, put)).await?;
    }
    Ok(())
}

fn changes(
    wanted: &[TenantQuota],
    present: &[Quota],
) -> (Vec<DeleteQuotaRequest>, Vec<PutQuotaRequest>) {
    let own = || present.iter().filter(|quota| quota.manager == MANAGER);
    let unwanted = own().filter(|quota| !wanted.iter().any(|it| it.tenant == quota.tenant));
    let deletions = unwanted.map(|quota| DeleteQuotaRequest {
        tenant: quota.tenant.clone(),
        manager: MANAGER.to_owned(),
    });
    let puts = wanted.iter().filter_map(|quota| {
        let memory_bytes = bytes(&quota.memory)?;
        let is_set = own().any(|it| it.tenant == quota.tenant && it.memory_bytes == memory_bytes);
        (!is_set).then(|| PutQuotaRequest {
            tenant: quota.tenant.clone(),
            memory_bytes,
            manager: MANAGER.to_owned(),
        })
    });
    (deletions.collect(), puts.collect())
}
