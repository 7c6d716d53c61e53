//! Images, the pod that checks them, and the cluster version.

use super::{World, WorldPod};
use crate::controllers::cluster::{
    observed::{CheckResult, ClusterVersion, ImageCheck, Releases, Support},
    plan::{CheckOrder, Release},
};

/// Release 7544b96.
pub(in super::super) const FIRST: &str = "first";
/// Release d300cc9.
pub(in super::super) const SECOND: &str = "second";
/// This release.
pub(in super::super) const CURRENT: &str = "current";
/// An image that cannot be pulled.
pub(in super::super) const ABSENT: &str = "absent";

fn support(image: &str) -> Option<Support> {
    match image {
        FIRST => Some(Support::only(ClusterVersion::FIRST)),
        SECOND => Some(Support::only(ClusterVersion::SECOND)),
        CURRENT => Some(Support {
            min: ClusterVersion(2),
            max: ClusterVersion(3),
            migrates_from: Some(ClusterVersion::FIRST),
        }),
        _ => None,
    }
}

impl World {
    /// A cluster of three nodes of this image, as wanted.
    pub(in super::super) fn running_image(image: &str) -> Self {
        let mut world = Self::new(3);
        image.clone_into(&mut world.desired.image);
        world.reasons(10);
        world.assert_as_wanted();
        world
    }

    /// The images of the pods.
    pub(in super::super) fn images(&self) -> Vec<&str> {
        self.pods.values().map(|pod| pod.image.as_str()).collect()
    }

    /// As if only older operators had managed the cluster.
    pub(in super::super) fn forget_records(&mut self) {
        (self.record, self.claims_record, self.check) = (None, None, None);
        self.presumed = self.version;
    }

    /// The SyncCluster is deleted, its volumes stay, and another one is created.
    pub(in super::super) fn recreate(&mut self) {
        (self.set, self.record, self.check) = (None, None, None);
        self.pods.clear();
        self.is_pinned = false;
    }

    /// The operator of the second release rolls a pod of the first into its own image, where it crashes.
    pub(in super::super) fn strand(&mut self, ordinal: u32) {
        self.forget_records();
        SECOND.clone_into(&mut self.set.as_mut().unwrap().image);
        let pod = self.pods.get_mut(&ordinal).unwrap();
        SECOND.clone_into(&mut pod.image);
        pod.is_serving = false;
        self.claims.get_mut(&ordinal).unwrap().is_damaged = true;
    }

    pub(super) fn can_open(&self, ordinal: u32) -> bool {
        !self.claims[&ordinal].is_damaged
    }

    /// Whoever makes a pod, its image must read the volumes.
    pub(super) fn admit_pod(&mut self, ordinal: u32, image: &str) {
        let support = support(image).expect("a pod gets an image that cannot be pulled");
        let version = *self.version.get_or_insert(support.max);
        if support.serves(version) {
            let is_damaged = self.claims[&ordinal].is_damaged;
            assert!(!is_damaged, "pod {ordinal} restarts on a damaged volume");
            return;
        }
        assert_eq!(
            support.migrates_from,
            Some(version),
            "pod {ordinal}: {image}"
        );
        assert!(self.pods.is_empty(), "a migration beside old pods");
        assert!(
            self.was_full_stop_allowed,
            "nobody has allowed this migration"
        );
        self.version = Some(support.min);
        for claim in self.claims.values_mut() {
            claim.is_damaged = false;
        }
    }

    /// What all members support beyond the cluster's version, if all of them answer.
    pub(super) fn available_version(&self) -> Option<ClusterVersion> {
        let most = |(id, member): (&u64, &super::WorldMember)| {
            let pod = self.pods.get(&member.ordinal).filter(|_| self.serves(*id));
            pod.and_then(|pod: &WorldPod| Some(support(&pod.image)?.max))
        };
        let least = self.members.iter().map(most).min().flatten();
        least.filter(|least| Some(*least) > self.version)
    }

    pub(super) fn raise(&mut self, to: ClusterVersion) {
        assert!(!self.desired.holds_version, "a held version is raised");
        assert_eq!(self.available_version(), Some(to));
        let template = &self.set.as_ref().unwrap().image;
        for image in [template, &self.desired.image] {
            assert!(support(image).unwrap().serves(to), "raised beyond {image}");
        }
        assert_eq!(self.record.as_ref().unwrap().version, to, "not noted first");
        self.version = Some(to);
    }

    pub(super) fn releases(&self) -> Releases {
        Releases {
            record: self.record.clone().or_else(|| self.claims_record.clone()),
            presumed: self.presumed,
            check: self.check.as_ref().map(|image| ImageCheck {
                image: image.clone(),
                is_stale: false,
                result: support(image).map_or_else(
                    || CheckResult::Failed("ErrImagePull".to_owned()),
                    CheckResult::Found,
                ),
            }),
        }
    }

    pub(super) fn apply_release(&mut self, release: &Release) {
        self.was_full_stop_allowed |= self.desired.allows_full_stop;
        match release.check {
            CheckOrder::Start if self.denied.is_none() => {
                self.check = Some(self.desired.image.clone());
            }
            CheckOrder::Discard => self.check = None,
            CheckOrder::Start | CheckOrder::Leave => {}
        }
        if release.image.is_some() {
            self.record = release.record();
            self.claims_record = release.record().or(self.claims_record.take());
        }
    }
}
