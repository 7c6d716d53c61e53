//! The part of a resource that is in Secrets, such as a password.
//!
//! Invariant: Secrets are touched only for a valid object that its cluster admits, and no error repeats their contents.

use kube::Client;

use super::plan::Resource;
use crate::crd::v1alpha1::{Services, SyncCluster};

/// What a kind may know while it deals with its Secrets.
pub struct Scene<'a, D> {
    /// To the API server.
    pub client: &'a Client,
    /// The cluster, if this operator can read all of it.
    pub cluster: Option<&'a SyncCluster>,
    /// The cluster's settings.
    pub services: &'a Services,
    /// The cluster speaks TLS.
    pub has_tls: bool,
    /// The resource, if it exists.
    pub found: Option<&'a Resource<D>>,
}

/// Why a definition is not complete.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// A person has to act; how, in words.
    #[error("{0}")]
    Unusable(String),
    /// The API server refuses.
    #[error("Kubernetes refused a request for a Secret: {0}")]
    Kubernetes(Box<kube::Error>),
}

impl From<kube::Error> for SecretError {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}
