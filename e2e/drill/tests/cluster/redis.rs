//! A namespace with a Redis behind it, on real nodes and a real Redis. Skipped where there is no `redis-server`.

mod sharing;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, ensure};
use lockstep_client::{Cache, CacheError, Client, NamespaceSettings, Reason, Redis};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
    redis::RedisServer,
};
use tokio::task::JoinSet;

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
/// How long all that was written may take to come to Redis once nothing is in its way.
const SAVED: Duration = Duration::from_secs(60);
/// Well below the minute after which a change leaves the list anyway.
const SOON: Duration = Duration::from_secs(30);
const NAMESPACE: &str = "sessions";
const PASSWORD: &str = "a-password-that-nobody-sees";
const WRITERS: usize = 6;
const KEYS: usize = 5;

/// A client, and a namespace with the Redis behind it.
async fn create(cluster: &Cluster, redis: &RedisServer) -> anyhow::Result<Client> {
    let client = connect(cluster).await?;
    let settings = NamespaceSettings {
        redis: Some(Redis {
            url: format!("redis://{}", redis.address()),
            password: Some(PASSWORD.to_owned()),
            authorities: None,
        }),
        ..NamespaceSettings::default()
    };
    client.namespaces().create(NAMESPACE, &settings).await?;
    Ok(client)
}

async fn get(cache: &Cache, key: &str) -> anyhow::Result<Option<String>> {
    let entry = cache.get(key).await?;
    let value = entry.map(|entry| String::from_utf8(entry.value.to_vec()));
    Ok(value.transpose()?)
}

/// Waits until Redis has a value, or none.
async fn saved(redis: &RedisServer, key: &str, value: Option<&str>) -> anyhow::Result<()> {
    let name = format!("{NAMESPACE}:{key}");
    let saved = until(format!("Redis has {value:?} in {key}"), SAVED, || async {
        let found = redis.get(&name).await.map_err(|error| error.to_string())?;
        match found.as_deref() == value {
            true => Ok(()),
            false => Err(format!("{found:?}")),
        }
    });
    Ok(saved.await?)
}

/// What a writer knows of a key that it counts up.
#[derive(Clone, Debug)]
struct Count {
    key: String,
    /// The last that was acknowledged.
    told: u64,
    /// The last that may have been written.
    tried: u64,
}

fn name(writer: usize, nth: usize) -> String {
    format!("{writer}-{nth}")
}

/// Counts some keys up until told to stop.
async fn write(cache: Cache, writer: usize, stop: Arc<AtomicBool>) -> anyhow::Result<Vec<Count>> {
    let mut counts: Vec<_> = (0..KEYS)
        .map(|nth| Count {
            key: name(writer, nth),
            told: 0,
            tried: 0,
        })
        .collect();
    while !stop.load(Ordering::Relaxed) {
        for count in &mut counts {
            count.tried += 1;
            match cache.put(&count.key, count.tried.to_string()).await {
                Ok(_) => count.told = count.tried,
                Err(CacheError::Invalid { reason }) => anyhow::bail!("{reason}"),
                // Redis or a home was away for longer than the client waits.
                Err(_) => {}
            }
        }
    }
    Ok(counts)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_while_redis_is_away_and_homes_die() -> anyhow::Result<()> {
    let Some(mut redis) = RedisServer::start(PASSWORD).await? else {
        println!("skipped: there is no redis-server");
        return Ok(());
    };
    with_cluster(ClusterOptions::new("cache-redis"), LIMIT, async |cluster| {
        let client = create(cluster, &redis).await?;
        let cache = client.cache(NAMESPACE);
        let stop = Arc::new(AtomicBool::new(false));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            writers.spawn(write(cache.clone(), writer, Arc::clone(&stop)));
        }
        // Without Redis, nobody knows whether a new key has a value.
        for key in (0..WRITERS).flat_map(|writer| (0..KEYS).map(move |nth| name(writer, nth))) {
            let name = format!("{NAMESPACE}:{key}");
            let began = until(format!("Redis gets {key}"), SAVED, || async {
                let found = redis.get(&name).await.map_err(|error| error.to_string())?;
                found.ok_or_else(|| "nothing".to_owned())
            });
            began.await?;
        }
        redis.kill().await?;
        // The homes that begin now know what Redis lacks only from the log.
        for at in 0..3 {
            cluster.kill(at).await?;
            let led = format!("others lead without node {at}");
            cluster.wait_leaders(&led, |leader| leader != at).await?;
            cluster.restart(at).await?;
            cluster.wait_all_ready().await?;
        }
        redis.run().await?;
        // Again, while it is written to.
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        cluster.wait_all_ready().await?;
        stop.store(true, Ordering::Relaxed);
        while let Some(counts) = writers.join_next().await {
            for Count { key, told, tried } in counts?? {
                let value = get(&cache, &key).await?.context("a key is gone")?;
                let count: u64 = value.parse()?;
                let range = told..=tried;
                ensure!(range.contains(&count), "{key}: {count}, not {range:?}");
                saved(&redis, &key, Some(&value)).await?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_redis_has_is_read_and_what_is_wrong_is_said() -> anyhow::Result<()> {
    let Some(redis) = RedisServer::start(PASSWORD).await? else {
        println!("skipped: there is no redis-server");
        return Ok(());
    };
    with_cluster(
        ClusterOptions::new("cache-behind"),
        LIMIT,
        async |cluster| {
            let old = format!("{NAMESPACE}:old");
            redis.set(&old, "41").await?;
            let client = create(cluster, &redis).await?;
            let cache = client.cache(NAMESPACE);
            ensure!(get(&cache, "old").await?.as_deref() == Some("41"));
            ensure!(get(&cache, "none").await?.is_none());
            ensure!(cache.increment("old", 1).await? == 42);
            saved(&redis, "old", Some("42")).await?;
            cache.delete("old").await?;
            saved(&redis, "old", None).await?;
            ensure!(get(&cache, "old").await?.is_none());

            let found = client.namespaces().get(NAMESPACE).await?;
            let status = found.redis.context("it has a Redis")?;
            ensure!(status.failure.is_none(), "{status:?}");
            let shown = ["cache", "ns", "describe", NAMESPACE, "--output", "json"];
            let shown = cluster.lockstepctl(&shown).await?;
            ensure!(
                shown.contains("redis://") && !shown.contains(PASSWORD),
                "{shown}"
            );

            let wrong = |settings: &mut NamespaceSettings| {
                if let Some(redis) = &mut settings.redis {
                    redis.password = Some("wrong".to_owned());
                }
            };
            client.namespaces().change(NAMESPACE, wrong).await?;
            let found = client.namespaces().get(NAMESPACE).await?;
            let status = found.redis.context("it has a Redis")?;
            let reason = status.failure.as_ref().map(|(reason, _)| reason);
            ensure!(reason == Some(&Reason::RedisLoginRefused), "{status:?}");
            let refused = until("reads say why they fail", SAVED, || async {
                match cache.get(format!("new-{}", rand::random::<u64>())).await {
                    Err(CacheError::Refused(error)) if error.reason == Reason::RedisUnreachable => {
                        Ok(())
                    }
                    other => Err(format!("{other:?}")),
                }
            });
            refused.await?;
            Ok(())
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_kept_until_redis_confirms_them() -> anyhow::Result<()> {
    let Some(mut redis) = RedisServer::start(PASSWORD).await? else {
        println!("skipped: there is no redis-server");
        return Ok(());
    };
    let options = ClusterOptions::new("cache-confirm").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let client = create(cluster, &redis).await?;
        let cache = client.cache(NAMESPACE);
        let unsaved = async |keys: u64, within| {
            until(format!("{keys} keys are unsaved"), within, || async {
                let found = client.namespaces().get(NAMESPACE).await;
                let status = found.map_err(|error| error.to_string())?.redis;
                let found = status.map(|status| status.unsaved_keys);
                (found == Some(keys))
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            })
            .await
        };
        let confirms = redis.confirms_writes().await?;
        println!("this Redis has WAITAOF: {confirms}");
        cache.put("key", "first").await?;
        saved(&redis, "key", Some("first")).await?;
        unsaved(1, SOON).await?;
        if confirms {
            // A connection's first minute goes without confirmations.
            unsaved(0, SAVED * 2).await?;
            cache.put("key", "again").await?;
            unsaved(0, SOON).await?;
        }
        redis.kill().await?;
        cache.put("key", "second").await?;
        let aged = until("the change has waited for 2 s", SAVED, || async {
            let home = cluster.leader_of(1).await.ok_or("no home")?;
            let metrics = cluster
                .metrics(home)
                .await
                .map_err(|error| error.to_string())?;
            let age = metrics.sum("lockstep_cache_redis_pending_age_seconds");
            (age > 2.0).then_some(()).ok_or(format!("{age} s"))
        });
        aged.await?;
        unsaved(1, SOON).await?;
        redis.run().await?;
        saved(&redis, "key", Some("second")).await?;
        Ok(unsaved(1, SOON).await?)
    })
    .await
}
