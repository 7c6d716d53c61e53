//! Clients that number their requests, but never say which answers they have.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lockstep_harness::cluster::{ClusterOptions, with_cluster};
use lockstep_proto::{
    lock::v1::{
        AcquireOperation, AcquireRequest, LockMode, LockSpec, ReleaseOperation, ReleaseRequest,
        Wait, wait,
    },
    queue::v1::{
        CreateQueueRequest, Message, PublishRequest, publish_result::Result as Told,
        queue_service_client::QueueServiceClient,
    },
    session::v1::OpenSessionRequest,
};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);

fn one_node(name: &str) -> ClusterOptions {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new(name)
    };
    options.with_shards(1)
}

fn acquisition(session_id: u64, serial: u64) -> AcquireRequest {
    let lock = LockSpec {
        name: format!("lock/{serial}"),
        mode: LockMode::Exclusive.into(),
        ..LockSpec::default()
    };
    AcquireRequest {
        session_id,
        serial,
        operation: Some(AcquireOperation {
            locks: vec![lock],
            wait: Some(Wait {
                wait: Some(wait::Wait::TimeoutMs(5_000)),
            }),
            ..AcquireOperation::default()
        }),
        ..AcquireRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_locks_and_unlocks_for_ever() -> anyhow::Result<()> {
    with_cluster(one_node("no-acks"), LIMIT, async |cluster| {
        let request = OpenSessionRequest {
            ttl_ms: 600_000,
            ..OpenSessionRequest::default()
        };
        let opened = cluster.sessions(0)?.open_session(request).await?;
        let session_id = opened.into_inner().session_id;
        let mut locks = cluster.locks_within(0, LIMIT)?;
        let held = locks.acquire(acquisition(session_id, 1)).await?;
        let pairs = stream::iter(1..3_000_u64).map(|pair| {
            let mut locks = locks.clone();
            async move {
                let granted = locks.acquire(acquisition(session_id, 2 * pair)).await?;
                let grant = granted.into_inner().grants.pop().context("no grant")?;
                let request = ReleaseRequest {
                    session_id,
                    serial: 2 * pair + 1,
                    operation: Some(ReleaseOperation {
                        name: grant.name,
                        token: grant.token,
                    }),
                    ..ReleaseRequest::default()
                };
                locks.release(request).await?;
                anyhow::Ok(())
            }
        });
        pairs.buffer_unordered(64).try_collect::<()>().await?;
        let again = locks.acquire(acquisition(session_id, 1)).await?;
        ensure!(again.into_inner() == held.into_inner());
        let old = locks.acquire(acquisition(session_id, 2)).await;
        let refusal = old.err().context("a forgotten serial was carried out")?;
        ensure!(refusal.message().contains("is forgotten"), "{refusal}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_publishes_for_ever() -> anyhow::Result<()> {
    const BATCH: u64 = 4_000;
    with_cluster(one_node("no-floor"), LIMIT, async |cluster| {
        let mut queues = QueueServiceClient::new(cluster.channel(0, LIMIT)?);
        let request = CreateQueueRequest {
            name: "numbers".to_owned(),
            ..CreateQueueRequest::default()
        };
        queues.create_queue(request).await?;
        let mut publish = async |batch: u64| {
            let messages = (1..=BATCH).map(|at| Message {
                number: batch * BATCH + at,
                ..Message::default()
            });
            let request = PublishRequest {
                queue: "numbers".to_owned(),
                messages: messages.collect(),
                producer_id: 7,
                answered_below: 0,
            };
            let results = queues.publish(request).await?.into_inner().results;
            let told: Vec<Told> = results.into_iter().filter_map(|it| it.result).collect();
            ensure!(told.len() as u64 == BATCH);
            Ok(told)
        };
        for batch in 0..18 {
            let told = publish(batch).await?;
            let other = told.iter().find(|it| !matches!(it, Told::Stored(_)));
            ensure!(other.is_none(), "batch {batch}: {other:?}");
        }
        let recent = publish(12).await?;
        ensure!(recent.iter().all(|it| matches!(it, Told::Duplicate(_))));
        let is_forgotten =
            |it: &Told| matches!(it, Told::Failure(why) if why.reason == "DEDUP_FORGOTTEN");
        match publish(0).await {
            Ok(old) => ensure!(old.iter().all(is_forgotten), "{:?}", old.first()),
            Err(error) => ensure!(format!("{error:?}").contains("DEDUP_FORGOTTEN"), "{error}"),
        }
        Ok(())
    })
    .await
}
