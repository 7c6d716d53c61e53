//! Fenced writes take effect only while their lock is held, and a protected namespace is not deleted.

use std::{fmt::Debug, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::future::{join_all, try_join_all};
use lockstep_client::{
    Cache, CacheError, Client, FencingToken, NamespaceOptions, OperationResult, Reason, Transacted,
    WritePolicy,
};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};
use lockstep_proto::cache::v1::{self as pb, cache_service_client::CacheServiceClient};
use tokio::sync::mpsc;
use tonic::Code;

use crate::clients::{connect_node, connect_to};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
const LOCK: &str = "ledger";

fn one_node(name: &str) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new(name).with_shards(2)
    }
}

fn refusal<T: Debug>(done: Result<T, CacheError>) -> anyhow::Result<Reason> {
    match done {
        Err(CacheError::Refused(error)) => Ok(error.reason),
        other => bail!("it is not refused: {other:?}"),
    }
}

/// Every kind of write is refused under this token, and leaves the key as it is.
async fn check_refused(cache: &Cache, key: &str, token: FencingToken) -> anyhow::Result<()> {
    let before = cache.get(key).await?;
    let transaction = cache.transaction().fence(LOCK, token).put(key, "0");
    for reason in [
        refusal(cache.put(key, "0").fence(LOCK, token).await)?,
        refusal(cache.put(key, "0").if_value("x").fence(LOCK, token).await)?,
        refusal(cache.delete(key).fence(LOCK, token).await)?,
        refusal(cache.increment(key, 1).fence(LOCK, token).await)?,
        refusal(transaction.commit().await)?,
    ] {
        ensure!(reason == Reason::StaleToken, "{reason:?}");
    }
    ensure!(cache.get(key).await? == before, "{key} has changed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_present_holder_writes_whatever_became_of_the_key() -> anyhow::Result<()> {
    with_cluster(one_node("fences"), LIMIT, async |cluster| {
        let client = connect_to(cluster.endpoints()).await?;
        let options = NamespaceOptions::new;
        for (name, options) in [
            ("plain", options()),
            ("spread", options().spread(true)),
            ("through", options().write_policy(WritePolicy::Through)),
        ] {
            client.namespaces().create_with(name, &options).await?;
            check_holders(&client, &client.cache(name)).await?;
        }
        check_unsupported(&client).await?;
        check_repeat(cluster, &client).await
    })
    .await
}

async fn check_holders(client: &Client, cache: &Cache) -> anyhow::Result<()> {
    let keys = ["written", "deleted", "expired", "unfenced", "untouched"];
    let first = client.lock(LOCK).acquire().await?;
    let stale = first.token();
    for key in keys {
        ensure!(cache.put(key, "1").fence(LOCK, stale).await?.is_written());
    }
    first.release().await?;
    let (second, other) = (client.lock(LOCK), client.lock("other"));
    let (second, other) = (second.acquire().await?, other.acquire().await?);
    let token = second.token();
    cache.delete("deleted").fence(LOCK, token).await?;
    let brief = cache.put("expired", "2").ttl(Duration::from_millis(1));
    brief.fence(LOCK, token).await?;
    cache.put("unfenced", "2").await?;
    // The other lock's token is greater, and says nothing of this one.
    let add = |lock, token| cache.increment("written", 1).fence(lock, token);
    ensure!(add("other", other.token()).await? == 2);
    for key in keys {
        check_refused(cache, key, stale).await?;
    }
    for invented in [other.token(), FencingToken(u64::MAX)] {
        check_refused(cache, "written", invented).await?;
    }
    // These share a message.
    let (refused, sum) = tokio::join!(
        add(LOCK, stale).into_future(),
        add(LOCK, token).into_future()
    );
    ensure!(refusal(refused)? == Reason::StaleToken && sum? == 3);
    ensure!(refusal(add(LOCK, FencingToken(0)).await)? == Reason::InvalidArgument);
    other.release().await?;
    second.release().await?;
    Ok(())
}

/// Writes that travel with a fenced one do not share its refusal.
async fn check_unsupported(client: &Client) -> anyhow::Result<()> {
    let delay = WritePolicy::DEFAULT_DELAY;
    let options = NamespaceOptions::new().write_policy(WritePolicy::BackLocal { delay });
    client.namespaces().create_with("local", &options).await?;
    let (cache, lock) = (client.cache("local"), client.lock(LOCK).acquire().await?);
    let put = || cache.put("key", "1");
    let puts = [put(), put().fence(LOCK, lock.token()), put()];
    let mut done = join_all(puts.map(IntoFuture::into_future)).await;
    ensure!(refusal(done.remove(1))? == Reason::TransactionsUnsupported);
    ensure!(done.iter().all(Result::is_ok), "{done:?}");
    lock.release().await?;
    Ok(())
}

/// A repeat gets its first answer although the lock is lost by then. One without a first attempt is refused.
async fn check_repeat(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let mut raw = CacheServiceClient::new(cluster.channel(0, LIMIT)?);
    let lock = client.lock(LOCK).acquire().await?;
    let fence = Some(pb::Fence {
        lock: LOCK.to_owned(),
        token: lock.token().0,
    });
    let request = |serial, is_repeat| pb::IncrementRequest {
        namespace: "plain".to_owned(),
        key: "repeated".into(),
        by: 1,
        lifetime: None,
        identity: Some(pb::Identity {
            client_id: 1,
            serial,
            is_repeat,
            patience_ms: 0,
        }),
        fence: fence.clone(),
    };
    let first = raw.increment(request(1, false)).await?.into_inner();
    lock.release().await?;
    ensure!(raw.increment(request(1, true)).await?.into_inner() == first);
    let refused = raw.increment(request(2, true)).await.err();
    ensure!(refused.map(|it| it.code()) == Some(Code::FailedPrecondition));
    ensure!(client.cache("plain").increment("repeated", 0).await? == 1);
    let get = pb::Operation {
        key: "repeated".into(),
        identity: None,
        fence,
        operation: Some(pb::operation::Operation::Get(pb::Get {})),
    };
    let request = pb::ExecuteRequest {
        namespace: "plain".to_owned(),
        operations: vec![get],
    };
    let refused = raw.execute(request).await.err();
    ensure!(refused.map(|it| it.code()) == Some(Code::InvalidArgument));
    Ok(())
}

/// Counts in a key until it is refused, and returns the last sum. `counting` is dropped after the first.
async fn count(
    cache: Cache,
    key: String,
    token: FencingToken,
    counting: mpsc::Sender<()>,
) -> anyhow::Result<i64> {
    let mut sum = cache.increment(&key, 1).fence(LOCK, token).await?;
    drop(counting);
    loop {
        match cache.increment(&key, 1).fence(LOCK, token).await {
            Ok(next) if next == sum + 1 => sum = next,
            Err(CacheError::Refused(it)) if it.reason == Reason::StaleToken => return Ok(sum),
            other => bail!("{key} after {sum}: {other:?}"),
        }
    }
}

/// The numbers in these keys, at one moment.
async fn numbers(cache: &Cache, keys: &[String]) -> anyhow::Result<Vec<i64>> {
    let gets = keys.iter().fold(cache.transaction(), |it, key| it.get(key));
    let Transacted::Committed(results) = gets.commit().await? else {
        bail!("it has no condition");
    };
    let number = |result| {
        let OperationResult::Value(Some(entry)) = result else {
            bail!("no value: {result:?}");
        };
        Ok(str::from_utf8(&entry.value)?.parse::<i64>()?)
    };
    results.into_iter().map(number).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_under_way_lands_behind_the_next_holder_when_leaders_die() -> anyhow::Result<()> {
    let options = ClusterOptions::new("fences-race").with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let client = connect_to(cluster.endpoints()).await?;
        let options = NamespaceOptions::new().one_shard(true);
        client.namespaces().create_with("n", &options).await?;
        let cache = client.cache("n");
        let keys: Vec<_> = (0..12).map(|key| key.to_string()).collect();
        let mut writers = Vec::new();
        for _ in 0..3 {
            writers.push(connect_to(cluster.endpoints()).await?.cache("n"));
        }
        let mut lock = client.lock(LOCK).acquire().await?;
        for round in 1..=40 {
            let (counting, mut all_count) = mpsc::channel(1);
            let counters = writers.iter().cycle().zip(&keys).map(|(cache, key)| {
                let counter = count(cache.clone(), key.clone(), lock.token(), counting.clone());
                tokio::spawn(counter)
            });
            let counters: Vec<_> = counters.collect();
            drop(counting);
            all_count.recv().await;
            let victim = match round {
                20 => Some(cache.inspect("0").await?.shard.0),
                // The only lock shard.
                40 => Some(1),
                _ => None,
            };
            let (mut dead, mut reader) = (None, cache.clone());
            if let Some(shard) = victim {
                let node = cluster.leader_of(shard).await.context("no leader")?;
                cluster.kill(node).await?;
                // A transaction that is sent to a dead node has an unknown outcome.
                reader = connect_node(cluster, (node + 1) % 3).await?.cache("n");
                dead = Some(node);
            }
            lock.release().await?;
            lock = client.lock(LOCK).acquire().await?;
            let seen = numbers(&reader, &keys).await?;
            let sums = try_join_all(counters).await?.into_iter();
            let sums = sums.collect::<anyhow::Result<Vec<_>>>()?;
            ensure!(seen == sums, "round {round}: {seen:?}, and later {sums:?}");
            ensure!(numbers(&reader, &keys).await? == seen, "round {round}");
            if let Some(node) = dead {
                cluster.restart(node).await?;
                cluster.wait_settled("the node is back", 3).await?;
            }
        }
        Ok(())
    })
    .await
}

const PRELUDE: &str = r#"set -x
fails() { local words=$1; shift; if said=$("$@" 2>&1); then false; else grep -q "$words" <<<"$said"; fi; }
"#;

const BEFORE: &str = r#"
lockstepctl cache ns create n --deletion-protection
lockstepctl cache ns create n
lockstepctl -o json cache ns update n --default-ttl 1h | jq -e .settings.deletion_protection
fails DELETION_PROTECTED lockstepctl cache ns rm n --force
lockstepctl lock run ledger -- sh -ec '
    lockstepctl cache put n key 1 --fence "$LOCKSTEP_LOCK" "$LOCKSTEP_TOKEN"
    lockstepctl backup save backup
    echo $LOCKSTEP_TOKEN >tokens'
lockstepctl lock run ledger -- printenv LOCKSTEP_TOKEN >>tokens
fails 'TOKEN must be' lockstepctl cache put n key 1 --fence ledger soon
"#;

const AFTER: &str = r#"
lockstepctl backup restore backup
for token in $(cat tokens); do fails STALE_TOKEN lockstepctl cache del n key --fence ledger $token; done
lockstepctl lock run ledger -- sh -c 'lockstepctl cache transact n incr key 1 --fence ledger $LOCKSTEP_TOKEN'
test "$(lockstepctl cache get n key)" = 2
fails 'deletion-protection=false' lockstepctl cache ns rm n
lockstepctl cache ns update n --deletion-protection=false
lockstepctl cache ns rm n
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_admits_only_new_holders_and_keeps_a_namespace_protected() -> anyhow::Result<()> {
    let files = tempfile::tempdir()?;
    for script in [BEFORE, AFTER] {
        with_cluster(one_node("fences-restore"), LIMIT, async |cluster| {
            let script = format!("{PRELUDE}{script}");
            cluster.script(&script, files.path()).await.map(drop)
        })
        .await?;
    }
    Ok(())
}
