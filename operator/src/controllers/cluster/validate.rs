//! Checks a spec.
//!
//! Invariant: a [`Valid`] spec keeps every bound of the schema, even if the API server did not
//! check it. All mistakes are reported at once, each with its field and the remedy.

mod client_ports;
mod options;
mod resources;
pub(crate) mod services;

use std::time::Duration;

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::{
    build::{CONTAINER, stage_of},
    plan::{Desired, RunState},
    stage::{Progress, Stage},
};
use crate::crd::v1alpha1::{
    ClientService, DesiredState, MAX_HOSTS, MAX_NODES, MAX_SHARDS, ServiceKind, SyncCluster,
    SyncClusterSpec, Tls,
};
use crate::limit_range::LimitRanges;

pub use crate::amount::{bytes, duration, quantity};

/// Longest name of a cluster: those of its pods and services have to fit into a DNS label of 63.
const MAX_NAME: usize = 50;

/// A spec that may be acted upon.
#[derive(Clone, Debug)]
pub struct Valid {
    /// The cluster's name.
    pub name: String,
    /// The name of its ServiceAccount, NetworkPolicy and PodDisruptionBudget: the cluster's, unless the operator's chart uses that.
    pub account_name: String,
    /// The namespace that it is in.
    pub namespace: String,
    /// It, and no other of its name.
    pub uid: String,
    /// The generation of its spec.
    pub generation: i64,
    /// What the planner has to know.
    pub desired: Desired,
    /// Where its certificates come from; none: it needs none.
    pub tls: Option<Tls>,
    /// What new pods speak.
    pub stage: Stage,
    /// The pods' template has yet to reach the stage that the spec asks for.
    pub is_changing_stage: bool,
    /// Clients are kept out, because a backup is yet to be restored.
    pub is_restoring: bool,
    /// The claims' template keeps its annotations, or gets them; see [`FoundedStorage::is_annotated`].
    pub annotates_claims: bool,
    /// The size in the claims' template, if there is one. It cannot change in place, not even by a fraction of a byte.
    pub template_size: Option<String>,
    /// The class in that template, which cannot either; the wanted one if there is no template.
    pub template_class: Option<String>,
    /// The class that the template was created for.
    pub requested_class: Option<String>,
    /// See [`super::plan::needs_second_seed`].
    pub has_second_seed: bool,
    /// See [`super::observed::Observed::needs_unready_pods`].
    pub needs_unready_pods: bool,
    /// What is to be noted about moving nodes.
    pub placement: Option<super::observed::Notes>,
    /// What its namespace demands of resources.
    pub limit_ranges: LimitRanges,
    /// Its nodes get a memory limit if nothing else gives them one. Not so in a cluster that was founded before 0.5.0,
    /// or on volumes of unknown origin: its nodes may hold more already, and would be killed.
    pub has_default_memory: bool,
    /// The operator's pull secrets, for pods that name none.
    pub default_pull_secrets: Vec<String>,
    /// The pods' template, if it stays as it is; see [`super::plan::Release::is_outdated`].
    pub kept_template: Option<PodTemplateSpec>,
    /// The rest.
    pub spec: SyncClusterSpec,
}

impl Valid {
    /// Leaves the pods' template as it was `found`, whatever the spec says. Their TLS stays at its stage too.
    pub fn keep_template(&mut self, found: Option<PodTemplateSpec>) {
        if let Some(pod) = found.as_ref().and_then(|template| template.spec.as_ref()) {
            self.stage = stage_of(pod);
            self.tls.take_if(|_| self.stage == Stage::Plain);
        }
        self.kept_template = found;
    }

    /// Whether new pods have certificates.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.stage != Stage::Plain
    }

    /// Whether callers must prove who they are.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.stage == Stage::Require
            && self
                .spec
                .auth
                .as_ref()
                .is_none_or(|auth| auth.enabled != Some(false))
    }
}

/// What was decided when the cluster was made, as noted at its StatefulSet, or else at its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founded {
    /// Data shards.
    pub shards: Option<u32>,
    /// `spec.lockShards`; none if that was not set.
    pub lock_shards: Option<u32>,
    /// Replicas of each.
    pub replication_factor: Option<u32>,
    /// Of the volumes' template, if there is one.
    pub storage: Option<FoundedStorage>,
    /// How far its nodes have come towards TLS.
    pub tls: Option<Progress>,
    /// Whether they encrypt their data.
    pub encrypts: Option<bool>,
}

/// The stage that new pods get, and the one at which their way ends.
#[must_use]
pub fn stages(spec: &SyncClusterSpec, founded: Option<&Founded>) -> (Stage, Stage) {
    let progress = founded.and_then(|founded| founded.tls.as_ref());
    let goal = Stage::goal(spec.tls.as_ref().map(|tls| tls.mode), progress);
    (
        progress.map_or(goal, |progress| progress.towards(goal)),
        goal,
    )
}

/// Where certificates come from, if new pods need any.
#[must_use]
pub fn tls(spec: &SyncClusterSpec, founded: Option<&Founded>) -> Option<Tls> {
    let (stage, _) = stages(spec, founded);
    (stage != Stage::Plain).then(|| spec.tls.clone().unwrap_or_default())
}

/// What the template of volumes says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundedStorage {
    /// The class.
    pub class: Option<String>,
    /// The class that it was created for, before any webhook.
    pub requested_class: Option<String>,
    /// The size, as Kubernetes spells it.
    pub size: String,
    /// The least that the spec may ask for: the size, or what the largest volume has if none has reached it.
    pub least_bytes: u64,
    /// Whether it has annotations. They cannot be added in place.
    pub is_annotated: bool,
}

/// One thing that is wrong with a spec.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {remedy}")]
pub struct Problem {
    /// The path of the field.
    pub field: &'static str,
    /// What is wrong, and what would be right.
    pub remedy: String,
}

/// Checks a spec against its bounds and against what cannot be changed any more.
///
/// # Errors
/// With everything that is wrong.
pub fn validate(
    cluster: &SyncCluster,
    founded: Option<&Founded>,
    default_image: &str,
) -> Result<Valid, Vec<Problem>> {
    let spec = &cluster.spec;
    let mut checker = Checker::default();
    checker.name(cluster.metadata.name.as_deref().unwrap_or_default());
    checker.numbers(spec);
    let storage_bytes = checker.storage(spec);
    checker.service(&spec.service);
    let replace_after = checker.replace_after(spec);
    let image = checker.image(spec, default_image);
    let upgrade = spec.upgrade.clone().unwrap_or_default();
    let (stage, goal) = stages(spec, founded);
    let progress = founded.and_then(|founded| founded.tls.as_ref());
    let storage = founded.and_then(|founded| founded.storage.as_ref());
    checker.hosts(spec.tls.as_ref());
    checker.issuer(spec);
    checker.client_ports(cluster);
    checker.auth(spec, goal);
    checker.options(spec, storage_bytes);
    let rollout = spec.rollout.clone().unwrap_or_default();
    let roll_delay = checker.roll_delay(&rollout);
    if let Some(founded) = founded {
        checker.unchanged(spec, founded, storage_bytes);
    }
    if !checker.problems.is_empty() {
        return Err(checker.problems);
    }
    let class = &spec.storage.storage_class_name;
    Ok(Valid {
        name: cluster.metadata.name.clone().unwrap_or_default(),
        account_name: cluster.metadata.name.clone().unwrap_or_default(),
        namespace: cluster.metadata.namespace.clone().unwrap_or_default(),
        uid: cluster.metadata.uid.clone().unwrap_or_default(),
        generation: cluster.metadata.generation.unwrap_or(0),
        desired: Desired {
            image,
            holds_version: upgrade.hold_cluster_version,
            allows_full_stop: upgrade.allow_full_stop,
            nodes: spec.nodes,
            replication_factor: spec.replication_factor,
            storage_bytes,
            storage_class: class.clone(),
            replace_after,
            roll_delay,
            skips_checks: rollout.skip_checks,
            state: run_state(spec.state),
            moving: None,
        },
        is_restoring: false,
        limit_ranges: LimitRanges::default(),
        has_default_memory: false,
        default_pull_secrets: Vec::new(),
        annotates_claims: storage.is_none_or(|storage| storage.is_annotated),
        template_size: storage.map(|storage| storage.size.clone()),
        template_class: storage.map_or(class, |storage| &storage.class).clone(),
        requested_class: storage.map_or(class, |it| &it.requested_class).clone(),
        has_second_seed: false,
        needs_unready_pods: false,
        placement: None,
        kept_template: None,
        tls: tls(spec, founded),
        stage,
        is_changing_stage: progress.is_some_and(|progress| progress.current != goal),
        spec: spec.clone(),
    })
}

const fn run_state(state: DesiredState) -> RunState {
    match state {
        DesiredState::Running => RunState::Running,
        DesiredState::Paused => RunState::Paused,
        DesiredState::Stopped => RunState::Stopped,
    }
}

/// Collects problems.
#[derive(Default)]
struct Checker {
    problems: Vec<Problem>,
}

impl Checker {
    fn problem(&mut self, field: &'static str, remedy: String) {
        self.problems.push(Problem { field, remedy });
    }

    fn bound(&mut self, field: &'static str, value: u32, least: u32, most: u32) {
        if !(least..=most).contains(&value) {
            self.problem(field, format!("is {value}; must be {least} to {most}"));
        }
    }

    fn name(&mut self, name: &str) {
        let good = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.ends_with(|last: char| last.is_ascii_alphanumeric())
            && name
                .chars()
                .all(|sign| sign.is_ascii_lowercase() || sign.is_ascii_digit() || sign == '-')
            && name.len() <= MAX_NAME;
        if !good {
            self.problem("metadata.name", format!("{name:?} cannot name services: use at most {MAX_NAME} of a-z, 0-9 and -, beginning with a letter; create the cluster under another name"));
        }
    }

    /// The image that nodes would run: `podTemplate` can name one too, and must not get it past the check.
    fn image(&mut self, spec: &SyncClusterSpec, default: &str) -> String {
        let overlay = spec.pod_template.as_ref();
        let containers = overlay.and_then(|pod| pod.get("spec")?.get("containers")?.as_array());
        let nodes = containers.into_iter().flatten();
        let mut nodes = nodes
            .filter(|container| container["name"] == CONTAINER)
            .rev();
        let overlaid = nodes.find_map(|node| node["image"].as_str());
        let image = overlaid.or(spec.image.as_deref()).unwrap_or(default);
        if image.is_empty() || image.len() > 512 || image.contains(char::is_whitespace) {
            self.problem(
                "spec.image",
                format!(
                    "{image:?} is not an image; name one, such as registry.example.com/lockstep-node:1.0"
                ),
            );
        }
        image.to_owned()
    }

    fn numbers(&mut self, spec: &SyncClusterSpec) {
        self.counts(spec);
        self.raft(spec);
        self.queue(&spec.queue);
        self.cache(spec);
        self.resources(spec);
    }

    fn counts(&mut self, spec: &SyncClusterSpec) {
        self.bound("spec.nodes", spec.nodes, 1, MAX_NODES);
        self.bound("spec.shards", spec.shards, 1, MAX_SHARDS);
        if let Some(count) = spec
            .lock_shards
            .filter(|count| !(1..=spec.shards).contains(count))
        {
            let message = format!(
                "is {count}; must be 1 to spec.shards, which is {}",
                spec.shards
            );
            self.problem("spec.lockShards", message);
        }
        if ![1, 3, 5].contains(&spec.replication_factor) {
            self.problem(
                "spec.replicationFactor",
                format!("is {}; must be 1, 3 or 5", spec.replication_factor),
            );
        } else if spec.nodes < spec.replication_factor {
            self.problem("spec.nodes", format!("is {}, fewer than spec.replicationFactor: each replica needs a node of its own. Set at least {} nodes; a cluster of one node needs replicationFactor 1", spec.nodes, spec.replication_factor));
        }
    }

    fn raft(&mut self, spec: &SyncClusterSpec) {
        let election = spec.raft.election_timeout_ms;
        self.bound("spec.raft.electionTimeoutMs", election, 300, 60_000);
        self.bound(
            "spec.raft.heartbeatMs",
            spec.raft.heartbeat_ms,
            10,
            (election / 5).max(10),
        );
        self.bound(
            "spec.raft.snapshotEntries",
            spec.raft.snapshot_entries,
            10,
            10_000_000,
        );
        if spec.log.filter.is_empty() {
            self.problem(
                "spec.log.filter",
                "is empty; name a filter, such as info".to_owned(),
            );
        }
    }

    fn storage(&mut self, spec: &SyncClusterSpec) -> u64 {
        // The StatefulSet is deleted for a new class, so the API server must not refuse the next one.
        let is_label = |label: &str| {
            !label.is_empty()
                && label.trim_matches('-') == label
                && label
                    .chars()
                    .all(|sign| matches!(sign, 'a'..='z' | '0'..='9' | '-'))
        };
        if let Some(class) = &spec.storage.storage_class_name
            && (class.len() > 253 || !class.split('.').all(is_label))
        {
            self.problem(
                "spec.storage.storageClassName",
                format!("{class:?} cannot name a class; see `kubectl get storageclass`"),
            );
        }
        match bytes(&spec.storage.size) {
            Some(size) if size > 0 => size,
            Some(_) | None => {
                self.problem(
                    "spec.storage.size",
                    format!("{:?} is not a size; write it as 10Gi", spec.storage.size),
                );
                0
            }
        }
    }

    /// None: no machine is given up.
    fn replace_after(&mut self, spec: &SyncClusterSpec) -> Option<Duration> {
        let time = duration(&spec.replace_lost_nodes_after);
        if time.is_none() {
            self.problem(
                "spec.replaceLostNodesAfter",
                "must be 0, or a time such as 30s, 5m or 1h30m".to_owned(),
            );
        }
        time.filter(|time| !time.is_zero() && !spec.maintenance.in_progress)
    }

    fn service(&mut self, service: &ClientService) {
        let is_balanced = service.load_balancer_class.is_some()
            || !service.load_balancer_source_ranges.is_empty();
        let remedy = if is_balanced && service.kind != ServiceKind::LoadBalancer {
            "must be LoadBalancer for loadBalancerClass and loadBalancerSourceRanges"
        } else if service.external_traffic_policy.is_some()
            && service.kind == ServiceKind::ClusterIP
        {
            "must be NodePort or LoadBalancer for externalTrafficPolicy"
        } else {
            return;
        };
        self.problem("spec.service.type", remedy.to_owned());
    }

    fn hosts(&mut self, tls: Option<&Tls>) {
        let hosts = tls.map_or(&[][..], |tls| &tls.hosts);
        if hosts.len() > MAX_HOSTS {
            self.problem(
                "spec.tls.hosts",
                format!("has {} names; at most {MAX_HOSTS} fit", hosts.len()),
            );
        }
        let mut bad = hosts
            .iter()
            .filter(|host| !lockstep_authority::is_host(host));
        if let Some(host) = bad.next() {
            self.problem(
                "spec.tls.hosts",
                format!("{host:?} is not a host: write a name or an address without a port or a star, such as locks.example.com"),
            );
        }
    }

    fn unchanged(&mut self, spec: &SyncClusterSpec, founded: &Founded, storage_bytes: u64) {
        if let Some(was) = founded.shards.filter(|was| *was != spec.shards) {
            self.problem("spec.shards", format!("is {}, and was {was} when the cluster was created; it is immutable: set it back to {was}", spec.shards));
        }
        if founded.lock_shards != spec.lock_shards {
            let remedy = founded.lock_shards.map_or_else(
                || "remove it".to_owned(),
                |was| format!("set it back to {was}"),
            );
            let message = format!("is fixed when the cluster is created: {remedy}");
            self.problem("spec.lockShards", message);
        }
        if let Some(was) = founded
            .replication_factor
            .filter(|was| *was != spec.replication_factor)
        {
            self.problem("spec.replicationFactor", format!("is {}, and was {was} when the cluster was created; it is immutable: set it back to {was}", spec.replication_factor));
        }
        if founded
            .encrypts
            .is_some_and(|was| was != spec.encryption.is_some())
        {
            self.problem(
                "spec.encryption",
                "cannot be added or removed: set it back, or restore a backup into a new cluster"
                    .to_owned(),
            );
        }
        let Some(storage) = &founded.storage else {
            return;
        };
        if spec.storage.autogrow.is_none()
            && storage_bytes != 0
            && storage_bytes < storage.least_bytes
        {
            self.problem("spec.storage.size", format!("is {}, less than the {} bytes that the volumes have: volumes only grow. Set it back", spec.storage.size, storage.least_bytes));
        }
    }
}

#[cfg(test)]
mod tests;
