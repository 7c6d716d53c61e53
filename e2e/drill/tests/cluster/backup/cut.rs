//! A backup is of one moment, whatever happens while it is read, and its shards are released however it ends.

use std::{pin::pin, time::Duration};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Backup, BackupPart, Client, NamespaceOptions, QueueSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Medium, READY_LIMIT, with_cluster},
    credentials::channel,
    poll::until,
};
use lockstep_proto::raft::v2::{
    self as pb, freeze_shard_request::Step, peer_service_client::PeerServiceClient,
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Endpoint};

use super::{
    LIMIT,
    state::{alone, restore, shell},
};
use crate::clients::{connect, connect_node};

/// A backup reads this queue first. It is larger than all buffers on the way, so the rest waits for the client.
const BALLAST: &str = "the-ballast";
const BALLAST_MESSAGES: usize = 32;
const BALLAST_BYTES: usize = 512 << 10;
/// Between two parts of a slow read, which takes less than the ballast in a minute.
const READ_PAUSE: Duration = Duration::from_secs(2);

const FILL: &str = "
    for queue in step-1 step-2; do lockstepctl queue create $queue --partitions 1; done
    seq 100 | lockstepctl queue publish step-1
    lockstepctl cache put c key before";

/// Snapshots and purges follow each other closely.
fn hasty(options: ClusterOptions) -> ClusterOptions {
    options.with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 10)
}

async fn fill(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let queues = client.queues();
    queues.create(BALLAST, &QueueSettings::default()).await?;
    let producer = queues.producer(BALLAST);
    let sent = (0..BALLAST_MESSAGES).map(|_| producer.publish(vec![0; BALLAST_BYTES]));
    try_join_all(sent).await?;
    let options = NamespaceOptions::new().spread(true);
    client.namespaces().create_with("c", &options).await?;
    shell(cluster, cluster.dir(), FILL).await.map(drop)
}

/// A backup of which only the head is read.
async fn begin(client: &Client) -> anyhow::Result<(Backup, BackupPart)> {
    let mut backup = client.backup_with_contents(false).await?;
    let head = backup.next().await?.context("no head")?;
    ensure!(backup.contents().is_some_and(|it| it.is_consistent));
    Ok((backup, head))
}

async fn rest(mut backup: Backup) -> anyhow::Result<Vec<BackupPart>> {
    let mut parts = Vec::new();
    while let Some(part) = backup.next().await? {
        parts.push(part);
    }
    Ok(parts)
}

/// Reads slowly until `work` is done, because a node ends a backup that stays unread for 30 s.
async fn read_during(
    backup: &mut Backup,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Vec<BackupPart>> {
    let (mut parts, mut work) = (Vec::new(), pin!(work));
    loop {
        match timeout(READ_PAUSE, &mut work).await {
            Ok(done) => return done.map(|()| parts),
            Err(_) => parts.push(backup.next().await?.context("the backup has ended")?),
        }
    }
}

/// Writes until a node has purged all that shard 1 has had so far.
async fn purge_log(cluster: &Cluster, client: &Client, at: usize) -> anyhow::Result<()> {
    let index = async |name| anyhow::Ok(cluster.metrics(at).await?.of_shard(name, 1));
    let last = index("lockstep_raft_last_index").await?;
    while index("lockstep_raft_purged_index").await? <= last {
        client.cache("c").put("key", "after").await?;
    }
    Ok(())
}

async fn wait_frozen(cluster: &Cluster, nodes: &[usize], states: u32) -> anyhow::Result<()> {
    until(format!("{states} frozen states"), READY_LIMIT, || async {
        let mut frozen = 0.0;
        for at in nodes {
            let samples = cluster.metrics(*at).await.map_err(|it| it.to_string())?;
            frozen += samples.sum("lockstep_backup_frozen_shards");
        }
        let is_so = (frozen - f64::from(states)).abs() < 0.5;
        is_so.then_some(()).ok_or(format!("{frozen}"))
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_moves_or_changes_during_a_backup_is_restored_as_it_was() -> anyhow::Result<()> {
    const MEANWHILE: &str = "
        lockstepctl queue consume step-1 --count 100 | lockstepctl queue publish step-2
        lockstepctl queue consume step-2 --count 50
        lockstepctl cache put c key after
        lockstepctl role add late --allow '* read *'";
    const AS_IT_WAS: &str = r#"
        test "$(lockstepctl queue consume step-1 --count 100 --wait 5s)" = "$(seq 100)"
        shows '.ready == 0' queue describe step-2
        test "$(lockstepctl cache get c key)" = before
        shows '.roles == []' role ls"#;
    let options = hasty(ClusterOptions::new("backup-cut").with_shards(1));
    let parts = with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        fill(cluster, &client).await?;
        let leader = cluster.leader_of(1).await.context("no leader")?;
        let other = (leader + 1) % cluster.size();
        let coordinator = connect_node(cluster, other).await?;
        let (mut backup, head) = begin(&coordinator).await?;
        shell(cluster, cluster.dir(), MEANWHILE).await?;
        cluster.make_leader(1, other).await?;
        // A node that has sent a snapshot to a follower keeps its log for another minute.
        let early = read_during(&mut backup, purge_log(cluster, &client, leader)).await?;
        let parts = [vec![head], early, rest(backup).await?].concat();
        wait_frozen(cluster, &[0, 1, 2], 0).await?;
        Ok(parts)
    })
    .await?;
    with_cluster(alone("backup-cut-to", 2), LIMIT, async |cluster| {
        restore(&connect(cluster).await?, &parts).await?;
        shell(cluster, cluster.dir(), AS_IT_WAS).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_whose_client_or_node_dies_fails_and_releases_all() -> anyhow::Result<()> {
    let options = ClusterOptions::new("backup-dies").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        fill(cluster, &connect(cluster).await?).await?;
        let leader = cluster.leader_of(1).await.context("no leader")?;
        let [first, second] = [1, 2].map(|next| (leader + next) % cluster.size());
        let (one, other) = (
            connect_node(cluster, first).await?,
            connect_node(cluster, second).await?,
        );

        let (abandoned, _) = begin(&other).await?;
        wait_frozen(cluster, &[0, 1, 2], 2).await?;
        drop(abandoned);
        wait_frozen(cluster, &[0, 1, 2], 0).await?;

        let (backup, _) = begin(&one).await?;
        cluster.kill(leader).await?;
        let error = rest(backup).await.err().context("the backup went on")?;
        ensure!(error.to_string().contains("take it again"), "{error}");
        wait_frozen(cluster, &[first, second], 0).await?;

        // Two nodes are enough for the next one. Only one of them is its coordinator.
        let (backup, _) = begin(&one).await?;
        wait_frozen(cluster, &[first, second], 2).await?;
        cluster.kill(first).await?;
        let error = rest(backup).await.err().context("the backup went on")?;
        ensure!(error.to_string().contains("take it again"), "{error}");
        wait_frozen(cluster, &[second], 0).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stalls_learns_why_its_backup_has_ended() -> anyhow::Result<()> {
    with_cluster(alone("backup-stalls", 1), LIMIT, async |cluster| {
        let (stalling, other) = (connect(cluster).await?, connect(cluster).await?);
        fill(cluster, &stalling).await?;
        let (backup, _) = begin(&stalling).await?;
        until("the node takes another backup", LIMIT, || async {
            let begun = begin(&other).await;
            begun.map(drop).map_err(|error| error.to_string())
        })
        .await?;
        let error = rest(backup).await.err().context("the backup went on")?;
        let cause = "no part of the backup was taken for 30 s";
        ensure!(error.to_string().contains(cause), "{error}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_ends_a_backup_only_if_that_holds_space() -> anyhow::Result<()> {
    let volume = Medium::Memory(300);
    if let Some(obstacle) = volume.obstacle() {
        println!("skipped: {obstacle}");
        return Ok(());
    }
    let options = hasty(alone("backup-full", 1).with_volumes(volume));
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        fill(cluster, &client).await?;
        let (backup, _) = begin(&client).await?;
        purge_log(cluster, &client, 0).await?;
        // Leaves too little for growth, and enough for the log.
        let filler = cluster.data_dir(0)?.join("filler");
        let fill = format!(
            "file={}; fallocate -l $(($(df -B1 --output=avail $(dirname $file) | tail -1) - 20000000)) $file",
            filler.display()
        );
        shell(cluster, cluster.dir(), &fill).await?;
        wait_frozen(cluster, &[0], 1).await?;
        let error = rest(backup).await.err().context("the backup went on")?;
        ensure!(error.to_string().contains("disk is nearly full"), "{error}");
        let save = "eventually lockstepctl backup save all.backup";
        shell(cluster, cluster.dir(), save).await.map(drop)
    })
    .await
}

/// A coordinator of one shard's freeze.
struct Coordinator {
    steps: mpsc::Sender<pb::FreezeShardRequest>,
    answers: Streaming<pb::FreezeShardResponse>,
}

impl Coordinator {
    /// Prepares the leader of shard 1, and says which node that is.
    async fn prepare(cluster: &Cluster) -> anyhow::Result<(Self, usize)> {
        let at = cluster.leader_of(1).await.context("no leader")?;
        let cluster_id = u128::from_str_radix(&cluster.status(at).await?.cluster_id, 16)?;
        let to = pb::Addressee {
            cluster_id: cluster_id.to_be_bytes().to_vec().into(),
            node_id: cluster.id_of(at).await?,
            shard: 1,
        };
        let endpoint = Endpoint::from_shared(format!("http://{}", cluster.peer_endpoint(at)?))?;
        let (steps, outgoing) = mpsc::channel(2);
        let mut peer = PeerServiceClient::new(channel(&endpoint));
        let answers = peer.freeze_shard(ReceiverStream::new(outgoing)).await?;
        let answers = answers.into_inner();
        let mut coordinator = Self { steps, answers };
        coordinator.send(Step::Prepare(to)).await?;
        coordinator.answers.message().await?;
        Ok((coordinator, at))
    }

    async fn send(&self, step: Step) -> anyhow::Result<()> {
        let step = Some(step);
        Ok(self.steps.send(pb::FreezeShardRequest { step }).await?)
    }

    /// The error after the answer to a pause.
    async fn refusal(mut self) -> anyhow::Result<String> {
        // An error may overtake the answer before it.
        let refused = match self.answers.message().await {
            Ok(_) => self.answers.message().await.err(),
            Err(status) => Some(status),
        };
        Ok(refused.context("the shard froze")?.message().to_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_ends_a_pause_by_itself_and_freezes_only_under_one_leader() -> anyhow::Result<()> {
    let options = ClusterOptions::new("backup-pause").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        shell(cluster, cluster.dir(), "lockstepctl queue create q").await?;
        let producer = connect(cluster).await?.queues().producer("q");
        producer.publish("before").await?;
        let pause = Step::Pause(pb::PauseWriters::default());

        let (mut silent, leader) = Coordinator::prepare(cluster).await?;
        silent.send(pause.clone()).await?;
        silent.answers.message().await?;
        producer.publish("meanwhile").await?;
        // The message was stored only after the pause had run out.
        let samples = cluster.metrics(leader).await?;
        let paused = samples.sum("lockstep_backup_longest_pause_seconds");
        ensure!(paused >= 0.15, "a message got through a pause: {paused}");
        let refusal = silent.answers.message().await.err();
        ensure!(refusal.is_some_and(|it| it.message().contains("paused within")));

        let (deposed, leader) = Coordinator::prepare(cluster).await?;
        cluster
            .make_leader(1, (leader + 1) % cluster.size())
            .await?;
        cluster.make_leader(1, leader).await?;
        deposed.send(pause).await?;
        deposed.send(Step::Freeze(pb::FreezeState {})).await?;
        let refusal = deposed.refusal().await?;
        ensure!(refusal.contains("leader changed"), "{refusal}");
        Ok(())
    })
    .await
}
