//! Which other namespaces a cluster admits, and the eviction of the others' users.
//!
//! Invariant: eviction goes by the users in the cluster, not by their objects, which a tenant can delete or spoil. A
//! namespace that cannot be read loses nothing.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{api::core::v1::Namespace, apimachinery::pkg::apis::meta::v1::LabelSelector};
use kube::{
    Api, Client, ResourceExt as _,
    core::{Selector, SelectorExt as _},
};
use lockstep_proto::auth::v1::{
    DeleteUserRequest, ListUsersRequest, User, auth_service_client::AuthServiceClient,
};

use super::{dereference::Dereferenced, validate::Valid};
use crate::{members, secret::is_name};

/// How often tenants are checked, because namespaces are not watched.
pub(crate) const RECHECK: Duration = Duration::from_secs(120);

/// How a namespace stands with a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Admitted,
    /// Admitted, and being deleted.
    Ending,
    /// Not admitted, or gone.
    Barred,
}

pub(crate) async fn standing(
    client: &Client,
    tenant: &str,
    allowed: Option<&LabelSelector>,
) -> kube::Result<Standing> {
    let Some(Ok(selector)) = allowed.cloned().map(Selector::try_from) else {
        return Ok(Standing::Barred);
    };
    let found = Api::<Namespace>::all(client.clone())
        .get_metadata_opt(tenant)
        .await?;
    Ok(
        match found.filter(|found| selector.matches(found.labels())) {
            None => Standing::Barred,
            Some(found) if found.metadata.deletion_timestamp.is_some() => Standing::Ending,
            Some(_) => Standing::Admitted,
        },
    )
}

/// Why users may be left who should not be.
#[derive(Debug, thiserror::Error)]
enum EvictError {
    #[error(transparent)]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Cluster(#[from] tonic::Status),
}

/// Deletes the users of namespaces that are not admitted. True if that must be repeated after [`RECHECK`].
pub(super) async fn evict(client: &Client, valid: &Valid, seen: &Dereferenced) -> bool {
    // A cluster that gets its leaders back is reconciled for that.
    let members = seen.observed.members.as_ref();
    let serves = members.is_some_and(|members| {
        members
            .shards
            .iter()
            .any(|shard| shard.id == 0 && members.is_led(shard))
    });
    if !serves || !valid.authenticates() {
        return false;
    }
    match delete_barred(client, valid, seen).await {
        Ok(()) => valid.spec.allowed_namespaces.is_some(),
        Err(error) => {
            tracing::warn!(%error, "the users of tenants were not checked");
            true
        }
    }
}

async fn delete_barred(
    client: &Client,
    valid: &Valid,
    seen: &Dereferenced,
) -> Result<(), EvictError> {
    let channel = seen
        .addresses
        .first()
        .and_then(|address| address.channel(members::DEADLINE));
    let (Some(channel), Some(id)) = (channel, seen.observed.identity.id()) else {
        return Ok(());
    };
    let mut service = AuthServiceClient::new(channel);
    let listed = service
        .list_users(members::request(id, ListUsersRequest {}))
        .await?
        .into_inner();
    let mut tenants = BTreeMap::<&str, Vec<&User>>::new();
    for user in &listed.users {
        if let Some(tenant) = namespace(user).filter(|found| *found != valid.namespace) {
            tenants.entry(tenant).or_default().push(user);
        }
    }
    for (tenant, users) in tenants {
        if standing(client, tenant, valid.spec.allowed_namespaces.as_ref()).await?
            != Standing::Barred
        {
            continue;
        }
        for user in users {
            let delete = DeleteUserRequest {
                name: user.name.clone(),
                manager: user.manager.clone(),
            };
            service.delete_user(members::request(id, delete)).await?;
            tracing::info!(user = user.name, tenant, "evicted");
        }
    }
    Ok(())
}

/// The namespace of the SyncUser that manages a user.
fn namespace(user: &User) -> Option<&str> {
    let (namespace, _) = user.manager.strip_prefix("SyncUser ")?.split_once('/')?;
    is_name(namespace).then_some(namespace)
}
