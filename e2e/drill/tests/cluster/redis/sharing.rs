//! A Redis that refuses things, that other programs use too, and that is set up with an ACL or with TLS.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_client::{Cache, CacheError, Client, Reason};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
    redis::RedisServer,
};

use super::{LIMIT, NAMESPACE, PASSWORD, SAVED, create, get, saved};

/// Runs a scenario on a cluster with one data shard, and a Redis.
async fn with_redis(
    name: &str,
    nodes: usize,
    scenario: impl AsyncFnOnce(&mut Cluster, &RedisServer) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Some(redis) = RedisServer::start(PASSWORD).await? else {
        lockstep_harness::console::say("skipped: there is no redis-server");
        return Ok(());
    };
    let mut options = ClusterOptions::new(name).with_shards(1);
    (options.nodes, options.founders) = (nodes, nodes);
    with_cluster(options, LIMIT, async |cluster| {
        scenario(cluster, &redis).await
    })
    .await
}

/// Sends a command whose words have no spaces.
async fn tell(redis: &RedisServer, command: &str) -> anyhow::Result<String> {
    let words: Vec<_> = command.split(' ').collect();
    Ok(redis.ask(&words).await?.unwrap_or_default())
}

/// Waits until status and metrics of a single node give this reason, or none. The status' words.
async fn reported(
    cluster: &Cluster,
    client: &Client,
    reason: Option<Reason>,
) -> anyhow::Result<String> {
    let look = async || {
        let found = client.namespaces().get(NAMESPACE).await?;
        let (found, words) = found.redis.context("no status")?.failure.unzip();
        ensure!(found == reason, "{found:?}: {words:?}");
        let metrics = cluster.metrics(0).await?;
        let up = metrics.sum("lockstep_cache_redis_up");
        let label = reason.as_ref().map_or("", Reason::as_str);
        let label = format!("reason=\"{label}\"");
        let failing = metrics.sum_of("lockstep_cache_redis_failure", &[&label]);
        ensure!(
            (up > 0.0, failing > 0.0) == (reason.is_none(), reason.is_some()),
            "{up} {failing}"
        );
        anyhow::Ok(words.unwrap_or_default())
    };
    let what = format!("the reason is {reason:?}");
    Ok(until(what, SAVED, || async {
        look().await.map_err(|error| error.to_string())
    })
    .await?)
}

/// Waits until the cluster reads this.
async fn reads(cache: &Cache, key: &str, value: Option<&str>) -> anyhow::Result<()> {
    let read = until(format!("{key} is {value:?}"), SAVED, || async {
        let found = get(cache, key).await.map_err(|error| error.to_string())?;
        (found.as_deref() == value)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
    Ok(read.await?)
}

/// Waits until all earlier changes have been sent to Redis: those of a shard go in their order.
async fn flushed(cache: &Cache, redis: &RedisServer) -> anyhow::Result<()> {
    let mark = cache.increment("mark", 1).await?.to_string();
    saved(redis, "mark", Some(&mark)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_that_refuses_writes_is_read_and_says_why() -> anyhow::Result<()> {
    with_redis("redis-refusing", 1, async |cluster, redis| {
        tell(
            redis,
            "MSET sessions:a 1 sessions:b 2 sessions:c 3 sessions:d 4",
        )
        .await?;
        tell(redis, "SETRANGE sessions:large 8000000 x").await?;
        tell(redis, "CONFIG SET maxmemory 5mb").await?;
        let client = create(cluster, redis).await?;
        let cache = client.cache(NAMESPACE);
        reported(cluster, &client, Some(Reason::RedisFull)).await?;
        ensure!(cluster.said(0, "is full")? == 1);
        ensure!(get(&cache, "a").await?.as_deref() == Some("1"));
        // A deletion passes the write before it, and does not let it in.
        cache.put("waits", "here").await?;
        cache.delete("a").await?;
        saved(redis, "a", None).await?;
        ensure!(redis.get("sessions:waits").await?.is_none());
        cache.delete("large").await?;
        saved(redis, "waits", Some("here")).await?;
        reported(cluster, &client, None).await?;

        // Its own address, so that it never gets data.
        let replica = format!(
            "REPLICAOF {} {}",
            redis.address().ip(),
            redis.address().port()
        );
        let needs = |replicas: u8| format!("CONFIG SET min-replicas-to-write {replicas}");
        let scripts = |sign: char| format!("ACL SETUSER default {sign}eval");
        for (key, value, harm, cure, word) in [
            ("b", "2", replica, "REPLICAOF NO ONE".to_owned(), "READONLY"),
            ("c", "3", needs(1), needs(0), "NOREPLICAS"),
            ("d", "4", scripts('-'), scripts('+'), "NOPERM"),
        ] {
            tell(redis, &harm).await?;
            let words = reported(cluster, &client, Some(Reason::RedisRefuses)).await?;
            ensure!(
                words.contains(word) && cluster.said(0, word)? == 1,
                "{words}"
            );
            ensure!(get(&cache, key).await?.as_deref() == Some(value));
            cache.put(key, word).await?;
            tell(redis, &cure).await?;
            saved(redis, key, Some(word)).await?;
            reported(cluster, &client, None).await?;
        }
        tell(redis, "CONFIG SET maxmemory-policy allkeys-lru").await?;
        reported(cluster, &client, Some(Reason::RedisEvicts)).await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_other_programs_keep_in_redis_stays() -> anyhow::Result<()> {
    with_redis("redis-shared", 3, async |cluster, redis| {
        let client = create(cluster, redis).await?;
        let cache = client.cache(NAMESPACE);
        tell(redis, "HSET sessions:hash field value").await?;
        tell(redis, "RPUSH sessions:list value").await?;
        tell(redis, "SETRANGE sessions:long 17000000 x").await?;
        for key in ["hash", "list", "long"] {
            for refused in [
                cache.get(key).await.err(),
                cache.put(key, "new").if_absent().await.err(),
                cache.put(key, "new").await.err(),
                cache.increment(key, 1).await.err(),
                cache.delete(key).await.err(),
            ] {
                let is_told = matches!(&refused, Some(CacheError::Refused(error)) if error.reason == Reason::WrongType);
                ensure!(is_told, "{key}: {refused:?}");
            }
        }
        tell(redis, "DEL sessions:list").await?;
        ensure!(cache.increment("list", 1).await? == 1);
        // The cluster knows this key as missing.
        ensure!(get(&cache, "late").await?.is_none());
        tell(redis, "HSET sessions:late field value").await?;
        cache.put("late", "new").await?;
        ensure!(cache.put("__lockstep__:fence:1", "mine").await.is_err());

        let ttl = Duration::from_secs(4);
        tell(redis, "SET sessions:read theirs EX 4").await?;
        ensure!(get(&cache, "read").await?.is_some());
        tell(redis, "SET sessions:read renewed EX 3600").await?;
        cache.put("expires", "ours").ttl(ttl).await?;
        cache.put("stays", "ours").await?;
        flushed(&cache, redis).await?;
        tell(redis, "MSET sessions:expires theirs sessions:stays theirs").await?;
        reads(&cache, "read", Some("renewed")).await?;
        reads(&cache, "expires", None).await?;
        // A new leader goes on where the last one stopped.
        let home = cluster.leader_of(1).await.context("no leader")?;
        cluster.make_leader(1, (home + 1) % 3).await?;
        flushed(&cache, redis).await?;
        for (command, expected) in [
            ("GET sessions:read", "renewed"),
            ("GET sessions:expires", "theirs"),
            ("GET sessions:stays", "theirs"),
            ("HGET sessions:hash field", "value"),
            ("HGET sessions:late field", "value"),
            ("STRLEN sessions:long", "17000001"),
        ] {
            ensure!(tell(redis, command).await? == expected, "{command}");
        }

        // What expires before Redis has it must not leave the older value there; and what Redis loses is written again.
        tell(redis, "CONFIG SET min-replicas-to-write 1").await?;
        cache.put("list", "brief").ttl(Duration::from_millis(1)).await?;
        reads(&cache, "list", None).await?;
        tell(redis, "CONFIG SET min-replicas-to-write 0").await?;
        saved(redis, "list", None).await?;
        tell(redis, "FLUSHDB").await?;
        saved(redis, "stays", Some("ours")).await
    })
    .await
}

/// `ready` fails unless the namespace `s` can use its Redis.
const PRELUDE: &str = r#"
    set -E; trap 'echo "line $LINENO: $(cat said)" >&2' ERR
    ns() { lockstepctl cache ns "$@" >said 2>&1; }
    says() { grep -q -- "$1" said; }
    ready() { ns describe s && says 'Redis is  *ready'; }
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_confined_user_works_and_its_password_can_be_changed() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        LOCKSTEP_REDIS_PASSWORD=wrong ns create s --redis redis://app@localhost:$PORT; says 'warning.*refuses the user'
        LOCKSTEP_REDIS_PASSWORD=secret ns update s; says 'is updated'; ready
        ns update s --redis redis://app@LocalHost:$PORT/0; ready
        ns update s; says 'is unchanged'
        ns update s --redis redis://app@127.0.0.1:$PORT; says 'earlier one is kept only'
        echo secret | ns update s --redis-password-file /dev/stdin; ready
        lockstepctl cache put s key value
    "#;
    with_redis("redis-acl", 1, async |cluster, redis| {
        tell(
            redis,
            "ACL SETUSER app on >secret ~s:* +get +set +del +pttl +strlen +eval",
        )
        .await?;
        let script = format!("PORT={}{PRELUDE}{SCRIPT}", redis.address().port());
        cluster.script(&script, cluster.dir()).await?;
        let written = until("Redis has the key", SAVED, || async {
            let found = redis
                .get("s:key")
                .await
                .map_err(|error| error.to_string())?;
            found.ok_or_else(String::new)
        });
        ensure!(written.await? == "value");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn self_signed_and_client_certificates_work() -> anyhow::Result<()> {
    const MAKE: &str = r#"
        new() { openssl req -newkey rsa:2048 -nodes -keyout $1.key -subj /CN=$1 "${@:2}" 2>/dev/null; }
        new server -x509 -out server.crt
        new named -x509 -out named.crt -addext subjectAltName=DNS:localhost
        new client | openssl x509 -req -CA server.crt -CAkey server.key -set_serial 1 -out client.crt 2>/dev/null
    "#;
    const UNNAMED: &str = r#"
        ns create s --redis rediss://localhost:$PORT --redis-ca named.crt; says 'warning: .*TLS with'
        ns update s --redis-ca server.crt; says warning
        ns update s --redis-cert client.crt --redis-key named.key || true; says 'does not belong'
        ns update s --redis-cert client.crt --redis-key client.key; ready
        unset LOCKSTEP_REDIS_PASSWORD
        ns update s --redis rediss://localhost:$PORT/ --default-ttl 1h; ready
        [ "$(lockstepctl cache get s key)" = value ]
    "#;
    const NAMED: &str = r#"
        ns update s --redis-ca named.crt; ready
        ns update s --redis rediss://127.0.0.1:$PORT --redis-cert client.crt --redis-key client.key; says 'not valid for name'
    "#;
    with_redis("redis-tls", 1, async |cluster, redis| {
        if tell(redis, "CONFIG SET tls-auth-clients yes")
            .await
            .is_err()
        {
            println!("skipped: this redis-server was built without TLS");
            return Ok(());
        }
        cluster.script(MAKE, cluster.dir()).await?;
        let (dir, port) = (cluster.dir().display(), redis.spare_port());
        let files =
            |name: &str| format!("tls-cert-file {dir}/{name}.crt tls-key-file {dir}/{name}.key");
        redis.set("s:key", "value").await?;
        for (name, script) in [("server", UNNAMED), ("named", NAMED)] {
            let files = files(name);
            tell(
                redis,
                &format!("CONFIG SET {files} tls-ca-cert-file {dir}/server.crt tls-port {port}"),
            )
            .await?;
            let script =
                format!("export PORT={port} LOCKSTEP_REDIS_PASSWORD={PASSWORD}{PRELUDE}{script}");
            cluster.script(&script, cluster.dir()).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_home_takes_the_fence_and_notices_when_another_has_it() -> anyhow::Result<()> {
    const FENCE: &str = "sessions:__lockstep__:fence:1";
    with_redis("redis-fence", 3, async |cluster, redis| {
        cluster.make_leader(1, 2).await?;
        let cache = create(cluster, redis).await?.cache(NAMESPACE);
        let taken_from = async |before: Option<String>| {
            let taken = until("the fence has a new owner", SAVED, || async {
                match redis.get(FENCE).await {
                    Ok(Some(owner)) if Some(&owner) != before.as_ref() => Ok(owner),
                    same => Err(format!("{same:?}")),
                }
            });
            let owner = taken.await?;
            flushed(&cache, redis).await?;
            anyhow::Ok(owner)
        };
        let mut owner = taken_from(None).await?;
        for at in [1, 0] {
            cluster.make_leader(1, at).await?;
            owner = taken_from(Some(owner)).await?;
        }
        // As a deposed home does whose connection opens late.
        redis.set(FENCE, "another").await?;
        taken_from(Some("another".to_owned())).await.map(drop)
    })
    .await
}
