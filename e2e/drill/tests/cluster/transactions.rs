//! Transactions of the cache: atomic through every node, coherent with copies, within limits, and durable.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::{join_all, try_join_all};
use lockstep_client::{
    Cache, CacheError, CacheEvent, Client, Eviction, NamespaceSettings, OperationResult, Reason,
    RequestError, Transacted, Transaction, WritePolicy,
};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use redis::{AsyncConnectionConfig, aio::MultiplexedConnection, cmd};

use crate::clients::connect_to;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
/// For one condition.
const SOON: Duration = Duration::from_secs(40);

async fn create(
    client: &Client,
    name: &str,
    max_bytes: Option<u64>,
    eviction: Eviction,
) -> anyhow::Result<Cache> {
    let settings = NamespaceSettings {
        max_bytes,
        ..NamespaceSettings::default()
    };
    let namespaces = client.namespaces().with_one_shard();
    namespaces
        .create_with_eviction(name, &settings, eviction)
        .await?;
    Ok(client.cache(name))
}

async fn text(cache: &Cache, key: &str) -> anyhow::Result<Option<String>> {
    let found = cache.get(key).await?;
    Ok(found.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()))
}

async fn refusal(transaction: Transaction) -> anyhow::Result<Reason> {
    match transaction.commit().await {
        Err(CacheError::Refused(error)) => Ok(error.reason),
        other => bail!("it is not refused: {other:?}"),
    }
}

/// Moves 1 from `a` to `b`, and returns what `b` came to.
async fn transfer(cache: &Cache) -> anyhow::Result<i64> {
    let transfer = cache.transaction().increment("a", -1).increment("b", 1);
    let done = transfer.commit().await?;
    if let Transacted::Committed(results) = &done
        && let [OperationResult::Number(a), OperationResult::Number(b)] = results[..]
        && a + b == 0
    {
        return Ok(b);
    }
    bail!("not a whole transfer: {done:?}")
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_at_all_nodes_take_effect_once_and_every_copy_follows() -> anyhow::Result<()> {
    let options = ClusterOptions::new("transact").with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let clients = cluster.endpoints().into_iter().map(|it| connect_to([it]));
        let clients = try_join_all(clients).await?;
        let first = create(&clients[0], "bank", None, Eviction::None).await?;
        let caches: Vec<_> = clients.iter().map(|it| it.cache("bank")).collect();
        let near = caches[2].clone().with_near_cache(1 << 20);
        let mut watch = first.watch("b").await?;
        let transfers = try_join_all(caches.iter().cycle().take(150).map(transfer));
        let increments = caches.iter().cycle().take(30).map(|it| it.increment("b", 0).into_future());
        let (mut sums, _) = tokio::try_join!(transfers, async { Ok(try_join_all(increments).await?) })?;
        sums.sort_unstable();
        ensure!(sums == (1..=150).collect::<Vec<_>>(), "{sums:?}");
        for cache in &caches {
            let hits = near.near_cache_stats().hits;
            until("the near cache has the key", SOON, || async {
                let _ = near.get("b").await;
                let has_hit = near.near_cache_stats().hits > hits;
                has_hit.then_some(()).ok_or_else(|| "no hit".to_owned())
            })
            .await?;
            let sum = Some(transfer(cache).await?.to_string());
            for reader in [&near].into_iter().chain(&caches) {
                ensure!(text(reader, "b").await? == sum, "a stale read");
            }
        }
        while !matches!(watch.next().await?, CacheEvent::Written { entry, .. } if entry.value == "153") {}

        let home = first.inspect("a").await?.home;
        let home = home.trim_start_matches("node-").parse::<usize>()? - 1;
        cluster.kill(home).await?;
        let survivor = &caches[(home + 1) % 3];
        // Once a read is served, the survivor knows the new home.
        text(survivor, "another").await?;
        ensure!(transfer(survivor).await? == 154);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_fails_changes_nothing() -> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("transact-refused").with_shards(2)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect_to(cluster.endpoints()).await?;
        let cache = create(&client, "n", Some(10_000), Eviction::None).await?;
        let version = cache.put("word", "text").await?.version();
        let begin = || cache.transaction().put("a", "1");
        let guarded = begin()
            .if_present("word")
            .if_absent("word")
            .if_version("a", version);
        ensure!(guarded.if_value("word", "text").commit().await? == Transacted::Failed(vec![1, 2]));
        ensure!(refusal(begin().increment("word", 1)).await? == Reason::NotANumber);
        ensure!(refusal(begin().put("", "1")).await? == Reason::InvalidArgument);
        ensure!(refusal(begin().put("b", vec![0; 9_991])).await? == Reason::NamespaceFull);
        let many = (0..4_096).fold(cache.transaction(), |it, key| it.delete(key.to_string()));
        ensure!(many.clone().commit().await?.is_committed());
        ensure!(refusal(many.if_absent("a")).await? == Reason::TransactionTooLarge);
        ensure!(text(&cache, "a").await?.is_none());
        let exact = begin().put("b", vec![0; 9_989]).if_version("word", version);
        ensure!(exact.commit().await?.is_committed());
        let swap = cache.transaction().put("c", vec![0; 9_989]).delete("b");
        ensure!(swap.commit().await?.is_committed(), "it does not grow");
        let brief = cache
            .transaction()
            .put("a", "2")
            .ttl(Duration::from_millis(1));
        brief.commit().await?;
        until("the value has expired", SOON, || async {
            let done = cache.transaction().if_absent("a").get("a").commit().await;
            let absent = Transacted::Committed(vec![OperationResult::Value(None)]);
            (done == Ok(absent))
                .then_some(())
                .ok_or(format!("{done:?}"))
        })
        .await?;
        check_namespaces(&client).await?;
        check_eviction(&client).await
    })
    .await
}

async fn check_namespaces(client: &Client) -> anyhow::Result<()> {
    let namespaces = client.namespaces();
    let local = NamespaceSettings {
        write_policy: WritePolicy::BackLocal {
            delay: WritePolicy::DEFAULT_DELAY,
        },
        ..NamespaceSettings::default()
    };
    let spread = lockstep_client::NamespaceOptions::new().spread(true);
    namespaces.create_with("spread", &spread).await?;
    namespaces.create("local", &local).await?;
    let put = |name: &str| client.cache(name).transaction().put("a", "1");
    ensure!(put("spread").commit().await?.is_committed());
    ensure!(refusal(put("spread").get("b")).await? == Reason::NotOneShard);
    ensure!(refusal(put("local")).await? == Reason::TransactionsUnsupported);
    let one_shard = namespaces.clone().with_one_shard();
    for refused in [
        one_shard.create("other", &local).await,
        one_shard.change("spread", |it| it.near_cache = false).await,
        namespaces
            .change("n", |it| it.write_policy = local.write_policy)
            .await,
    ] {
        let is_invalid = matches!(&refused, Err(RequestError::Refused(it)) if it.reason == Reason::InvalidArgument);
        ensure!(is_invalid, "{refused:?}");
    }
    namespaces.change("n", |it| it.near_cache = false).await?;
    ensure!(
        namespaces.describe("n").await?.one_shard,
        "an update has turned it off"
    );
    Ok(())
}

async fn check_eviction(client: &Client) -> anyhow::Result<()> {
    let cache = create(client, "lru", Some(10_000), Eviction::Lru).await?;
    let pair = |nth: usize| {
        let first = cache.transaction().put(format!("a{nth}"), vec![0; 500]);
        first.put(format!("b{nth}"), vec![0; 500]).commit()
    };
    for done in join_all((0..30).map(pair)).await {
        ensure!(done?.is_committed());
    }
    // Far more than the margin above the limit.
    cache
        .transaction()
        .put("large", vec![0; 9_000])
        .commit()
        .await?;
    ensure!(cache.get("large").await?.is_some());
    let bytes = client.namespaces().get("lru").await?.bytes;
    ensure!(bytes <= 10_625, "{bytes} bytes");
    Ok(())
}

async fn redis_port(cluster: &Cluster) -> anyhow::Result<MultiplexedConnection> {
    let client = redis::Client::open(format!("redis://{}", cluster.addresses(0)?.redis))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    Ok(client
        .get_multiplexed_async_connection_with_config(&config)
        .await?)
}

/// What the test below has written is there.
async fn check_contents(cluster: &Cluster) -> anyhow::Result<()> {
    let client = connect_to(cluster.endpoints()).await?;
    let cache = client.cache("redis-0");
    for key in 0..8 {
        ensure!(text(&cache, &format!("k{key}")).await? == Some(format!("v{key}")));
    }
    let refused = cache.get("hash").await;
    let is_hash =
        matches!(&refused, Err(CacheError::Refused(it)) if it.reason == Reason::WrongType);
    ensure!(is_hash, "{refused:?}");
    let mut port = redis_port(cluster).await?;
    let field: String = cmd("HGET")
        .arg("hash")
        .arg("field")
        .query_async(&mut port)
        .await?;
    ensure!(field == "value");
    let guarded = cache
        .transaction()
        .if_value("k0", "v0")
        .touch("k0", None)
        .get("k7");
    ensure!(guarded.commit().await?.is_committed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn values_and_their_kinds_survive_a_restart_and_a_restore() -> anyhow::Result<()> {
    let options = |shards| ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("transact-restore")
            .with_shards(shards)
            .with_front_ends()
    };
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("backup");
    let file = file.to_str().context("no text")?;
    with_cluster(options(2), LIMIT, async |cluster| {
        cluster
            .lockstepctl(&["cache", "ns", "create", "redis-0", "--one-shard"])
            .await?;
        let puts: String = (0..8).map(|key| format!(" put k{key} v{key}")).collect();
        let script = format!(
            "lockstepctl cache transact redis-0 --if-absent k0 {puts} incr n -2 get k1 -o json
             lockstepctl cache transact redis-0 --if-value k0 other del k0 || test $? = 73"
        );
        let said = cluster.script(&script, dir.path()).await?;
        ensure!(said.contains("-2") && said.contains("\"v1\""), "{said}");
        let mut port = redis_port(cluster).await?;
        cmd("HSET")
            .arg("hash")
            .arg("field")
            .arg("value")
            .exec_async(&mut port)
            .await?;
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        check_contents(cluster).await?;
        cluster
            .lockstepctl(&["backup", "save", file])
            .await
            .map(drop)
    })
    .await?;
    with_cluster(options(3), LIMIT, async |cluster| {
        cluster.lockstepctl(&["backup", "restore", file]).await?;
        check_contents(cluster).await
    })
    .await
}
