//! Chosen queues and namespaces come back into a cluster that serves: whole, once, and over nobody's data.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, bail, ensure};
use lockstep_client::{
    BackupPart, CacheError, Client, NamespaceOptions, QueueSettings, Reason, RequestError,
    RestoreSelection, RestoredSelection,
};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{CreateQueueRequest, queue_service_client::QueueServiceClient};
use tokio::{sync::mpsc, task::JoinHandle, time::sleep};

use super::{
    LIMIT,
    state::{alone, shell},
};
use crate::clients::{connect, connect_node};

const MISTAKE: &str = r#"
    lockstepctl queue create failed --partitions 1
    lockstepctl queue create orders --partitions 2 --max-deliveries 1 --dead-letter-queue failed
    echo poison | lockstepctl queue publish orders
    lockstepctl queue consume orders --count 1 --exec false || true
    eventually shows '.ready == 1' queue describe failed
    eventually shows '.moving == 0' queue describe orders
    seq 3000 | lockstepctl queue publish orders --key customer
    echo later | lockstepctl queue publish orders --delay 1h --id once
    lockstepctl topic create sales
    lockstepctl topic subscribe sales failed
    lockstepctl queue create other --partitions 4
    shows '[.partitions[] | [.partition, .ready]] == [[0, 0], [1, 0], [2, 0], [3, 0]]' queue describe other
    lockstepctl cache ns create sessions
    lockstepctl cache put sessions alice blue --ttl 1h
    lockstepctl backup save all.backup | grep 'with 3002 messages and 1 cached key to'
    shows '.queues[1] == {name: "orders", messages: 3001}' backup verify --list all.backup

    seq 2 | lockstepctl queue publish other
    lockstepctl cache put sessions alice green --ttl 1h
    lockstepctl -o json cache get sessions alice | jq -r .version >version
    lockstepctl lock run one -- printenv LOCKSTEP_TOKEN >token
    lockstepctl queue rm orders
    lockstepctl queue rm failed
    lockstepctl cache ns rm sessions"#;

const UNDO: &str = r#"
    fails 'verify --list' lockstepctl backup restore all.backup --queue orders --queue nothing
    fails 'other holds 2 messages' lockstepctl backup restore all.backup --queue orders --queue other
    shows '[.queues[].name] == ["other"]' queue ls

    shows '[.messages, .keys] == [3002, 1]' backup restore all.backup --queue orders --queue failed=dead --namespace sessions
    shows '[.ready, .delayed, .settings.dead_letter_queue] == [3000, 1, "dead"]' queue describe orders
    echo again | lockstepctl queue publish orders --delay 1h --id once
    shows '.delayed == 1' queue describe orders
    diff <(lockstepctl queue consume orders --count 3000) <(seq 3000)
    lockstepctl queue redrive dead
    eventually shows '.ready == 1' queue describe orders
    shows '.messages | map(select(.data == "poison"))[0].sequence > 1e12' queue peek orders

    shows '.keys[0].ttl_ms > 3000000' cache scan sessions
    fails '' lockstepctl cache put sessions alice red --if-version "$(cat version)"
    test "$(lockstepctl cache get sessions alice)" = blue
    lockstepctl cache put sessions alice red --if-version "$(lockstepctl -o json cache get sessions alice | jq -r .version)"

    lockstepctl queue purge orders
    shows .repeated backup restore all.backup --queue orders --namespace sessions
    shows '.ready == 0' queue describe orders
    lockstepctl backup restore all.backup --queue orders=copy 2>&1 | grep 'copy keeps its dead letters'
    lockstepctl backup restore all.backup --queue failed >said 2>&1
    grep 'failed was subscribed to topic sales' said
    grep -x 'restored queue failed with 1 message and 0 cached keys' said
    shows '.ready == 2' queue describe other
    test "$(lockstepctl lock run one -- printenv LOCKSTEP_TOKEN)" -lt "$(($(cat token) + 10))""#;

#[tokio::test(flavor = "multi_thread")]
async fn deleted_ones_come_back_and_nothing_else_changes() -> anyhow::Result<()> {
    with_cluster(alone("partial-undo", 3), LIMIT, async |cluster| {
        shell(cluster, cluster.dir(), MISTAKE).await?;
        shell(cluster, cluster.dir(), UNDO).await.map(drop)
    })
    .await
}

/// A copy takes about 0.6 MiB, and is loaded between two measurements.
#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_a_quota_is_not_restored() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl queue create orders --partitions 2
        seq 5500 | lockstepctl queue publish orders --delay 1h
        lockstepctl backup save all.backup
        lockstepctl quota set shop --memory 1Mi
        lockstepctl backup restore all.backup --queue orders=shop.a
        fails 'tenant shop: raise the quota' lockstepctl backup restore all.backup --queue orders=shop.b
        shows '[.queues[].name] == ["orders", "shop.a"]' queue ls
        lockstepctl backup restore all.backup --queue orders=bank.b
        lockstepctl quota set shop --memory 2Mi
        eventually lockstepctl backup restore all.backup --queue orders=shop.b
        shows '.delayed == 5500' queue describe shop.b"#;
    with_cluster(alone("partial-quota", 2), LIMIT, async |cluster| {
        shell(cluster, cluster.dir(), SCRIPT).await.map(drop)
    })
    .await
}

/// Of formats 2, 3 and 4. Format 1 has no names.
#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_releases_restore_under_new_names() -> anyhow::Result<()> {
    const RESTORE: &str = r#"
        file=$RECORDED/$RELEASE/$KIND.backup
        key=(); [ $KIND = plain ] || key=(--encryption-key-file $RECORDED/$RELEASE/test.keys)
        lockstepctl -o json backup verify --list $file "${key[@]}" >list
        lockstepctl backup restore $file "${key[@]}" --queue late-paused=$RELEASE --namespace late=$RELEASE
        messages=$(jq '.queues[] | select(.name == "late-paused").messages' list)
        shows ".ready == $messages and .ready > 0 and .settings.max_length == 77" queue describe $RELEASE
        shows '.keys > 0' cache ns describe $RELEASE"#;
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testdata/releases");
    with_cluster(alone("partial-releases", 2), LIMIT, async |cluster| {
        for (release, kind) in [
            ("d300cc9", "plain"),
            ("38f53c1", "encrypted"),
            ("46cadaa1", "plain"),
        ] {
            let recorded = recorded.display();
            let script = format!("RECORDED='{recorded}' RELEASE={release} KIND={kind}{RESTORE}");
            shell(cluster, cluster.dir(), &script)
                .await
                .context(release)?;
        }
        // Its retention of four days is over, although this cluster is younger than that.
        let outlived = format!(
            "shows '.expired.messages == 1' backup restore '{}' --queue late-timed.fifo
            shows '.ready == 0' queue describe late-timed.fifo",
            recorded.join("38f53c1/plain.backup").display()
        );
        shell(cluster, cluster.dir(), &outlived).await?;
        let first = recorded.join("7544b96/plain.backup");
        let first = first.display();
        let script = format!("fails 'has no queue' lockstepctl backup restore '{first}' --queue a");
        shell(cluster, cluster.dir(), &script).await.map(drop)
    })
    .await
}

const SAVED: u64 = 2_500;

/// Fills the queue `q` and the namespace `c`, and returns their backup.
async fn save(cluster: &Cluster, client: &Client) -> anyhow::Result<Vec<BackupPart>> {
    let fill = format!(
        "lockstepctl queue create q --partitions 2
        seq {SAVED} | lockstepctl queue publish q --key k
        lockstepctl cache ns create c --spread
        lockstepctl cache put c saved v"
    );
    shell(cluster, cluster.dir(), &fill).await?;
    let (mut backup, mut parts) = (client.backup_with_contents(false).await?, Vec::new());
    while let Some(part) = backup.next().await? {
        parts.push(part);
    }
    Ok(parts)
}

/// A restore that has been given all but the end of its backup.
struct Unfinished {
    sender: mpsc::Sender<BackupPart>,
    end: BackupPart,
    task: JoinHandle<Result<RestoredSelection, RequestError>>,
}

impl Unfinished {
    /// Of `q` and `c`, which both get this name.
    async fn begin(client: &Client, parts: &[BackupPart], name: &str) -> anyhow::Result<Self> {
        let selection = RestoreSelection::default().queue("q", name);
        let selection = selection.namespace("c", name);
        let (end, rest) = parts.split_last().context("no parts")?;
        let (sender, receiver) = mpsc::channel(parts.len());
        for part in rest {
            sender.send(part.clone()).await?;
        }
        let (client, end) = (client.clone(), end.clone());
        let task = tokio::spawn(async move { client.restore_selected(selection, receiver).await });
        Ok(Self { sender, end, task })
    }

    async fn finish(self) -> anyhow::Result<Result<RestoredSelection, RequestError>> {
        // It may have been answered already.
        let _unsent = self.sender.send(self.end).await;
        drop(self.sender);
        Ok(self.task.await?)
    }
}

/// Waits until the shards hold so many messages, whether clients can see them or not.
async fn wait_stored(cluster: &Cluster, messages: u64) -> anyhow::Result<()> {
    let looks = until("the stored messages", READY_LIMIT, || async {
        let mut stored = 0.0;
        for at in 0..cluster.size() {
            let metrics = cluster.metrics(at).await.map_err(|it| it.to_string())?;
            stored += metrics.sum("lockstep_queue_messages");
        }
        let is_right = format!("{stored}") == messages.to_string();
        is_right.then_some(()).ok_or(format!("{stored}"))
    });
    Ok(looks.await?)
}

fn is_not_empty(restored: &Result<RestoredSelection, RequestError>) -> bool {
    matches!(restored, Err(RequestError::Refused(error)) if error.reason == Reason::NotEmpty)
}

async fn ready(client: &Client, name: &str) -> anyhow::Result<u64> {
    Ok(client.queues().get(name).await?.depth().ready)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_queue_is_replaced_under_its_manager_and_its_clients() -> anyhow::Result<()> {
    with_cluster(alone("partial-empty", 2), LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let parts = save(cluster, &client).await?;
        let restore = Unfinished::begin(&client, &parts, "new").await?;
        wait_stored(cluster, 2 * SAVED).await?;
        // Everybody comes while it is loaded, and sees nothing of it.
        let request = CreateQueueRequest {
            name: "new".to_owned(),
            manager: "SyncQueue/new".to_owned(),
            settings: None,
        };
        client.unary(QueueServiceClient::create_queue, request).await?;
        let others = "lockstepctl topic create news
            lockstepctl topic subscribe news new
            lockstepctl queue create source --dead-letter-queue new
            lockstepctl cache ns create new --deletion-protection
            shows '.keys == 0' cache ns describe new";
        shell(cluster, cluster.dir(), others).await?;
        let (producer, mut consumer) = (client.queues().producer("new"), client.queues().consumer("new", 1));
        producer.publish("before").await?;
        let delivery = consumer.next().await?;
        ensure!(delivery.message.data == "before");
        delivery.ack().await?;

        restore.finish().await??;
        let delivery = consumer.next().await?;
        ensure!(delivery.message.data == "1");
        delivery.ack().await?;
        consumer.close().await;
        producer.publish("after").await?;
        let check = format!(
            r#"echo told | lockstepctl topic publish news
            eventually shows '.ready == {SAVED} + 1 and .manager == "SyncQueue/new"' queue describe new
            shows '.settings.dead_letter_queue == "new"' queue describe source
            test "$(lockstepctl cache get new saved)" = v
            fails protect lockstepctl cache ns rm new"#
        );
        shell(cluster, cluster.dir(), &check).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_that_races_with_a_restore_is_lost() -> anyhow::Result<()> {
    with_cluster(alone("partial-race", 2), LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let (parts, mut stored) = (save(cluster, &client).await?, SAVED);
        // The first write comes before the restore can end. The others try the moments around its fence.
        for (round, delay) in [0, 0, 1, 2, 4, 8, 16, 32].into_iter().enumerate() {
            let name = format!("round-{round}");
            client
                .queues()
                .create(&name, &QueueSettings::default())
                .await?;
            client
                .namespaces()
                .create_with(&name, &NamespaceOptions::new())
                .await?;
            let restore = Unfinished::begin(&client, &parts, &name).await?;
            wait_stored(cluster, stored + SAVED).await?;
            let (cache, producer) = (client.cache(name.as_str()), client.queues().producer(&name));
            let write = async {
                sleep(Duration::from_millis(delay)).await;
                let put = cache.put("raced", "v").into_future();
                tokio::join!(producer.publish("raced"), put)
            };
            let ((published, put), restored) = match round {
                0 => (write.await, restore.finish().await),
                _ => tokio::join!(write, restore.finish()),
            };
            let restored = restored?;
            ensure!(
                is_not_empty(&restored) || (round > 0 && restored.is_ok()),
                "{restored:?}"
            );
            published?;
            let messages = 1 + u64::from(restored.is_ok()) * SAVED;
            ensure!(ready(&client, &name).await? == messages, "{name}");
            stored += messages;
            let is_put = match put {
                Ok(_) => true,
                Err(CacheError::Refused(it)) if it.reason == Reason::NamespaceGone => false,
                Err(error) => bail!("{name}: {error}"),
            };
            let keys = client.namespaces().describe(&name).await?.info.keys;
            ensure!(
                keys == u64::from(is_put) + u64::from(restored.is_ok()),
                "{name}"
            );
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_is_cut_off_leaves_nothing_and_can_be_repeated() -> anyhow::Result<()> {
    let options = ClusterOptions::new("partial-cut").with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let parts = save(cluster, &client).await?;
        let unseen = r#"shows '[.queues[].name] == ["q"]' queue ls"#;

        // Its client dies.
        let restore = Unfinished::begin(&connect_node(cluster, 0).await?, &parts, "new").await?;
        wait_stored(cluster, 2 * SAVED).await?;
        shell(cluster, cluster.dir(), unseen).await?;
        restore.task.abort();
        drop(restore);
        wait_stored(cluster, SAVED).await?;

        // Its node dies, which leads the meta shard too. Nobody repeats it.
        cluster.make_leader(0, 2).await?;
        let restore = Unfinished::begin(&connect_node(cluster, 2).await?, &parts, "new").await?;
        wait_stored(cluster, 2 * SAVED).await?;
        cluster.kill(2).await?;
        ensure!(restore.finish().await?.is_err());
        cluster.restart(2).await?;
        wait_stored(cluster, SAVED).await?;
        shell(cluster, cluster.dir(), unseen).await?;

        // It hangs, and is repeated at another node.
        let first = Unfinished::begin(&connect_node(cluster, 0).await?, &parts, "new").await?;
        wait_stored(cluster, 2 * SAVED).await?;
        let second = Unfinished::begin(&connect_node(cluster, 1).await?, &parts, "new").await?;
        ensure!(second.finish().await??.messages == SAVED);
        let late = first.finish().await?;
        ensure!(
            matches!(&late, Err(RequestError::Refused(it)) if it.reason == Reason::RestoreUnfinished),
            "{late:?}"
        );
        ensure!(ready(&client, "new").await? == SAVED);
        wait_stored(cluster, 2 * SAVED).await?;
        cluster.compare_replicas().await.map_err(anyhow::Error::msg)
    })
    .await
}
