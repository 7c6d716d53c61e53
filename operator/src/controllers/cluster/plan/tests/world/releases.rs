//! Images, the pod that checks them, and the cluster version.

use super::{World, WorldPod};
use crate::controllers::cluster::{
    observed::{CheckResult, ClusterVersion, ImageCheck, Releases, Support},
    plan::{CheckOrder, Release},
};

/// A release that is too old for the operator.
pub(in super::super) const OLD: &str = "old";
/// This release.
pub(in super::super) const CURRENT: &str = "current";
/// A release that a cluster of this one rolls to.
pub(in super::super) const NEXT: &str = "next";
/// An image that cannot be pulled.
pub(in super::super) const ABSENT: &str = "absent";

fn support(image: &str) -> Option<Support> {
    let (min, max) = match image {
        OLD => (2, 5),
        CURRENT => (6, 6),
        NEXT => (6, 7),
        _ => return None,
    };
    Some(Support {
        min: ClusterVersion(min),
        max: ClusterVersion(max),
        migrates_from: Some(ClusterVersion(1)),
    })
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

    /// A cluster of three nodes as the operator of [`OLD`] has left it.
    pub(in super::super) fn outdated() -> Self {
        let mut world = Self::running_image(CURRENT);
        let version = support(OLD).unwrap().max;
        world.version = Some(version);
        for record in [&mut world.record, &mut world.claims_record] {
            let record = record.as_mut().unwrap();
            (record.version, record.image) = (version, OLD.to_owned());
        }
        let pods = world.pods.values_mut().map(|pod| &mut pod.image);
        for image in pods.chain([&mut world.set.as_mut().unwrap().image]) {
            OLD.clone_into(image);
        }
        world
    }

    /// The images of the pods.
    pub(in super::super) fn images(&self) -> Vec<&str> {
        self.pods.values().map(|pod| pod.image.as_str()).collect()
    }

    /// As if no operator had noted the version.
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

    /// Somebody deletes the `StatefulSet` without its pods.
    pub(in super::super) fn orphan_pods(&mut self) {
        (self.set, self.record) = (None, None);
    }

    /// Whoever makes a pod, its image must read the volumes.
    pub(super) fn admit_pod(&mut self, ordinal: u32, image: &str) {
        let support = support(image).expect("a pod gets an image that cannot be pulled");
        let version = *self.version.get_or_insert(support.max);
        if support.serves(version) {
            return;
        }
        assert!(support.migrates(version), "pod {ordinal}: {image}");
        let mut pods = self.pods.values();
        assert!(
            pods.all(|pod| pod.is_deleted && !pod.is_serving),
            "a migration beside old pods"
        );
        assert!(
            self.was_full_stop_allowed,
            "nobody has allowed this migration"
        );
        self.version = Some(support.min);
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
