//! Finds the cluster's pods and volume claims, and tells its claims from those of other applications.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod as KubePod},
};
use kube::{Api, Client, ResourceExt as _, api::ListParams};

use super::{DereferenceError, is_labelled, observe_set, unreadable};
use crate::{
    controllers::cluster::{
        build::{VOLUME, selector},
        observed::Ordinal,
    },
    crd::v1alpha1::{MAX_NODES, SyncCluster},
    members,
};

/// What has the names of the cluster's pods and volumes.
pub(super) struct Belongings {
    pub(super) pods: Vec<KubePod>,
    pub(super) volumes: BTreeMap<Ordinal, PersistentVolumeClaim>,
    /// Claims of other applications, and whose they are.
    pub(super) foreign: BTreeMap<Ordinal, String>,
}

/// The pods and the volume claims, in this order.
pub(super) async fn belongings(
    client: &Client,
    namespace: &str,
    cluster: &SyncCluster,
    set: Option<&StatefulSet>,
) -> Result<Belongings, DereferenceError> {
    let name = cluster.name_any();
    let labels: Vec<String> = selector(&name)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let mine = ListParams::default().labels(&labels.join(","));
    let pods: Api<KubePod> = Api::namespaced(client.clone(), namespace);
    let pods = pods.list(&mine).await.map_err(unreadable("the pods"))?;
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    // One that is stopped has no pods, and will need all of its volumes, however many nodes are wanted then.
    let here = set.map(observe_set);
    let here = here.map(|set| set.replicas.max(set.recorded.unwrap_or(0)));
    let here = here.filter(|here| *here > 0);
    let found = named_claims(&claims, &mine, cluster, here).await;
    let mut volumes = found.map_err(unreadable("the volume claims"))?;
    let ours = [cluster.uid(), set.and_then(|set| set.uid())];
    let foreign = volumes
        .iter()
        .filter_map(|(ordinal, claim)| Some((*ordinal, owner(claim, &name, &ours)?)));
    let foreign: BTreeMap<Ordinal, String> = foreign.collect();
    volumes.retain(|ordinal, claim| {
        // One without labels that no pod has yet is for the pod that is to come, and not to be discarded.
        let is_used = here.is_none_or(|here| *ordinal < here);
        !foreign.contains_key(ordinal) && (is_used || is_labelled(claim, &name))
    });
    Ok(Belongings {
        pods: pods.items,
        volumes,
        foreign,
    })
}

/// Every claim that has the name of one of the cluster's, which has `here` pods; none if it has yet to start.
async fn named_claims(
    claims: &Api<PersistentVolumeClaim>,
    mine: &ListParams,
    cluster: &SyncCluster,
    here: Option<u32>,
) -> kube::Result<BTreeMap<Ordinal, PersistentVolumeClaim>> {
    let prefix = format!("{VOLUME}-{}", cluster.name_any());
    let labelled = claims.list(mine).await?.items.into_iter();
    let mut found: BTreeMap<Ordinal, PersistentVolumeClaim> = labelled
        .filter_map(|claim| Some((members::ordinal(&claim.name_any(), &prefix)?, claim)))
        .collect();
    // One that was restored from a snapshot may have no labels; the pod of its name takes it all the same, and so
    // would a pod that is yet to come take another application's.
    // That includes the extra pod of a change of class.
    let extra = u32::from(cluster.spec.storage.storage_class_name.is_some());
    let expected = cluster
        .spec
        .nodes
        .saturating_add(extra)
        .max(here.unwrap_or(0));
    for ordinal in 0..MAX_NODES {
        if found.contains_key(&ordinal) {
            continue;
        }
        let is_beyond = ordinal >= expected;
        if is_beyond && here.is_some() {
            break;
        }
        match claims.get_opt(&format!("{prefix}-{ordinal}")).await? {
            Some(claim) => {
                found.insert(ordinal, claim);
            }
            None if is_beyond => break,
            None => {}
        }
    }
    Ok(found)
}

/// Whose a claim is, in words, if its labels or its controller say that it is not ours. StatefulSets label their claims
/// as their pods; before there were common labels, that was mostly `app`.
fn owner(claim: &PersistentVolumeClaim, cluster: &str, ours: &[Option<String>]) -> Option<String> {
    let mut expected = selector(cluster);
    expected.insert("app".to_owned(), "lockstep".to_owned());
    let mut labels = claim.labels().iter();
    let others = labels.find(|(key, value)| {
        let expected = expected.get(*key);
        expected.is_some_and(|expected| expected != *value)
    });
    if let Some((key, value)) = others.filter(|_| !is_labelled(claim, cluster)) {
        return Some(format!("an application that labels it {key}={value}"));
    }
    let mut controllers = claim.owner_references().iter();
    let other = controllers
        .find(|owner| owner.controller == Some(true) && !ours.contains(&Some(owner.uid.clone())))?;
    Some(format!("the {} {}", other.kind, other.name))
}
