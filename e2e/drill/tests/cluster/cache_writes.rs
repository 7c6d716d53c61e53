//! Native writes that take no line: those of a busy node, and those with the policy `through`.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::cache::v1::{
    self as pb, cache_service_client::CacheServiceClient, operation::Operation as Work,
    operation_result::Result as Answer,
};
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
const NAMESPACE: &str = "counters";
/// A node that gets so many writes at once is busy.
const MANY: u64 = 600;

type Client = CacheServiceClient<Channel>;

/// One data shard, so that the test knows every key's home.
fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name).with_shards(1)
}

/// Creates the namespace. Returns the node of its home, and the others.
async fn create(cluster: &Cluster, settings: pb::NamespaceSettings) -> anyhow::Result<[usize; 3]> {
    let request = pb::CreateNamespaceRequest {
        name: NAMESPACE.to_owned(),
        settings: Some(settings),
        manager: String::new(),
    };
    client(cluster, 0)?.create_namespace(request).await?;
    let home = cluster.leader_of(1).await.context("no leader")?;
    Ok([0, 1, 2].map(|nth| (home + nth) % 3))
}

fn through() -> pb::NamespaceSettings {
    pb::NamespaceSettings {
        write_policy: pb::WritePolicy::Through.into(),
        ..pb::NamespaceSettings::default()
    }
}

fn client(cluster: &Cluster, at: usize) -> anyhow::Result<Client> {
    Ok(CacheServiceClient::new(cluster.channel(at, LIMIT)?))
}

fn operation(key: &str, work: Work) -> pb::Operation {
    pb::Operation {
        key: Bytes::copy_from_slice(key.as_bytes()),
        identity: None,
        operation: Some(work),
        fence: None,
    }
}

fn put(key: &str, bytes: usize) -> pb::Operation {
    let put = pb::Put {
        value: vec![b'x'; bytes].into(),
        ..pb::Put::default()
    };
    operation(key, Work::Put(put))
}

/// Twenty serials in a row count in the same key.
fn increment(serial: u64, is_repeat: bool) -> pb::Operation {
    let increment = pb::Increment {
        by: 1,
        lifetime: None,
    };
    pb::Operation {
        identity: Some(pb::Identity {
            client_id: 1,
            serial: serial + 1,
            is_repeat,
            patience_ms: 0,
        }),
        ..operation(&format!("key-{}", serial / 20), Work::Increment(increment))
    }
}

fn request(operations: impl IntoIterator<Item = pb::Operation>) -> pb::ExecuteRequest {
    pb::ExecuteRequest {
        namespace: NAMESPACE.to_owned(),
        operations: operations.into_iter().collect(),
    }
}

async fn execute(
    mut client: Client,
    operations: impl IntoIterator<Item = pb::Operation>,
) -> anyhow::Result<Vec<Answer>> {
    let results = client.execute(request(operations)).await?.into_inner();
    Ok(results
        .results
        .into_iter()
        .filter_map(|it| it.result)
        .collect())
}

fn sums(answers: &[Answer]) -> Vec<i64> {
    let sum = |answer: &Answer| match answer {
        Answer::Increment(sum) => sum.value,
        Answer::Get(_)
        | Answer::Put(_)
        | Answer::Delete(_)
        | Answer::Touch(_)
        | Answer::Failure(_) => -1,
    };
    answers.iter().map(sum).collect()
}

/// How many nodes have a key's line.
async fn holders(mut client: Client, key: &str) -> anyhow::Result<usize> {
    let request = pb::InspectRequest {
        namespace: NAMESPACE.to_owned(),
        key: Bytes::copy_from_slice(key.as_bytes()),
    };
    let lines = client.inspect(request).await?.into_inner().lines;
    let held = lines
        .iter()
        .filter(|it| it.state() != pb::LineState::Invalid);
    Ok(held.count())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_counts_once_whether_it_is_repeated_on_a_line_or_without() -> anyhow::Result<()> {
    with_cluster(options("writes-once"), LIMIT, async |cluster| {
        let [home, busy, quiet] = create(cluster, pb::NamespaceSettings::default()).await?;
        let on_line = execute(client(cluster, quiet)?, [increment(0, false)]).await?;
        ensure!(holders(client(cluster, quiet)?, "key-0").await? == 1);

        let all = |is_repeat| (0..MANY).map(move |serial| increment(serial, is_repeat));
        let first = execute(client(cluster, busy)?, all(false)).await?;
        let expected: Vec<_> = (0..MANY as i64).map(|it| it % 20 + 1).collect();
        ensure!(
            sums(&first) == expected && first[0] == on_line[0],
            "{first:?}"
        );
        for key in ["key-0", "key-1"] {
            ensure!(holders(client(cluster, quiet)?, key).await? == 0, "{key}");
        }

        cluster.kill(home).await?;
        let again = execute(client(cluster, busy)?, all(true)).await?;
        ensure!(again == first, "{again:?}");
        let on_line = execute(client(cluster, quiet)?, [increment(25, true)]).await?;
        ensure!(on_line[0] == first[25], "{on_line:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_room_refuses_no_other_of_its_request() -> anyhow::Result<()> {
    with_cluster(options("writes-room"), LIMIT, async |cluster| {
        let settings = pb::NamespaceSettings {
            max_bytes: 1_000,
            ..through()
        };
        let [_, other, _] = create(cluster, settings).await?;
        let delete = operation("a", Work::Delete(pb::Delete::default()));
        let writes = [put("a", 10), put("large", 5_000), delete, put("b", 10)];
        let answers = execute(client(cluster, other)?, writes).await?;
        let [
            Answer::Put(a),
            Answer::Failure(large),
            Answer::Delete(deleted),
            Answer::Put(b),
        ] = &answers[..]
        else {
            anyhow::bail!("{answers:?}");
        };
        ensure!(a.written && deleted.deleted && b.written, "{answers:?}");
        ensure!(large.reason == "NAMESPACE_FULL", "{large:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_holder_of_a_line_delays_no_write_of_another_key() -> anyhow::Result<()> {
    with_cluster(options("writes-held"), LIMIT, async |cluster| {
        let [home, holder, _] = create(cluster, through()).await?;
        execute(client(cluster, home)?, [put("held", 1)]).await?;
        let reader = client(cluster, holder)?;
        until("the node has the line", LIMIT, || async {
            let get = operation("held", Work::Get(pb::Get {}));
            let read = execute(reader.clone(), [get]).await;
            match (read, holders(reader.clone(), "held").await) {
                (Ok(_), Ok(1)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await?;
        cluster.pause(holder)?;
        let requests =
            [(1, "held"), (2, "free")].map(|(request_id, key)| pb::ExecuteStreamRequest {
                request_id,
                execute: Some(request([put(key, 1)])),
                ..pb::ExecuteStreamRequest::default()
            });
        let mut writer = client(cluster, home)?;
        let answers = writer.execute_stream(tokio_stream::iter(requests)).await?;
        let order = answers.into_inner().map(|it| it.map(|it| it.request_id));
        let order: Vec<_> = order.collect::<Result<_, _>>().await?;
        cluster.resume(holder)?;
        ensure!(order == [2, 1], "{order:?}");
        Ok(())
    })
    .await
}
