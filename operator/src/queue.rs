//! Reconciles queues with their `SyncQueue`: a [`definition`] of the spec, and the cluster's own service.
//!
//! Invariant: what a spec asks for and what a cluster answers become the same [`Definition`], so that a queue is changed
//! only where they differ.

pub mod definition;
mod service;

use tonic::Status;

use crate::{
    cluster::validate::Problem,
    crd::v1alpha1::{DeletionPolicy, ExternalStatus, Services, SyncQueue},
    external::{External, Member, plan::Resource},
};
use definition::Definition;

impl External for SyncQueue {
    type Definition = Definition;

    const NAME_FIELD: &'static str = "spec.queueName";

    fn cluster(&self) -> &str {
        &self.spec.cluster_ref.name
    }

    fn external_name(&self) -> &str {
        definition::name(self)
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
