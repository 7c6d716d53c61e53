//! Clients of the SDK for the tests that need nothing special of them.

use std::time::Duration;

use lockstep_client::{Client, ClientConfig};
use lockstep_harness::{cluster::Cluster, credentials::client_config};

/// Long enough for a request to outlast a restart or a few elections on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A client of the whole cluster, with the SDK's defaults.
pub(crate) async fn connect(cluster: &Cluster) -> anyhow::Result<Client> {
    Ok(Client::connect(client_config(cluster.endpoints())).await?)
}

/// A client that uses these endpoints alone, and waits for [`REQUEST_TIMEOUT`].
pub(crate) async fn connect_to(
    endpoints: impl IntoIterator<Item = String>,
) -> anyhow::Result<Client> {
    let config = ClientConfig {
        only_endpoints: true,
        request_timeout: REQUEST_TIMEOUT,
        ..client_config(endpoints)
    };
    Ok(Client::connect(config).await?)
}

/// As [`connect_to`], for one node.
pub(crate) async fn connect_node(cluster: &Cluster, at: usize) -> anyhow::Result<Client> {
    connect_to([cluster.addresses(at)?.client.to_string()]).await
}
