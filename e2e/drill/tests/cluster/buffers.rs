//! gRPC clients take a node's memory only while their requests and answers are under way.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use lockstep_client::NamespaceSettings;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::cache::v1::{
    self as pb, cache_service_client::CacheServiceClient, execute_stream_response::Outcome,
    operation_result::Result as Answer,
};
use prost::Message as _;
use tonic::Code;

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// For memory to go back to the system.
const SOON: Duration = Duration::from_secs(40);
const VALUE_BYTES: usize = 1_000_000;

fn one_node(name: &str) -> ClusterOptions {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new(name)
    };
    options.with_shards(1).with_env("LOCKSTEP_MEMORY_MIB", 512)
}

async fn store_value(cluster: &Cluster) -> anyhow::Result<()> {
    let (client, settings) = (connect(cluster).await?, NamespaceSettings::default());
    client.namespaces().create("n", &settings).await?;
    let cache = client.cache("n");
    ensure!(cache.put("k", vec![7_u8; VALUE_BYTES]).await?.is_written());
    Ok(())
}

/// Reads that value so many times.
fn gets(count: usize) -> pb::ExecuteRequest {
    let get = pb::Operation {
        key: Bytes::from_static(b"k"),
        identity: None,
        operation: Some(pb::operation::Operation::Get(pb::Get {})),
        fence: None,
    };
    pb::ExecuteRequest {
        namespace: "n".to_owned(),
        operations: vec![get; count],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_stream_does_not_keep_the_memory_of_its_largest_answer() -> anyhow::Result<()> {
    const STREAMS: u64 = 100;
    with_cluster(one_node("idle-streams"), LIMIT, async |cluster| {
        store_value(cluster).await?;
        let mut raw = CacheServiceClient::new(cluster.channel(0, LIMIT)?);
        let (before, mut open) = (cluster.resident_bytes(0)?, Vec::new());
        for request_id in 1..=STREAMS {
            let request = pb::ExecuteStreamRequest {
                request_id,
                execute: Some(gets(1)),
                ..pb::ExecuteStreamRequest::default()
            };
            let requests = stream::iter([request]).chain(stream::pending());
            let mut answers = raw.execute_stream(requests).await?.into_inner();
            let answer = answers.message().await?.context("the stream has ended")?;
            ensure!(answer.encoded_len() > VALUE_BYTES, "{answer:?}");
            open.push(answers);
        }
        let most = before + STREAMS * VALUE_BYTES as u64 / 2;
        until("the streams take little", SOON, || async {
            let now = cluster.resident_bytes(0).map_err(|it| it.to_string())?;
            let seen = format!("{now} bytes, after {before}");
            (now < most).then_some(()).ok_or(seen)
        })
        .await?;
        drop(open);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_that_is_too_large_is_refused_before_it_is_encoded() -> anyhow::Result<()> {
    with_cluster(one_node("huge-answer"), LIMIT, async |cluster| {
        store_value(cluster).await?;
        let mut raw = CacheServiceClient::new(cluster.channel(0, LIMIT)?);
        let refusal = raw.execute(gets(1_000)).await.err();
        let refusal = refusal.context("a gigabyte was sent")?;
        ensure!(refusal.code() == Code::OutOfRange, "{refusal:?}");
        let status = cluster.process_file(0, "status")?;
        let mut peak = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
        let kib: u64 = peak.nth(1).context("no peak")?.parse()?;
        ensure!(kib < 512 << 10, "{kib} KiB");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_sends_large_values_in_parts_and_refuses_those_beyond_its_bound()
-> anyhow::Result<()> {
    const GETS: usize = 1_000;
    with_cluster(one_node("large-parts"), LIMIT, async |cluster| {
        store_value(cluster).await?;
        let request = pb::ExecuteStreamRequest {
            execute: Some(gets(GETS)),
            allow_parts: true,
            ..pb::ExecuteStreamRequest::default()
        };
        // It takes messages of 4 MiB at most.
        let mut raw = CacheServiceClient::new(cluster.channel(0, LIMIT)?);
        let answers = raw.execute_stream(stream::iter([request])).await?;
        let (mut answers, mut indexes, mut served) = (answers.into_inner(), Vec::new(), 0);
        while let Some(answer) = answers.message().await? {
            let Some(Outcome::Executed(part)) = answer.outcome else {
                bail!("{answer:?}");
            };
            indexes.extend(answer.indexes);
            for one in part.results {
                if let Some(Answer::Failure(failure)) = &one.result {
                    ensure!(failure.reason == "OVERLOADED", "{failure:?}");
                } else {
                    ensure!(one.encoded_len() > VALUE_BYTES, "{one:?}");
                    served += 1;
                }
            }
        }
        indexes.sort_unstable();
        ensure!(indexes.into_iter().eq((0_u32..).take(GETS)));
        let most = (64_usize << 20).div_ceil(VALUE_BYTES);
        ensure!((1..=most).contains(&served), "{served}");

        let client = connect(cluster).await?;
        let found = client.cache("n").get_many(vec!["k"; 200]).await?;
        ensure!(found.iter().flatten().count() == 200);
        Ok(())
    })
    .await
}
