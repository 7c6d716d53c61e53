//! Reconciles namespaces of the cache with their `SyncCache`: a [`definition`] of the spec, and the cluster's own service.
//!
//! Invariant: as of [`crate::controllers::queue`]: what a spec asks for and what a cluster answers become the same [`Definition`].

pub mod definition;
pub mod redis;
pub(super) mod service;

use std::borrow::Cow;

use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{External, Scene, SecretError, tenant},
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services, SyncCache},
};
use definition::Definition;

impl External for SyncCache {
    const NAME_FIELD: &'static str = "spec.cacheName";

    fn cluster(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn external_name(&self) -> Cow<'_, str> {
        definition::name(self).into()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy
    }

    fn status(&self) -> Option<&ExternalStatus> {
        self.status.as_ref()
    }

    fn define(
        &self,
        services: &Services,
        found: Option<&Definition>,
    ) -> Result<Definition, Vec<Problem>> {
        definition::define(self, &services.cache.defaults, found)
    }

    fn trespasses(&self, tenant: &str) -> Vec<Problem> {
        let own = tenant::confine(tenant, Self::NAME_FIELD, definition::name(self));
        // It would have the nodes connect to any address.
        let backing = self
            .spec
            .backing
            .as_ref()
            .map(|_| tenant::forbid("spec.backing", "a Redis"));
        own.into_iter().chain(backing).collect()
    }

    async fn resolve(
        &self,
        scene: Scene<'_, Definition>,
        definition: &mut Definition,
    ) -> Result<Option<String>, SecretError> {
        redis::resolve(self, scene, definition).await
    }
}
