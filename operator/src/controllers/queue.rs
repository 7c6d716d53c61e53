//! Reconciles queues with their `SyncQueue`: a [`definition`] of the spec, and the cluster's own service.
//!
//! Invariant: what a spec asks for and what a cluster answers become the same [`Definition`], so that a queue is changed
//! only where they differ.

pub mod definition;
mod labels;
pub mod retry;
pub(super) mod service;

use std::borrow::Cow;

use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{External, tenant},
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services, SyncQueue},
};
use definition::Definition;

impl External for SyncQueue {
    const NAME_FIELD: &'static str = "spec.queueName";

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
        definition::define(self, &services.queue, found)
    }

    fn trespasses(&self, tenant: &str) -> Vec<Problem> {
        let own = tenant::confine(tenant, Self::NAME_FIELD, definition::name(self));
        let dead = self.spec.dead_letter.queue_name.as_deref();
        let dead = dead.and_then(|name| tenant::confine(tenant, "spec.deadLetter.queueName", name));
        own.into_iter().chain(dead).collect()
    }
}
