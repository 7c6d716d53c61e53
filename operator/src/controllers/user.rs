//! Reconciles users with their `SyncUser`: a [`definition`] of the spec, a Secret, and the cluster's own service.
//!
//! Invariant: a credential is made only for a user that this very object manages.

mod binding;
pub mod definition;
mod service;

use std::borrow::Cow;

use tonic::Status;

use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{
            External, Member, Scene, SecretError,
            plan::{Manager, Resource},
        },
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, Disposal, ExternalStatus, Services, SyncUser},
};
use definition::Definition;

impl External for SyncUser {
    type Definition = Definition;

    const NAME_FIELD: &'static str = "spec.authentication";
    const IS_ACCESS: bool = true;

    fn cluster(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn external_name(&self) -> Cow<'_, str> {
        definition::name(self).into()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        match self.spec.deletion_policy {
            Disposal::Retain => DeletionPolicy::Retain,
            Disposal::Delete => DeletionPolicy::Delete,
        }
    }

    fn status(&self) -> Option<&ExternalStatus> {
        self.status.as_ref()
    }

    fn define(&self, _: &Services, found: Option<&Definition>) -> Result<Definition, Vec<Problem>> {
        definition::define(self, found)
    }

    fn trespasses(&self, tenant: &str) -> Vec<Problem> {
        definition::trespasses(self, tenant)
    }

    fn binding(&self) -> Option<&str> {
        Some(definition::secret_name(self))
    }

    async fn resolve(
        &self,
        scene: Scene<'_, Definition>,
        definition: &mut Definition,
    ) -> Result<Option<String>, SecretError> {
        binding::check(self, &scene)?;
        if scene
            .found
            .is_some_and(|found| found.manager == Manager::This)
        {
            definition.keep_only(binding::write(self, &scene).await?);
        }
        Ok(None)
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
        _revision: Option<u64>,
    ) -> Result<(), Status> {
        service::define(member, name, this, definition).await
    }

    async fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        _if_empty: bool,
    ) -> Result<(), Status> {
        service::delete(member, name, this).await
    }
}
