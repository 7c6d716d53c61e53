//! Half-broken nodes give up their shards, and their clients if they cannot serve them.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use lockstep_client::SessionOptions;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Syncs, with_cluster},
    poll::until,
    sqs::Sqs,
};
use lockstep_proto::{
    cluster::v1::{HealthProblemKind as Kind, NodeStatus},
    session::v1::OpenSessionRequest,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const STEP: Duration = Duration::from_secs(40);
const MEMORY_MIB: u64 = 512;

/// Three shards with the meta shard, so that each node leads one.
fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name).with_shards(2).with_front_ends()
}

/// Waits until the status of the nodes, in their order and as node `asked` has it, passes a test.
async fn nodes_are(
    cluster: &Cluster,
    asked: usize,
    what: &str,
    test: impl Fn(&[NodeStatus]) -> bool,
) -> anyhow::Result<()> {
    let passed = until(what, STEP, || async {
        let status = cluster.status(asked).await;
        let mut nodes = status.map_err(|error| format!("{error:#}"))?.nodes;
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        test(&nodes).then_some(()).ok_or(format!("{nodes:?}"))
    });
    Ok(passed.await?)
}

fn problems(node: &NodeStatus) -> Vec<Kind> {
    let all = node.health.iter().flat_map(|health| &health.problems);
    all.map(|problem| problem.kind()).collect()
}

/// True if the nodes at these places lead all shards.
fn lead_all(nodes: &[NodeStatus], places: &[usize]) -> bool {
    let chosen = places.iter().filter_map(|at| nodes.get(*at));
    chosen.map(|node| node.shards_led).sum::<u32>() == 3
}

/// Writes a new key, which takes memory.
async fn set(connection: &mut BufReader<TcpStream>) -> anyhow::Result<String> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let command = format!("SET {} v\r\n", NEXT.fetch_add(1, Ordering::Relaxed));
    ask(connection, &command).await
}

async fn ask(connection: &mut BufReader<TcpStream>, command: &str) -> anyhow::Result<String> {
    connection.write_all(command.as_bytes()).await?;
    let mut reply = String::new();
    connection.read_line(&mut reply).await?;
    Ok(reply)
}

async fn redis(address: SocketAddr) -> anyhow::Result<BufReader<TcpStream>> {
    Ok(BufReader::new(TcpStream::connect(address).await?))
}

/// Waits until a Redis write through a node gets a reply that begins so, and returns its connection.
async fn redis_says(
    cluster: &Cluster,
    at: usize,
    start: &str,
) -> anyhow::Result<BufReader<TcpStream>> {
    let address = cluster.addresses(at)?.redis;
    let what = format!("node-{} answers a Redis write with {start}", at + 1);
    let answered = until(what, STEP, || async {
        let mut connection = redis(address).await.map_err(|error| error.to_string())?;
        match set(&mut connection).await {
            Ok(reply) if reply.starts_with(start) => Ok(connection),
            other => Err(format!("{other:?}")),
        }
    });
    Ok(answered.await?)
}

/// Checks that a node closes an idle Redis connection, turns all clients away, and still says why.
async fn sends_clients_away(
    cluster: &Cluster,
    at: usize,
    mut idle: BufReader<TcpStream>,
    why: &str,
) -> anyhow::Result<()> {
    let end = timeout(STEP, idle.read_u8()).await;
    ensure!(end.context("the Redis connection stays open")?.is_err());
    let ready = cluster.http(at, "/readyz").await?;
    ensure!(ready.status == 503 && ready.body.contains(why), "{ready:?}");
    ensure!(cluster.http(at, "/healthz").await?.status == 200);
    let reply = set(&mut redis(cluster.addresses(at)?.redis).await?).await;
    ensure!(!reply.as_ref().is_ok_and(|it| !it.is_empty()), "{reply:?}");
    let mut sessions = cluster.sessions(at)?;
    let opened = sessions.open_session(OpenSessionRequest::default()).await;
    let refusal = opened.err().context("it opened a session")?;
    ensure!(refusal.message().contains(why), "{refusal:?}");
    let endpoint = cluster.addresses(at)?.client;
    let script = format!("lockstepctl --endpoints {endpoint} --only-endpoints status");
    let status = cluster.script(&script, cluster.dir()).await?;
    ensure!(status.contains(why), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_outlasts_the_driver_and_ends_with_an_activation() -> anyhow::Result<()> {
    with_cluster(options("transfer"), LIMIT, async |cluster| {
        cluster.make_driver(0).await?;
        let to_itself = ["leader", "transfer", "node-1", "--to", "node-1"];
        let refused = cluster.lockstepctl(&to_itself).await.err();
        ensure!(refused.is_some_and(|error| format!("{error:#}").contains("another node")));
        let said = cluster
            .lockstepctl(&["leader", "transfer", "node-1"])
            .await?;
        ensure!(
            !said.contains("over 0") && said.contains("node activate"),
            "{said}"
        );
        // The new driver has nothing left to do only if it means to give node-1 nothing.
        cluster.wait_settled("the others lead all", 3).await?;
        let avoids = |nodes: &[NodeStatus]| nodes[0].avoids_leadership && lead_all(nodes, &[1, 2]);
        nodes_are(cluster, 1, "node-1 leads nothing", avoids).await?;
        cluster.lockstepctl(&["node", "activate", "node-1"]).await?;
        let leads = |nodes: &[NodeStatus]| !nodes[0].avoids_leadership && nodes[0].shards_led > 0;
        nodes_are(cluster, 1, "node-1 leads again", leads).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_link_moves_all_leaders_and_only_isolation_costs_clients() -> anyhow::Result<()> {
    with_cluster(options("cut").with_links(), LIMIT, async |cluster| {
        let mut kept = redis_says(cluster, 0, "+OK").await?;
        cluster.links()?.cut_one_way(0, 1);
        nodes_are(cluster, 2, "node-3 leads all", |nodes| {
            let found: Vec<_> = nodes.iter().map(problems).collect();
            let cut = vec![Kind::PeerUnreachable];
            found == [cut.clone(), cut, vec![]] && lead_all(nodes, &[2])
        })
        .await?;
        redis_says(cluster, 1, "+OK").await?;
        ensure!(set(&mut kept).await? == "+OK\r\n");

        cluster.links()?.isolate(0);
        sends_clients_away(cluster, 0, kept, "reaches no majority").await?;

        // A handover to the isolated node would end in an election.
        let endpoint = cluster.addresses(2)?.client;
        let transfer =
            format!("! lockstepctl --endpoints {endpoint} leader transfer node-3 --to node-1 2>&1");
        let attempts = cluster.said(2, "took over leadership in time")?;
        let said = cluster.script(&transfer, cluster.dir()).await?;
        ensure!(said.contains("handed over 0 of"), "{said}");
        ensure!(cluster.said(2, "took over leadership in time")? == attempts);

        cluster.links()?.heal();
        redis_says(cluster, 0, "+OK").await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_disk_is_noticed_without_any_load() -> anyhow::Result<()> {
    with_cluster(options("stalled").with_shim(), LIMIT, async |cluster| {
        let idle = redis_says(cluster, 0, "+OK").await?;
        cluster.make_driver(0).await?;
        cluster.set_syncs(0, Syncs::Stalled)?;
        sends_clients_away(cluster, 0, idle, "disk has stalled").await?;
        nodes_are(cluster, 0, "the others lead all", |nodes| {
            problems(&nodes[0]) == [Kind::DiskStalled] && lead_all(nodes, &[1, 2])
        })
        .await?;
        redis_says(cluster, 1, "+OK").await?;
        let metrics = cluster.metrics(0).await?;
        ensure!(metrics.sum("lockstep_storage_oldest_write_seconds") > 2.0);
        ensure!(metrics.sum("lockstep_node_health_problem") == 1.0);
        cluster.set_syncs(0, Syncs::Normal)?;
        redis_says(cluster, 0, "+OK").await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_refused_only_when_no_majority_has_memory() -> anyhow::Result<()> {
    let options = options("short").with_shim();
    let options = options.with_env("LOCKSTEP_MEMORY_MIB", MEMORY_MIB);
    with_cluster(options, LIMIT, async |cluster| {
        // With 10 MB, the database is larger than what a blown fuse leaves to small users.
        let mut connection = redis_says(cluster, 0, "+OK").await?;
        for length in 1..=250 {
            let pushed = ask(&mut connection, &format!("RPUSH l {length:040000}\r\n")).await?;
            ensure!(pushed == format!(":{length}\r\n"), "{pushed}");
        }
        let occupy = |at| {
            let bytes = (MEMORY_MIB << 20) * 92 / 100;
            cluster.occupy_memory(at, bytes.saturating_sub(cluster.resident_bytes(at)?))
        };
        occupy(0)?;
        nodes_are(cluster, 0, "the others lead all", |nodes| {
            problems(&nodes[0]) == [Kind::MemoryLow] && nodes[0].ready && lead_all(nodes, &[1, 2])
        })
        .await?;
        redis_says(cluster, 0, "+OK").await?;
        cluster.lockstepctl(&["cache", "ns", "create", "c"]).await?;
        let endpoint = cluster.addresses(0)?.http;
        let put = format!(
            r#"curl -fsS http://{endpoint}/lockstep.cache.v1.CacheService/Put -H 'Content-Type: application/json' -d '{{"namespace": "c", "key": "aw==", "value": "dg=="}}'"#
        );
        cluster.script(&put, cluster.dir()).await?;

        // The leader has plenty, and must not fill up the followers that it needs.
        for shard in 1..=2 {
            cluster.make_leader(shard, 2).await?;
        }
        occupy(1)?;
        redis_says(cluster, 2, "-OOM").await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_locks_are_granted_when_all_writes_are_refused() -> anyhow::Result<()> {
    let options = options("reserve").with_shim();
    let options = options.with_env("LOCKSTEP_MEMORY_MIB", MEMORY_MIB);
    with_cluster(options, LIMIT, async |cluster| {
        redis_says(cluster, 0, "+OK").await?;
        let client = crate::clients::connect(cluster).await?;
        for at in 0..cluster.size() {
            let bytes = (MEMORY_MIB << 20) * 105 / 100;
            cluster.occupy_memory(at, bytes.saturating_sub(cluster.resident_bytes(at)?))?;
        }
        nodes_are(cluster, 0, "all nodes refuse messages", |nodes| {
            let resources = nodes.iter().map(|node| node.resources.as_ref());
            let mut problems = resources.map(|it| it.map_or("", |it| it.memory_low.as_str()));
            problems.all(|problem| problem.contains("refuses messages"))
        })
        .await?;
        let session = client.open_session(SessionOptions::default()).await?;
        let held = session.lock("small").acquire().await?;
        ensure!(client.validate("small", held.token()).await?);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn short_polls_get_messages_when_a_commit_takes_longer_than_they_wait() -> anyhow::Result<()>
{
    const MESSAGES: usize = 3;
    let options = options("all-slow").with_shim();
    with_cluster(options, LIMIT, async |cluster| {
        let mut sqs = Sqs::new(cluster.addresses(0)?.sqs);
        sqs.call::<Value>("CreateQueue", &json!({"QueueName": "q"}))
            .await?;
        let message = json!({"QueueUrl": "q", "MessageBody": "job"});
        for _ in 0..MESSAGES {
            sqs.call::<Value>("SendMessage", &message).await?;
        }
        for at in 0..cluster.size() {
            cluster.set_syncs(at, Syncs::Slow(Duration::from_millis(600)))?;
        }
        let mut received = 0;
        for _ in 0..10 * MESSAGES {
            received += sqs.receive("q", 1, 0).await?.len();
            if received == MESSAGES {
                return Ok(());
            }
        }
        anyhow::bail!("only {received} of {MESSAGES} messages came")
    })
    .await
}

/// A data shard, its leader, and another of its voters, such that the two vote together in as few shards as possible.
async fn rarest_pair(cluster: &Cluster) -> anyhow::Result<(u32, usize, usize)> {
    let leadership = cluster.wait_leaders("all shards are led", |_| true).await?;
    let (mut all, mut pairs) = (Vec::new(), Vec::new());
    for shard in 1..=cluster.options().shards {
        let leader = leadership.leader_of(shard).context("no leader")?;
        let voters = cluster.voters(leader, shard).await?;
        let followers = voters.iter().filter(|at| **at != leader);
        pairs.extend(followers.map(|at| (shard, leader, *at)));
        all.push(voters);
    }
    let rarest = pairs.into_iter().min_by_key(|(_, a, b)| {
        let shared = all.iter().filter(|it| it.contains(a) && it.contains(b));
        shared.count()
    });
    rarest.context("no shard has a follower")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_node_hands_over_a_shard_in_which_it_has_a_majority() -> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 5,
        founders: 5,
        ..ClusterOptions::new("isolated").with_links()
    };
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("five nodes serve", 5).await?;
        let (shard, leader, follower) = rarest_pair(cluster).await?;
        for other in (0..5).filter(|at| ![leader, follower].contains(at)) {
            cluster.links()?.cut(leader, other);
        }
        let what = format!("node-{} gives up shard {shard} too", leader + 1);
        cluster.wait_leaders(&what, |at| at != leader).await?;
        Ok(())
    })
    .await
}
