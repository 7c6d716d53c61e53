//! Near caches under real nodes: a hit is the latest value, and a client that hangs delays a writer only briefly.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::FutureExt as _;
use lockstep_client::{Cache, Client, NamespaceSettings, WritePolicy};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    link::{Link, LinkMode},
    poll::until,
};
use tokio::task::coop::unconstrained;

use crate::clients::{connect, connect_node, connect_to};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// For one condition.
const SOON: Duration = Duration::from_secs(20);
/// How often a writer may find its node without a lease: a machine that stalls takes one away too.
const TRIES: usize = 3;
const NAMESPACE: &str = "flags";
const KEY: &str = "key";
const CAPACITY: usize = 64 << 20;
const CUT: LinkMode = LinkMode::Cut { refuse_new: false };

/// A near cache under the first node, behind a link; and plain clients of that node and of the second.
struct Stage {
    near: Cache,
    link: Link,
    parent: Cache,
    other: Cache,
    admin: Client,
}

impl Stage {
    async fn new(cluster: &Cluster, write_policy: WritePolicy) -> anyhow::Result<Self> {
        let admin = connect_node(cluster, 1).await?;
        let settings = NamespaceSettings {
            write_policy,
            ..NamespaceSettings::default()
        };
        admin.namespaces().create(NAMESPACE, &settings).await?;
        let link = Link::start(cluster.addresses(0)?.client).await?;
        let child = connect_to([link.address().to_string()]).await?;
        Ok(Self {
            near: child.cache(NAMESPACE).with_near_cache(CAPACITY),
            link,
            parent: connect_node(cluster, 0).await?.cache(NAMESPACE),
            other: admin.cache(NAMESPACE),
            admin,
        })
    }

    /// Cuts the near cache off while it has a copy. To its node it is paused; but it can still read.
    async fn hang(&self) -> anyhow::Result<()> {
        self.link.set(LinkMode::Open);
        self.parent.put(KEY, "old").await?;
        warm(&self.near, Some("old")).await?;
        self.link.set(CUT);
        Ok(())
    }

    async fn overwrite(&self, writer: &Cache, what: &str) -> anyhow::Result<()> {
        writer.put(KEY, "new").await?;
        ensure!(hit(&self.near).is_none(), "a stale read: {what}");
        Ok(())
    }

    /// Overwrites the copy of a near cache that hangs. True if that cost its node no lease: the node still has
    /// another key of the shard, which it would have to ask for again under a new lease.
    async fn overwrite_within_lease(
        &self,
        cluster: &Cluster,
        writer: &Cache,
        what: &str,
    ) -> anyhow::Result<bool> {
        let misses = async || anyhow::Ok(cluster.metrics(0).await?.sum("lockstep_cache_misses"));
        self.parent.put("bystander", "kept").await?;
        self.hang().await?;
        self.overwrite(writer, what).await?;
        let before = misses().await?;
        self.parent.get("bystander").await?;
        Ok(misses().await? == before)
    }
}

/// What the near cache answers by itself.
fn hit(near: &Cache) -> Option<Option<Bytes>> {
    let hits = near.near_cache_stats().hits;
    let found = unconstrained(near.get(KEY)).now_or_never()?.ok()?;
    (near.near_cache_stats().hits > hits).then(|| found.map(|entry| entry.value))
}

/// Reads until the near cache has the key. No read may see another value.
async fn warm(near: &Cache, value: Option<&str>) -> anyhow::Result<()> {
    let value = value.map(|value| Bytes::from(value.to_owned()));
    let seen = until("a read hits", SOON, || async {
        let found = near.get(KEY).await.map_err(|error| error.to_string())?;
        match found.map(|entry| entry.value) {
            found if found != value => Ok(found),
            _ => hit(near).ok_or_else(|| format!("{near:?}")),
        }
    });
    let seen = seen.await?;
    ensure!(seen == value, "{seen:?} instead of {value:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hit_is_the_latest_value_under_every_policy() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("near"), LIMIT, async |cluster| {
        let delay = WritePolicy::DEFAULT_DELAY;
        for policy in [
            WritePolicy::Back,
            WritePolicy::BackLocal { delay },
            WritePolicy::Through,
        ] {
            let stage = Stage::new(cluster, policy).await?;
            let near = &stage.near;
            warm(near, None).await?;
            for (writer, value) in [(near, "a"), (&stage.other, "b"), (&stage.parent, "c")] {
                writer.put(KEY, value).await?;
                warm(near, Some(value)).await?;
            }
            near.touch(KEY, Duration::from_secs(6)).await?;
            warm(near, Some("c")).await?;
            until("the value expires", SOON, || async {
                let found = stage.other.get(KEY).await;
                matches!(found, Ok(None))
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            })
            .await?;
            warm(near, None).await?;
            stage.admin.namespaces().delete(NAMESPACE).await?;
            ensure!(hit(near).is_none(), "a hit in a deleted namespace");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_near_cache_neither_stops_writers_nor_shows_old_values() -> anyhow::Result<()> {
    let options = ClusterOptions::new("near-pause").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let stage = Stage::new(cluster, WritePolicy::Back).await?;
        for (writer, what) in [(&stage.parent, "its node"), (&stage.other, "another node")] {
            let mut tries = 1;
            while !stage.overwrite_within_lease(cluster, writer, what).await? {
                tries += 1;
                ensure!(
                    tries <= TRIES,
                    "a writer at {what} outwaits the node's lease"
                );
            }
            stage.link.set(LinkMode::Open);
            warm(&stage.near, Some("new")).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_does_not_outlive_the_lease_of_its_node() -> anyhow::Result<()> {
    let options = ClusterOptions::new("near-lease")
        .with_shards(1)
        .with_links();
    with_cluster(options, LIMIT, async |cluster| {
        let stage = Stage::new(cluster, WritePolicy::Back).await?;
        stage.other.get(KEY).await?;
        for home in [2, 1] {
            stage.hang().await?;
            cluster.make_leader(1, home).await?;
            stage.overwrite(&stage.other, "a new home").await?;
        }
        stage.hang().await?;
        cluster.links()?.sever(0, 1);
        stage.overwrite(&stage.other, "a lost connection").await?;
        stage.hang().await?;
        stage.link.set(LinkMode::Open);
        cluster.links()?.isolate(0);
        stage
            .overwrite(&stage.other, "a node that is cut off")
            .await?;
        cluster.links()?.heal();
        stage.hang().await?;
        cluster.kill(0).await?;
        cluster.spawn(0)?;
        stage.overwrite(&stage.other, "a restart").await?;
        cluster.wait_all_ready().await?;
        stage.hang().await?;
        cluster.terminate(0).await?;
        stage.overwrite(&stage.other, "an orderly stop").await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_makes_room_takes_its_copies_back() -> anyhow::Result<()> {
    let options = ClusterOptions::new("near-room")
        .with_shards(1)
        .with_env("LOCKSTEP_CACHE_CAPACITY_MIB", 1);
    with_cluster(options, LIMIT, async |cluster| {
        let stage = Stage::new(cluster, WritePolicy::Back).await?;
        let keys: Vec<_> = (0..1_200).map(|nth| format!("key-{nth}")).collect();
        for round in 0..2 {
            let value = Bytes::from(vec![round; 2_000]);
            for keys in keys.chunks(50) {
                let entries = keys.iter().map(|key| (key, value.clone()));
                stage.other.put_many(entries).await?;
                for found in stage.near.get_many(keys).await? {
                    ensure!(found.is_some_and(|it| it.value == value), "a stale read");
                }
            }
            let metrics = cluster.metrics(0).await?;
            let bytes = metrics.sum("lockstep_cache_size_bytes");
            ensure!(bytes < 2e6, "lines take {bytes} bytes");
            ensure!(metrics.sum("lockstep_cache_near_recalls") > 0.0);
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_near_cache_follows_its_client_and_its_namespace() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("near-follow"), LIMIT, async |cluster| {
        cluster
            .lockstepctl(&["cache", "ns", "create", NAMESPACE])
            .await?;
        let client = connect(cluster).await?;
        let near = client.cache(NAMESPACE).with_near_cache(CAPACITY);
        warm(&near, None).await?;
        let switch = |on| ["cache", "ns", "update", NAMESPACE, "--near-cache", on];
        cluster.lockstepctl(&switch("false")).await?;
        until("the copies are gone", SOON, || async {
            let stats = near.near_cache_stats();
            (stats.keys == 0).then_some(()).ok_or(format!("{stats:?}"))
        })
        .await?;
        ensure!(near.get(KEY).await?.is_none());
        cluster.lockstepctl(&switch("true")).await?;
        warm(&near, None).await?;
        for at in 0..cluster.size() {
            if cluster.metrics(at).await?.sum("lockstep_cache_near_caches") > 0.0 {
                cluster.pause(at)?;
                near.get("another").await?;
                near.put(KEY, "moved").await?;
                return warm(&near, Some("moved")).await;
            }
        }
        anyhow::bail!("no node counts the near cache")
    })
    .await
}
