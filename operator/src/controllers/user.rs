//! Reconciles users with their `SyncUser`: a [`definition`] of the spec, a Secret, and the cluster's own service.
//!
//! Invariant: a credential is made only for a user that this very object manages.

mod address;
mod binding;
pub mod definition;
mod gateway;
mod restored;
mod service;
mod tokens;

use std::{borrow::Cow, time::Duration};

use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{External, Scene, SecretError, plan::Manager},
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services, SyncUser},
};
use definition::Definition;

/// Secrets are not watched, and the end of a grace period is no event.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(30);

impl External for SyncUser {
    const NAME_FIELD: &'static str = "spec.authentication";
    const IS_ACCESS: bool = true;

    fn poll_interval(&self) -> Option<Duration> {
        self.spec.token.as_ref().map(|_| TOKEN_POLL_INTERVAL)
    }

    fn cluster(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn external_name(&self) -> Cow<'_, str> {
        definition::name(self).into()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy.into()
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
            let given = tokens::given(self, &scene).await;
            let token = given.as_ref().ok().and_then(Option::as_ref);
            binding::write(self, &scene, token, definition).await?;
            // Reported last, so that old tokens still expire and a new CA still arrives.
            given?;
        }
        Ok(None)
    }
}
