//! What people are told about each step.
//!
//! Invariant: a refusal says what to do.

use std::fmt;

use super::{Action, Refusal, Waiting};
use crate::controllers::cluster::{
    build::CLUSTER_ID_ANNOTATION,
    identity::{ClusterId, Stranger},
};

const SILENT: &str = "all pods are ready, but none answers the operator on port 7400: check the pods' logs and network policies";
const DELAYED: &str = "the next step of the roll waits for spec.rollout.delay, or for a restarted container to stay up";

impl fmt::Display for Waiting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Creating => write!(out, "the cluster's objects are being created"),
            Self::SetTerminating => {
                write!(out, "the StatefulSet is being recreated; its pods stay")
            }
            Self::Stopping => write!(out, "pods stop, because spec.state is Stopped"),
            Self::Stopped => write!(out, "there are no pods, because spec.state is Stopped"),
            Self::PodsStarting(pods) => write!(out, "pods {} are not ready yet", List(pods)),
            Self::Joining(pods) => write!(
                out,
                "the nodes of pods {} are not ready in the cluster yet",
                List(pods)
            ),
            Self::Draining {
                ordinal,
                replicas,
                obstacles,
            } => {
                write!(
                    out,
                    "pod {ordinal} is being emptied before it is removed: {replicas} replicas left"
                )?;
                obstacles
                    .first()
                    .map_or(Ok(()), |first| write!(out, "; {first}"))
            }
            Self::Replacing { name, replicas } => {
                write!(
                    out,
                    "{name} is lost: {replicas} of its replicas still have to be replaced"
                )
            }
            Self::PodLeaving(pod) => write!(out, "pod {pod} is empty and stops"),
            Self::CatchingUp(shard) => write!(out, "replicas of shard {shard} are catching up"),
            Self::Balancing(obstacles) => match obstacles.first() {
                Some(first) => write!(out, "replicas are being moved: {first}"),
                None => write!(
                    out,
                    "replicas and leadership are being moved to where they belong"
                ),
            },
            Self::Unheard { from, to } => write!(
                out,
                "{from} does not reach {to} yet, although others do: no pod is taken away until it does"
            ),
            Self::Repairing(name) => write!(
                out,
                "the cluster version is raised once {name} has repaired its damage"
            ),
            Self::RolloutDelay => out.write_str(DELAYED),
            Self::Resizing(claims) => write!(out, "the claims {} are growing", claims.join(", ")),
            Self::Issuing => write!(out, "cert-manager is issuing the cluster's CA"),
            Self::Restoring => write!(out, "a Job restores the backup"),
            Self::CheckingImage(image) => write!(out, "a pod checks what {image} supports"),
            Self::FullStop(pods) if pods.is_empty() => write!(out, "all pods have stopped"),
            Self::FullStop(pods) => write!(
                out,
                "pods {} have to stop before any starts with the new image",
                List(pods)
            ),
            Self::TemplateUnseen => write!(
                out,
                "the StatefulSet controller has not seen the new template yet"
            ),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paused => write!(out, "nothing changes while spec.state is Paused"),
            Self::Image(obstacle) => obstacle.fmt(out),
            Self::MembersSilent => out.write_str(SILENT),
            Self::ForeignAnswer { stranger, pinned } => {
                foreign_answer(out, stranger, pinned.as_ref())
            }
            Self::QuorumLost {
                shards,
                nodes,
                left,
            } => write!(
                out,
                "shards {} have no majority, because {} do not answer: bring them back. If they are gone for good, you have to decide what to give up: `kubectl lockstep recover` makes a new cluster of the remaining nodes ({}); see \"Lost quorum\" in docs/start/kubernetes.md",
                List(shards),
                nodes.join(", "),
                left.join(", ")
            ),
            Self::PodStuck { ordinal, why } => write!(
                out,
                "pod {ordinal} does not start: {why}. Correct the spec, or undo the change"
            ),
            Self::VolumeAway { ordinal, remedy } => write!(
                out,
                "pod {ordinal} does not start: the machine or zone that has its volume is away. {remedy}"
            ),
            Self::PodNotCreated { ordinal, why } => write!(
                out,
                "pod {ordinal} is not created: {}. Check the namespace's quotas, pod security and admission webhooks, or correct the spec",
                why.as_deref()
                    .unwrap_or("Kubernetes does not say why (see the events of the StatefulSet)")
            ),
            Self::ForeignVolume { ordinal, owner } => write!(
                out,
                "the volume claim that pod {ordinal} uses, or would use, belongs to {owner}, so it is left as it is: save what you need from it and delete it, or create the cluster under another name"
            ),
            Self::VolumeLeftOut {
                ordinal,
                claim,
                noted,
                pinned,
            } => write!(
                out,
                "pod {ordinal} has a volume of cluster {noted}, and this is {pinned}: it was left out of a recovery, or is another cluster's, and the operator does not delete it. Save what you need from it, then run `kubectl delete pvc {claim} --wait=false`"
            ),
            Self::NotRestored(why) => write!(out, "the backup is not restored: {why}"),
            Self::VolumeTerminating { ordinal } => write!(
                out,
                "somebody has deleted the volume claim of pod {ordinal}: its data goes as soon as that pod stops, so the operator does not stop it. With spec.state Running and every other node ready, delete the pod, and its replicas are made anew. With spec.replicationFactor 1 nobody else has them: save them first (`lockstepctl backup save`), or move them to another node (raise spec.nodes, then `lockstepctl node drain`)"
            ),
            Self::GrowthRefused { why } => growth_refused(out, why),
            Self::ResizeOverdue(claims) => resize_overdue(out, claims),
            Self::LastHealthyNode {
                name,
                shard,
                unhealthy,
            } => write!(
                out,
                "{name} is not restarted, because shard {shard} would be left with unhealthy nodes ({}): cure one of them (status.nodes has causes and remedies), or set spec.rollout.skipChecks",
                unhealthy.join(", ")
            ),
            Self::WouldLoseMajority { name, shard } => write!(
                out,
                "{name} is away and cannot be replaced: without it shard {shard} would have no majority of up-to-date replicas"
            ),
        }
    }
}

fn growth_refused(out: &mut fmt::Formatter<'_>, why: &str) -> fmt::Result {
    write!(
        out,
        "the volumes do not grow: {why}. Everything else continues; undo the change of spec.storage.size, or let the storage class allow it (allowVolumeExpansion)"
    )
}

fn resize_overdue(out: &mut fmt::Formatter<'_>, claims: &[String]) -> fmt::Result {
    write!(
        out,
        "Kubernetes has accepted a larger size, but the volumes have not grown: see `kubectl describe pvc {}`, or undo the change of spec.storage.size",
        claims.join(" ")
    )
}

fn foreign_answer(
    out: &mut fmt::Formatter<'_>,
    stranger: &Stranger,
    pinned: Option<&ClusterId>,
) -> fmt::Result {
    let Stranger { ordinal, cluster } = stranger;
    match pinned {
        Some(pinned) => write!(
            out,
            "the node of pod {ordinal} belongs to cluster {cluster}, not to this one ({pinned}), so the operator ignores what it says. If you have recovered the cluster under that id, set the annotation {CLUSTER_ID_ANNOTATION} of the SyncCluster to it. Otherwise the volume of pod {ordinal} is from another cluster, or was left out of a recovery: save what you need from it, then delete its claim and the pod"
        ),
        None => write!(
            out,
            "the pods do not agree on which cluster this is: no id has a majority, and pod {ordinal} answers with {cluster}. Bring the other pods back, or set the annotation {CLUSTER_ID_ANNOTATION} of the SyncCluster to the right id"
        ),
    }
}

impl fmt::Display for Action {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PinCluster(id) => write!(
                out,
                "this is cluster {id}; nodes of other clusters are ignored from now on"
            ),
            Self::Resize { from, to } => write!(out, "from {from} to {to} pods"),
            Self::UndoScale { found, recorded } if found < recorded => write!(
                out,
                "somebody else scaled the StatefulSet to {found} pods; it is back at {recorded}: set spec.nodes of the SyncCluster instead"
            ),
            Self::UndoScale { found, recorded } => write!(
                out,
                "somebody else scaled the StatefulSet from {recorded} to {found} pods; the extra ones leave in order: set spec.nodes of the SyncCluster instead"
            ),
            Self::Drain { ordinal, node } => write!(
                out,
                "node {node} (pod {ordinal}) is being emptied, because the spec asks for fewer nodes"
            ),
            Self::RetireVolume { ordinal, .. } => {
                write!(out, "pod {ordinal} is being emptied for a new volume")
            }
            Self::Activate { ordinal, node } | Self::KeepVolume { ordinal, node } => {
                write!(out, "node {node} (pod {ordinal}) stays after all")
            }
            Self::Replace { node, name, .. } => write!(
                out,
                "node {node} ({name}) is lost; its replicas are being replaced elsewhere"
            ),
            Self::Reinstate { node, name } => write!(
                out,
                "node {node} ({name}) was declared lost, has come back, and stays: another node is away, and its vote is needed"
            ),
            Self::Remove { node, name } => {
                write!(out, "node {node} ({name}) is empty and left the cluster")
            }
            Self::DiscardVolume { ordinal, .. } => write!(
                out,
                "the volume of pod {ordinal} was deleted: the cluster needs nothing on it"
            ),
            Self::ReleasePod { ordinal, .. } => write!(
                out,
                "pod {ordinal}, which did not serve, is being recreated"
            ),
            Self::RestartPod { ordinal, .. } => write!(
                out,
                "pod {ordinal} handed its leadership over and is being recreated"
            ),
            Self::GrowVolumes { ordinals, bytes } => write!(
                out,
                "the volumes of pods {} are growing to {bytes} bytes",
                List(ordinals)
            ),
            Self::StopAll(image) => write!(
                out,
                "all pods are being stopped, as spec.upgrade.allowFullStop permits; then {image} migrates their volumes"
            ),
            Self::RaiseVersion { from, to } => write!(
                out,
                "the cluster version went from {from} to {to}; releases that do not support {to} can no longer run"
            ),
            Self::RecreateSet => write!(
                out,
                "the StatefulSet is being recreated with the new size or class of volumes; its pods stay"
            ),
        }
    }
}

/// Numbers with commas.
struct List<'a>(&'a [u32]);

impl fmt::Display for List<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, number) in self.0.iter().enumerate() {
            let sign = if at == 0 { "" } else { ", " };
            write!(out, "{sign}{number}")?;
        }
        Ok(())
    }
}
