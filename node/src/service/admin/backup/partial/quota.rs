//! Holds what a restore has staged against the tenants' memory quotas.
//!
//! Invariant: the shards are asked anew. Leaders admit pieces by their last measurement, and a restore can load a lot before
//! the next one.

use std::collections::BTreeMap;

use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Query, ShardId,
    backup::{BackupAnswer, BackupQuery, Found, Resource},
    meta::MAX_NAMES,
    name::Name,
    tenant,
};

use super::{super::ask::wrong_answer, plan::Records};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, over_quota::OverQuota, reason::Reason},
    process::memory::TenantBytes,
};

/// Refuses if a tenant of the `staged` names takes more than its quota, with all that it has.
pub(super) async fn check(router: &Router, staged: &Records) -> Result<(), Fault> {
    let query = Query::Meta(MetaQuery::Quotas);
    let Answer::Meta(MetaAnswer::Quotas(quotas)) = router.query(ShardId::META, query).await? else {
        return Err(wrong_answer());
    };
    let queues = staged.queues.iter();
    let queues = queues.map(|it| (&it.record.name, Reason::QueueFull));
    let namespaces = staged.namespaces.iter();
    let namespaces = namespaces.map(|it| (&it.record.name, Reason::NamespaceFull));
    let limited = queues.chain(namespaces).filter_map(|(name, reason)| {
        let tenant = tenant::of_name(name.as_str())?;
        Some((tenant, quotas.0.get(tenant)?.memory_bytes, reason))
    });
    let limited: Vec<_> = limited.collect();
    if limited.is_empty() {
        return Ok(());
    }
    let used = measure(router).await?;
    for (tenant, quota_bytes, reason) in limited {
        if let Some(&used_bytes) = used.get(tenant).filter(|it| **it > quota_bytes) {
            let refusal = OverQuota {
                reason,
                tenant: tenant.to_owned(),
                used_bytes,
                quota_bytes,
            };
            return Err(with_remedy(refusal.fault()));
        }
    }
    Ok(())
}

/// Rewords the refusal for a quota. Its usual remedy is to consume or delete the data, which nobody can see yet.
pub(super) fn with_remedy(mut fault: Fault) -> Fault {
    if let Some(tenant) = fault.metadata.get("tenant") {
        fault.message = format!(
            "nothing was restored, because it does not fit the memory quota of tenant {tenant}: raise the quota, restore less, \
             or delete some of the tenant's other data, then repeat the restore"
        );
    }
    fault
}

/// What each tenant takes in all shards.
async fn measure(router: &Router) -> Result<TenantBytes, Fault> {
    let (mut used, mut sizes) = (TenantBytes::new(), BTreeMap::<Resource, u64>::new());
    // One at a time, because an answer can take megabytes.
    for shard in (1..=router.directory().settings.shards).map(ShardId) {
        let query = Query::Backup(BackupQuery::Memory);
        let Answer::Backup(BackupAnswer {
            found: Found::Memory { resources, locks },
            ..
        }) = router.query(shard, query).await?
        else {
            return Err(wrong_answer());
        };
        for (resource, bytes) in resources {
            *sizes.entry(resource).or_default() += bytes;
        }
        for (tenant, bytes) in locks {
            *used.entry(tenant).or_default() += bytes;
        }
    }
    let all: Vec<Resource> = sizes.keys().copied().collect();
    for some in all.chunks(MAX_NAMES) {
        for (resource, name) in names(router, some).await? {
            if let Some((tenant, bytes)) = tenant::of_name(name.as_str()).zip(sizes.get(&resource))
            {
                *used.entry(tenant.to_owned()).or_default() += bytes;
            }
        }
    }
    Ok(used)
}

/// Of those that exist or are staged.
async fn names(router: &Router, resources: &[Resource]) -> Result<Vec<(Resource, Name)>, Fault> {
    let (mut queues, mut namespaces) = (Vec::new(), Vec::new());
    for resource in resources {
        match *resource {
            Resource::Queue(id) => queues.push(id),
            Resource::Namespace(id) => namespaces.push(id),
        }
    }
    let query = Query::Meta(MetaQuery::Names { queues, namespaces });
    let Answer::Meta(MetaAnswer::Names(names)) = router.query(ShardId::META, query).await? else {
        return Err(wrong_answer());
    };
    let queues = names.queues.into_iter();
    let queues = queues.map(|(id, name)| (Resource::Queue(id), name));
    let namespaces = names.namespaces.into_iter();
    let namespaces = namespaces.map(|(id, name)| (Resource::Namespace(id), name));
    Ok(queues.chain(namespaces).collect())
}
