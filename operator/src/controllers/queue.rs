//! Reconciles queues with their `SyncQueue`: a [`definition`] of the spec, and the cluster's own service.
//!
//! Invariant: what a spec asks for and what a cluster answers become the same [`Definition`], so that a queue is changed
//! only where they differ.

pub mod definition;
mod service;

use std::borrow::Cow;

use tonic::Status;

use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{External, Member, plan::Resource, tenant},
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services, SyncQueue},
};
use definition::Definition;

impl External for SyncQueue {
    type Definition = Definition;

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

    async fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> Result<Option<Resource<Definition>>, Status> {
        service::look(member, name, this).await
    }

    async fn define_at(
        member: &Member,
        name: &str,
        this: &str,
        definition: &Definition,
        revision: Option<u64>,
    ) -> Result<(), Status> {
        service::define(member, name, this, definition, revision).await
    }

    async fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        if_empty: bool,
    ) -> Result<(), Status> {
        service::delete(member, name, this, if_empty).await
    }
}
