//! Reconciles namespaces of the cache with their `SyncCache`: a [`definition`] of the spec, and the cluster's own service.
//!
//! Invariant: as of [`crate::queue`]: what a spec asks for and what a cluster answers become the same [`Definition`].

pub mod definition;
mod service;

use tonic::Status;

use crate::{
    cluster::validate::Problem,
    crd::v1alpha1::{DeletionPolicy, ExternalStatus, Services, SyncCache},
    external::{External, Member, plan::Resource},
};
use definition::Definition;

impl External for SyncCache {
    type Definition = Definition;

    const NAME_FIELD: &'static str = "spec.cacheName";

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
        _: Option<&Definition>,
    ) -> Result<Definition, Vec<Problem>> {
        definition::define(self, &services.cache.defaults)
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

    /// Nodes know no condition: what is written since somebody looked goes, too.
    async fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        _if_empty: bool,
    ) -> Result<(), Status> {
        service::delete(member, name, this).await
    }
}
