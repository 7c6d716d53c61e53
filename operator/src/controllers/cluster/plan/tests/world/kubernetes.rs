//! Machines, and what Kubernetes does with pods and volumes.

use std::{collections::BTreeMap, time::Duration};

use super::{HOSTS, TICK, World, WorldClaim, WorldPod};

/// What becomes of a pod with a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Template {
    /// It serves.
    Good,
    /// Its container does not start, and Kubernetes says so.
    Bad,
    /// It waits to be created: for a Secret that is missing, for one.
    Hangs,
    /// Its node serves, and another container crashes.
    Sidecar,
}

/// A machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Host {
    Up,
    /// It runs what it has, and takes nothing new.
    Cordoned,
    /// It runs what it has, and its kubelet does not reach the API server, which takes it for dead.
    Cut,
    NotReady,
    /// Its Node object is gone too.
    Gone,
}

impl Host {
    pub(super) const fn is_up(self) -> bool {
        match self {
            Self::Up | Self::Cordoned | Self::Cut => true,
            Self::NotReady | Self::Gone => false,
        }
    }

    /// As Kubernetes sees it.
    pub(super) fn is_ready(self) -> bool {
        self.is_up() && self != Self::Cut
    }
}

impl World {
    pub(super) fn stop_on_dead_hosts(&mut self) {
        for pod in self.pods.values_mut() {
            if pod.host.is_some_and(|host| !self.hosts[host].is_up()) {
                pod.is_serving = false;
            }
        }
    }

    /// What the StatefulSet's controller, the scheduler and the kubelets do.
    pub(super) fn kubernetes(&mut self) {
        self.stop_on_dead_hosts();
        let hosts = self.hosts;
        // With its Node object, a machine's pods are deleted.
        self.pods
            .retain(|_, pod| pod.host.is_none_or(|host| hosts[host] != Host::Gone));
        let Some(set) = &self.set else {
            return self.release_claims();
        };
        let (replicas, revision, storage) = (set.replicas, set.revision, set.storage);
        let image = set.image.clone();
        let class = set.class.as_deref().unwrap_or("standard").to_owned();
        for (_, pod) in self.pods.range_mut(replicas..) {
            pod.is_deleted = true;
        }
        self.remove_deleted();
        self.release_claims();
        for ordinal in 0..replicas {
            let uid = self.number();
            self.claims.entry(ordinal).or_insert(WorldClaim {
                uid,
                host: None,
                requested: storage,
                class: class.clone(),
                is_retiring: false,
                disk: None,
                noted: None,
                is_full: false,
                is_terminating: false,
                is_foreign: false,
            });
            if self.denied.is_some() {
                continue;
            }
            if !self.pods.contains_key(&ordinal) {
                self.admit_pod(ordinal, &image);
            }
            let uid = self.number();
            self.pods.entry(ordinal).or_insert(WorldPod {
                uid,
                revision,
                image: image.clone(),
                host: None,
                is_serving: false,
                away: Duration::ZERO,
                is_deleted: false,
            });
        }
        let up: Vec<usize> = (0..HOSTS).filter(|host| hosts[*host] == Host::Up).collect();
        for (ordinal, pod) in &mut self.pods {
            let claim = self.claims.get_mut(ordinal).unwrap();
            if pod.host.is_none() {
                let free = up.get(*ordinal as usize % up.len().max(1)).copied();
                claim.host = claim.host.or(free);
                pod.host = claim.host.filter(|host| hosts[*host] == Host::Up);
            }
            let starts = match self.templates.get(&pod.revision) {
                None | Some(Template::Good | Template::Sidecar) => true,
                Some(Template::Bad | Template::Hangs) => false,
            };
            let runs = pod.host.is_some_and(|host| hosts[host].is_up()) && starts && !claim.is_full;
            if !runs {
                pod.is_serving = false;
                pod.away += TICK;
                continue;
            }
            pod.away = Duration::ZERO;
            let is_member = claim.disk.is_some_and(|id| self.members.contains_key(&id));
            pod.is_serving = is_member;
        }
    }

    /// Somebody deletes a pod: it goes as soon as its kubelet hears of it.
    pub(super) fn delete_pod(&mut self, ordinal: u32) {
        self.pods.get_mut(&ordinal).unwrap().is_deleted = true;
        self.remove_deleted();
    }

    /// Deleted pods go, but for those whose kubelets are not heard.
    fn remove_deleted(&mut self) {
        let hosts = self.hosts;
        let is_heard = |pod: &WorldPod| pod.host.is_none_or(|host| hosts[host].is_ready());
        self.pods.retain(|_, pod| !pod.is_deleted || !is_heard(pod));
    }

    pub(super) fn template_of(&self, revision: u32) -> Template {
        self.templates
            .get(&revision)
            .copied()
            .unwrap_or(Template::Good)
    }

    /// True if a pod's node could run.
    pub(super) fn runs(&self, ordinal: u32) -> bool {
        let starts = |pod: &WorldPod| match self.template_of(pod.revision) {
            Template::Good | Template::Sidecar => true,
            Template::Bad | Template::Hangs => false,
        };
        self.pods.get(&ordinal).is_some_and(|pod| {
            pod.host.is_some_and(|host| self.hosts[host].is_up())
                && starts(pod)
                && !self.claims[&ordinal].is_full
        })
    }

    /// True if the machine that has a volume is away, as far as Kubernetes can tell.
    pub(super) fn is_away(&self, claim: &WorldClaim) -> bool {
        claim.host.is_some_and(|host| !self.hosts[host].is_ready())
    }

    /// The operator counts how long it has seen machines away.
    pub(super) fn count_absences(&mut self) {
        let before = std::mem::take(&mut self.absences);
        let away = self.claims.values().filter(|claim| self.is_away(claim));
        let counted = away.map(|claim| {
            let before = before.get(&claim.uid);
            (
                claim.uid,
                before.map_or(Duration::ZERO, |time| *time + TICK),
            )
        });
        self.absences = counted.collect::<BTreeMap<_, _>>();
    }

    /// A deleted claim goes once no pod uses it, also while there is no `StatefulSet`.
    fn release_claims(&mut self) {
        let pods = &self.pods;
        self.claims
            .retain(|ordinal, claim| !claim.is_terminating || pods.contains_key(ordinal));
    }
}
