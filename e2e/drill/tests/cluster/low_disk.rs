//! A nearly full disk stops only whoever has filled it.

use std::time::Duration;

use anyhow::ensure;
use lockstep_client::{NamespaceSettings, QueueSettings, SessionOptions};
use lockstep_harness::{
    cluster::{ClusterOptions, Medium, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{
    Message, PublishRequest, queue_service_client::QueueServiceClient,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use crate::clients::connect;

/// For the whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const STEP: Duration = Duration::from_secs(60);
const VOLUME_MIB: u64 = 128;

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_fills_the_disks_stops_no_lock_and_no_small_user() -> anyhow::Result<()> {
    let volume = Medium::Memory(VOLUME_MIB);
    if let Some(obstacle) = volume.obstacle() {
        eprintln!("skipped: {obstacle}");
        return Ok(());
    }
    let options = ClusterOptions::new("test-low-disk").with_shards(2);
    with_cluster(options.with_volumes(volume), LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        for queue in ["shop.orders", "bank.mails"] {
            client
                .queues()
                .create(queue, &QueueSettings::default())
                .await?;
        }
        let settings = NamespaceSettings::default();
        client.namespaces().create("bank.rates", &settings).await?;
        let address = format!("http://{}", cluster.addresses(0)?.client);
        let raw = QueueServiceClient::connect(address).await?;
        // It does not compress.
        let mut body = vec![0; 256 << 10];
        StdRng::seed_from_u64(1).fill_bytes(&mut body);
        // Without the SDK, which would repeat what is refused.
        let publish = async |queue: &str, body: &[u8]| {
            let request = PublishRequest {
                queue: queue.to_owned(),
                messages: vec![Message {
                    data: body.to_vec().into(),
                    ..Message::default()
                }],
                ..PublishRequest::default()
            };
            let answer = format!("{:?}", raw.clone().publish(request).await);
            (!answer.contains("disk")).then_some(()).ok_or(answer)
        };
        let mut sent = 0;
        while publish("shop.orders", &body).await.is_ok() {
            sent += 1;
            ensure!(sent < 4 * VOLUME_MIB, "the volumes have taken all");
        }
        for nth in 0..20 {
            let session = client.open_session(SessionOptions::default()).await?;
            session.lock("bank.l").acquire().await?.release().await?;
            session.close().await?;
            publish("bank.mails", b"small")
                .await
                .map_err(anyhow::Error::msg)?;
            client.cache("bank.rates").put(nth.to_string(), "1").await?;
        }
        ensure!(
            publish("shop.orders", &body).await.is_err(),
            "there was room"
        );
        let partitions = client
            .queues()
            .describe("bank.mails")
            .await?
            .info
            .partitions;
        ensure!(partitions.iter().map(|it| it.depth.ready).sum::<u64>() == 20);
        client.queues().purge("shop.orders").await?;
        let has_room = until("there is room again", STEP, || {
            publish("shop.orders", &body)
        });
        Ok(has_room.await?)
    })
    .await
}
