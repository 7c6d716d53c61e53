//! The calls that show and finish an upgrade.
//!
//! Invariant: each is safe to repeat.

use lockstep_proto::cluster::v1::{
    GetStatusRequest, RaiseClusterVersionRequest, cluster_service_client::ClusterServiceClient,
};

use super::Client;
use crate::{error::RequestError, status::UpgradeStatus};

impl Client {
    /// [`Client::status`], with the cluster version, and each node's health and supported versions.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn upgrade_status(&self) -> Result<UpgradeStatus, RequestError> {
        let response = self
            .query(ClusterServiceClient::get_status, GetStatusRequest {})
            .await?;
        Ok(response.into())
    }

    /// Finishes an upgrade: raises the cluster version to `version`, or to the newest that the nodes' release supports.
    /// Older releases cannot run in the cluster afterwards, and it cannot be undone. Returns the cluster version, which
    /// is unchanged if it was as high already.
    ///
    /// # Errors
    /// If a node does not answer or does not support the version.
    pub async fn raise_cluster_version(&self, version: Option<u32>) -> Result<u32, RequestError> {
        let request = RaiseClusterVersionRequest {
            version: version.unwrap_or_default(),
        };
        let response = self
            .unary(ClusterServiceClient::raise_cluster_version, request)
            .await?;
        Ok(response.version)
    }
}
