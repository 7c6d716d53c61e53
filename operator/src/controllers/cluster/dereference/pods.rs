//! The state of the pods, as this operator sees it.
//!
//! Invariant: this operator measures how long a state has lasted, and trusts no time stamp.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Event as KubeEvent, PersistentVolumeClaim, Pod as KubePod},
};
use kube::{Api, Client, ResourceExt as _, api::ListParams, runtime::reflector::ObjectRef};

use super::{observe_set, releases::pod_image};
use crate::{
    controllers::cluster::{
        build::{CONTAINER, has_second_seed},
        machines,
        memory::Memory,
        observed::{Claim, Ordinal, Pod, PodPhase, Uncreated},
        plan::STUCK_AFTER,
    },
    crd::v1alpha1::SyncCluster,
    pod_status::{containers, is_crash_looping, stuck},
};

/// Most events that are read about pods that are not created: the controller repeats one for each pod.
const MAX_EVENTS: u32 = 200;

/// Where the operator looks, and what it remembers.
pub(super) struct Sight<'a> {
    pub(super) client: &'a Client,
    pub(super) cluster: &'a ObjectRef<SyncCluster>,
    pub(super) memory: &'a Memory,
}

impl<'a> Sight<'a> {
    pub(super) const fn new(
        client: &'a Client,
        cluster: &'a ObjectRef<SyncCluster>,
        memory: &'a Memory,
    ) -> Self {
        Self {
            client,
            cluster,
            memory,
        }
    }

    /// For how long the same pods have served, on volumes in the same state.
    pub(super) fn steady(
        &self,
        pods: &BTreeMap<Ordinal, Pod>,
        claims: &BTreeMap<Ordinal, Claim>,
    ) -> Duration {
        let pods: Vec<_> = pods
            .values()
            .filter(|pod| pod.phase.serves())
            .map(|pod| &pod.uid)
            .collect();
        let sizes: Vec<_> = claims
            .values()
            .map(|claim| {
                (
                    claim.requested_bytes,
                    claim.capacity_bytes,
                    claim.awaits_restart,
                )
            })
            .collect();
        self.memory
            .count_settled(self.cluster, "pods", &(pods, sizes))
    }

    /// What the pods do, and for how long their machines have been away.
    pub(super) async fn pods(
        &self,
        pods: &BTreeMap<Ordinal, &KubePod>,
        volumes: &BTreeMap<Ordinal, PersistentVolumeClaim>,
    ) -> BTreeMap<Ordinal, Pod> {
        let away = machines::away(self.client, pods, volumes).await;
        let uids = volumes
            .iter()
            .filter_map(|(ordinal, claim)| Some((*ordinal, claim.metadata.uid.clone()?)));
        let here = pods.keys().copied().collect();
        let away = self
            .memory
            .count_away(self.cluster, &here, &uids.collect(), &away);
        let restarted = pods.values().filter(|pod| restarts(pod) > 0);
        let counts: Vec<_> = restarted.map(|pod| (pod.uid(), restarts(pod))).collect();
        let since_restart = self.memory.count_settled(self.cluster, "restarts", &counts);
        let observed = pods.iter().map(|(ordinal, pod)| {
            let (image, away) = (pod_image(pod), away.get(ordinal).copied());
            (*ordinal, observe_pod(pod, image, away, since_restart))
        });
        observed.collect()
    }

    /// The pods that the set should have made, with a look at why it has not. Notes at the others for how long
    /// they have not started.
    pub(super) async fn uncreated(
        &self,
        set: Option<&StatefulSet>,
        pods: &mut BTreeMap<Ordinal, Pod>,
    ) -> BTreeMap<Ordinal, Uncreated> {
        let set = set.map(observe_set).filter(|set| !set.is_terminating);
        let replicas = set.map_or(0, |set| set.replicas);
        let missing = (0..replicas).filter(|ordinal| !pods.contains_key(ordinal));
        let missing: Vec<Ordinal> = missing.collect();
        let troubled = pods.iter().filter_map(|(ordinal, pod)| match pod.phase {
            PodPhase::Stuck(_) | PodPhase::Unschedulable(_) => {
                Some((*ordinal, Some(pod.uid.clone())))
            }
            PodPhase::Ready
            | PodPhase::Impaired(_)
            | PodPhase::NotReady
            | PodPhase::Terminating => None,
        });
        let troubled = troubled.chain(missing.iter().map(|ordinal| (*ordinal, None)));
        let times = self.memory.count_troubled(self.cluster, troubled.collect());
        let time = |ordinal: &Ordinal| times.get(ordinal).copied().unwrap_or_default();
        for (ordinal, pod) in pods.iter_mut() {
            pod.troubled = pod.troubled.max(time(ordinal));
        }
        let is_asked = missing.iter().any(|ordinal| time(ordinal) >= STUCK_AFTER);
        let said = if is_asked {
            self.creation_failures().await
        } else {
            Vec::new()
        };
        let uncreated = missing.into_iter().map(|ordinal| {
            let pod = format!("{}-{ordinal} in ", self.cluster.name);
            let why = said.iter().rev().find(|note| note.contains(&pod)).cloned();
            let missed = time(&ordinal);
            (ordinal, Uncreated { missed, why })
        });
        uncreated.collect()
    }

    /// What the StatefulSet's controller says about pods that it could not create, the last one last: it says
    /// so in events alone.
    async fn creation_failures(&self) -> Vec<String> {
        let namespace = self.cluster.namespace.as_deref().unwrap_or_default();
        let events: Api<KubeEvent> = Api::namespaced(self.client.clone(), namespace);
        let about = format!(
            "involvedObject.kind=StatefulSet,involvedObject.name={},reason=FailedCreate",
            self.cluster.name
        );
        let asked = ListParams::default().fields(&about).limit(MAX_EVENTS);
        let mut found = match events.list(&asked).await {
            Ok(found) => found.items,
            Err(error) => {
                tracing::warn!(%error, "cannot read why pods are not created");
                return Vec::new();
            }
        };
        found.sort_by_key(|event| {
            let last = event.last_timestamp.as_ref().map(|time| time.0);
            last.or_else(|| event.event_time.as_ref().map(|time| time.0))
        });
        found
            .into_iter()
            .filter_map(|event| event.message)
            .collect()
    }
}

/// `since_restart` is for how long this operator has seen no container of the cluster restart.
pub(super) fn observe_pod(
    pod: &KubePod,
    image: String,
    away: Option<Duration>,
    since_restart: Duration,
) -> Pod {
    Pod {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        version: pod.metadata.resource_version.clone().unwrap_or_default(),
        revision: pod
            .labels()
            .get("controller-revision-hash")
            .cloned()
            .unwrap_or_default(),
        phase: phase(pod, away.is_some()),
        away,
        // Each start of a node that crashes later would begin the count anew.
        troubled: if pod.status.as_ref().is_some_and(is_crash_looping) {
            STUCK_AFTER
        } else {
            Duration::ZERO
        },
        image: is_running(pod).then(|| image.clone()),
        spec_image: image,
        has_crashed: has_crashed(pod),
        is_restarting: restarts(pod) > 0 && since_restart < STUCK_AFTER,
        has_second_seed: pod.spec.as_ref().is_some_and(has_second_seed),
    }
}

fn restarts(pod: &KubePod) -> i64 {
    let all = pod.status.iter().flat_map(containers);
    all.map(|one| i64::from(one.restart_count)).sum()
}

fn has_crashed(pod: &KubePod) -> bool {
    let statuses = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    let nodes = statuses.flatten().filter(|status| status.name == CONTAINER);
    let mut states = nodes.flat_map(|node| node.state.iter().chain(&node.last_state));
    states.any(|state| state.terminated.is_some())
}

fn is_running(pod: &KubePod) -> bool {
    let statuses = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    let nodes = statuses.flatten().filter(|status| status.name == CONTAINER);
    nodes
        .flat_map(|node| &node.state)
        .any(|state| state.running.is_some())
}

/// What a pod does. Of one whose machine is away Kubernetes keeps telling what its containers did last.
pub(super) fn phase(pod: &KubePod, is_away: bool) -> PodPhase {
    if pod.metadata.deletion_timestamp.is_some() {
        return PodPhase::Terminating;
    }
    let Some(status) = &pod.status else {
        return PodPhase::NotReady;
    };
    let condition = |kind: &str| {
        status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == kind)
    };
    if condition("Ready").is_some_and(|ready| ready.status == "True") {
        return PodPhase::Ready;
    }
    if let Some(scheduled) =
        condition("PodScheduled").filter(|scheduled| scheduled.status == "False")
    {
        return PodPhase::Unschedulable(scheduled.message.clone().unwrap_or_default());
    }
    if is_away {
        return PodPhase::NotReady;
    }
    // The scheduler says nothing for ten minutes while it waits for a volume to be provisioned.
    if status.phase.as_deref() == Some("Pending") && condition("PodScheduled").is_none() {
        return PodPhase::Unschedulable("it has not been scheduled yet".to_owned());
    }
    let mut containers = status.container_statuses.iter().flatten();
    if containers.any(|container| container.name == CONTAINER && container.ready) {
        let why = stuck(pod);
        return PodPhase::Impaired(
            why.unwrap_or_else(|| "something beside the node is not ready".to_owned()),
        );
    }
    stuck(pod).map_or(PodPhase::NotReady, PodPhase::Stuck)
}
