//! What the operator sees of the world.

use std::collections::BTreeMap;

use super::{
    Claim, ClusterId, EVICTED_AFTER, Identity, Lifecycle, Member, Members, Observed, Pod, PodPhase,
    Problem, ProblemKind, Replica, Set, Shard, Stranger, Template, Uncreated, World, WorldClaim,
    WorldPod,
};
use crate::controllers::cluster::observed::Placement;

fn id(digit: char) -> ClusterId {
    ClusterId::parse(&digit.to_string().repeat(32)).unwrap()
}

impl WorldClaim {
    /// As it is noted at it.
    fn cluster(&self) -> Option<ClusterId> {
        let ours = self.disk.map(|_| id('c'));
        if self.is_foreign { Some(id('f')) } else { ours }
    }
}

impl World {
    pub(in super::super) fn observe(&self) -> Observed {
        let pods = self.pods.iter().map(|(ordinal, pod)| {
            let phase = if self.is_foreign(*ordinal) {
                PodPhase::Ready
            } else {
                self.phase(pod)
            };
            (
                *ordinal,
                Pod {
                    uid: pod.uid.to_string(),
                    version: pod.version(),
                    revision: format!("{} {}", pod.revision, pod.image),
                    phase,
                    away: self.absences.get(&self.claims[ordinal].uid).copied(),
                    troubled: pod.away,
                    image: None,
                    spec_image: pod.image.clone(),
                    has_second_seed: true,
                    has_crashed: false,
                    is_restarting: false,
                },
            )
        });
        let claims = self.claims.iter().map(|(ordinal, claim)| {
            (
                *ordinal,
                Claim {
                    name: format!("data-demo-{ordinal}"),
                    uid: claim.uid.to_string(),
                    requested_bytes: claim.requested,
                    capacity_bytes: claim.requested,
                    awaits_restart: false,
                    is_blank: false,
                    class: Some(claim.class.clone()),
                    predates_set: true,
                    is_retiring: claim.is_retiring,
                    is_terminating: claim.is_terminating,
                    node_id: claim.noted,
                    cluster: claim.cluster(),
                },
            )
        });
        Observed {
            steady: std::time::Duration::ZERO,
            set: self.set.as_ref().map(|set| Set {
                replicas: set.replicas,
                recorded: Some(set.recorded),
                revision: format!("{} {}", set.revision, set.image),
                image: set.image.clone(),
                is_current: true,
                storage_bytes: set.storage,
                storage_class: set.class.clone(),
                has_second_seed: true,
                leaving: set.leaving,
                is_terminating: false,
            }),
            pods: pods.collect(),
            uncreated: self.uncreated(),
            planned: BTreeMap::new(),
            refused_growth: self.refused_growth.clone(),
            claims: claims.collect(),
            foreign_claims: BTreeMap::new(),
            identity: self.identity(),
            strangers: self.strangers(),
            releases: self.releases(),
            placement: Placement::default(),
            members: self
                .pods
                .values()
                .any(|pod| pod.is_serving)
                .then(|| self.members()),
        }
    }

    fn uncreated(&self) -> BTreeMap<u32, Uncreated> {
        let replicas = self.set.as_ref().map_or(0, |set| set.replicas);
        let missing = (0..replicas).filter(|ordinal| !self.pods.contains_key(ordinal));
        let missed = self.denied.unwrap_or_default();
        let why = self.denied.map(|_| "exceeded quota".to_owned());
        missing
            .map(|ordinal| {
                let why = why.clone();
                (ordinal, Uncreated { missed, why })
            })
            .collect()
    }

    /// True if a node of another cluster answers.
    pub(super) fn is_foreign(&self, ordinal: u32) -> bool {
        let claim = self.claims.get(&ordinal);
        claim.is_some_and(|claim| claim.is_foreign) && self.runs(ordinal)
    }

    fn identity(&self) -> Identity {
        let id = id('c');
        if self.is_pinned {
            Identity::Pinned(id)
        } else if self.pods.values().any(|pod| pod.is_serving) {
            Identity::Agreed(id)
        } else {
            Identity::Unknown
        }
    }

    fn strangers(&self) -> Vec<Stranger> {
        let foreign = self.pods.keys().filter(|pod| self.is_foreign(**pod));
        let cluster = id('f');
        foreign
            .map(|ordinal| Stranger {
                ordinal: *ordinal,
                cluster: cluster.clone(),
            })
            .collect()
    }

    fn phase(&self, pod: &WorldPod) -> PodPhase {
        let Some(host) = pod.host else {
            return PodPhase::Unschedulable("no machine".to_owned());
        };
        if pod.is_deleted {
            return PodPhase::Terminating;
        }
        if !self.hosts[host].is_ready() {
            return if pod.away >= EVICTED_AFTER {
                PodPhase::Terminating
            } else {
                PodPhase::NotReady
            };
        }
        match (self.template_of(pod.revision), pod.is_serving) {
            (Template::Sidecar, true) => PodPhase::Impaired("CrashLoopBackOff".to_owned()),
            (Template::Good | Template::Bad | Template::Hangs, true) => PodPhase::Ready,
            (Template::Bad, false) => PodPhase::Stuck("ImagePullBackOff".to_owned()),
            (Template::Good | Template::Hangs | Template::Sidecar, false) => PodPhase::NotReady,
        }
    }

    fn problems(&self, ordinal: u32) -> impl Iterator<Item = Problem> {
        let is_slow = self.slow == Some(ordinal);
        let problem = is_slow.then(|| Problem {
            kind: ProblemKind::DiskSlow,
            message: "its syncs take 1 s".to_owned(),
        });
        problem.into_iter()
    }

    fn members(&self) -> Members {
        let nodes = self.members.iter().map(|(id, member)| {
            let serves = self.serves(*id);
            let led = self
                .shards
                .iter()
                .filter(|shard| shard.keys().find(|id| self.serves(**id)) == Some(id))
                .count();
            (
                *id,
                Member {
                    is_disk_low: false,
                    problems: self.problems(member.ordinal).filter(|_| serves).collect(),
                    name: format!("demo-{}", member.ordinal),
                    ordinal: Some(member.ordinal),
                    lifecycle: member.lifecycle,
                    is_reachable: serves,
                    is_ready: serves,
                    version: String::new(),
                    zone: String::new(),
                    led: u32::try_from(led).unwrap(),
                    held: self.placed(*id),
                    placed: self.placed(*id),
                    epoch: 0,
                },
            )
        });
        let shards = self.shards.iter().enumerate().map(|(at, shard)| Shard {
            id: u32::try_from(at).unwrap(),
            leader: shard.keys().find(|id| self.serves(**id)).copied(),
            replicas: shard
                .iter()
                .map(|(id, lag)| Replica {
                    node: *id,
                    is_voter: true,
                    lag: *lag,
                })
                .collect(),
        });
        let is_settled = self
            .shards
            .iter()
            .flatten()
            .all(|(id, _)| self.members[id].lifecycle == Lifecycle::Active);
        Members {
            version: self.version.unwrap(),
            available_version: self.available_version(),
            revision: 1,
            nodes: nodes.collect(),
            shards: shards.collect(),
            is_settled,
            obstacles: Vec::new(),
            unheard: Vec::new(),
        }
    }
}
