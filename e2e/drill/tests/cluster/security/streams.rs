//! A stream counts against its caller's limit while it is open, and ends with the right to it.

use std::fs;

use anyhow::{bail, ensure};
use lockstep_harness::{
    cluster::{Protection, READY_LIMIT, with_cluster},
    poll::until,
};
use lockstep_proto::lock::v1::{
    WatchRequest, lock_service_client::LockServiceClient, watch_request::Target,
};
use tonic::{Code, Request, metadata::AsciiMetadataValue, transport::Endpoint};

use super::{STEP, alone, shell};

/// Enough for `lockstepctl`, which has the same limit.
const STREAMS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_counts_while_it_is_open_and_ends_with_its_right() -> anyhow::Result<()> {
    const GRANT: &str =
        "lockstepctl user add app --allow 'lock read app/*'; lockstepctl token new app >app";
    const WITHDRAW: &str =
        "lockstepctl user add app --allow 'lock read other/*'; lockstepctl lock run app/1 -- true";
    let options = alone("test-streams", Protection::Tls)
        .with_env("LOCKSTEP_TLS_MODE", "accept")
        .with_env("LOCKSTEP_LIMIT_STREAMS", STREAMS);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, GRANT).await?;
        let token = fs::read_to_string(cluster.dir().join("app"))?;
        let bearer: AsciiMetadataValue = format!("Bearer {}", token.trim()).parse()?;
        let address = format!("http://{}", cluster.addresses(0)?.client);
        let locks = LockServiceClient::new(Endpoint::from_shared(address)?.connect().await?);
        let watch = || {
            let mut request = Request::new(WatchRequest {
                target: Some(Target::Prefix("app/".to_owned())),
                ..WatchRequest::default()
            });
            let mut locks = locks.clone();
            let metadata = request.metadata_mut();
            metadata.insert("authorization", bearer.clone());
            async move { locks.watch(request).await }
        };

        let mut open = Vec::new();
        for _ in 0..STREAMS {
            open.push(watch().await?);
        }
        let refused = watch().await.err();
        let is_over_limit = |status: &tonic::Status| status.message().contains("limit_streams");
        ensure!(refused.as_ref().is_some_and(is_over_limit), "{refused:?}");
        open.pop();
        let again = until("room for a stream", STEP, || {
            let watching = watch();
            async { watching.await.map_err(|status| status.to_string()) }
        });
        let mut changes = again.await?.into_inner();

        shell(cluster, WITHDRAW).await?;
        let end = loop {
            match changes.message().await {
                Ok(Some(change)) => ensure!(!format!("{change:?}").contains("app/1")),
                Ok(None) => bail!("the stream ended without a reason"),
                Err(status) => break status,
            }
        };
        ensure!(end.code() == Code::Unavailable, "{end}");
        ensure!(end.message().contains("lock read app/*"), "{end}");
        Ok(())
    })
    .await
}
