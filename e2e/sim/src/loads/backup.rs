//! Backups are taken through any node, while sources write cached values and messages in turn. A source begins each step
//! only once the one before is confirmed. In the end some backups are restored, each into a new cluster.
//!
//! Checks: a backup that arrives whole can be decoded. A restored one has the first steps of each source without a gap,
//! and at least those that were confirmed before it began.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_client::{BackupPart, BackupVerifier, Client, ClientConfig};
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use tokio::{
    sync::{Notify, mpsc},
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Channel;

use super::{FAULT_INJECTED, Load, Verdict, calls, founders};
use crate::{
    admin::{connect, eventually, wait_until_ready},
    cluster::{CLIENT_PORT, Node, hosts},
    os::{self, HostId, Link},
    plan::Plan,
    random::{MILLISECOND, SECOND},
};

/// Of the queue and the namespace.
const NAME: &str = "steps";
const PARTITIONS: u32 = 3;
const SOURCES: usize = 3;
/// Steps in a row, which last about as long as a backup takes to freeze the shards.
const BURST: usize = 6;
/// A backup that takes longer is given up, so that the next one can try another node.
const PATIENCE: Duration = Duration::from_secs(5);
/// How many of the backups that were taken under faults are restored. Each needs a new node.
const RESTORED: usize = 3;
/// Of that node.
const WORKER_THREADS: usize = 2;

/// How many steps of each source are confirmed.
type Steps = [usize; SOURCES];

struct Saved {
    began: Duration,
    confirmed: Steps,
    parts: Vec<BackupPart>,
}

#[derive(Default)]
struct Shared {
    confirmed: Mutex<Steps>,
    saved: Mutex<Vec<Saved>>,
    /// Wakes the sources before each backup.
    backup_begins: Notify,
}

pub struct Backups {
    shared: Arc<Shared>,
    /// Each stays with one node.
    clients: Vec<Client>,
    tasks: JoinSet<()>,
}

/// The key of a step's value or message.
fn key(source: usize, step: usize) -> String {
    format!("{source}/{step}")
}

impl Backups {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        calls::declare(NAME, PARTITIONS).await?;
        let mut clients = Vec::new();
        for endpoint in founders(plan) {
            let config = ClientConfig {
                only_endpoints: true,
                ..ClientConfig::new([endpoint])
            };
            clients.push(Client::connect(config).await?);
        }
        let (shared, mut tasks) = (Arc::<Shared>::default(), JoinSet::new());
        for source in 0..SOURCES {
            let nodes: Vec<_> = hosts(plan.founders).map(connect).collect();
            tasks.spawn(Arc::clone(&shared).write(source, nodes));
        }
        let commit_time = 2 * plan.peer_latency + plan.sync_time + MILLISECOND;
        tasks.spawn(Arc::clone(&shared).keep_saving(clients.clone(), commit_time));
        Ok(Self {
            shared,
            clients,
            tasks,
        })
    }
}

impl Shared {
    fn confirmed(&self) -> Steps {
        *self.confirmed.lock()
    }

    async fn write(self: Arc<Self>, source: usize, mut nodes: Vec<Channel>) {
        nodes.rotate_left(source);
        loop {
            let step = self.confirmed()[source];
            let key = key(source, step);
            // Each step has a key of its own, so a delayed attempt overwrites nothing newer.
            let written = if step.is_multiple_of(2) {
                calls::put(&nodes[0], NAME, &key).await
            } else {
                calls::publish(&nodes[0], NAME, &key).await
            };
            if written.is_err() {
                nodes.rotate_left(1);
                sleep(100 * MILLISECOND).await;
                continue;
            }
            self.confirmed.lock()[source] += 1;
            if (step + 1).is_multiple_of(BURST) {
                let _ = timeout(3 * SECOND, self.backup_begins.notified()).await;
            }
        }
    }

    async fn keep_saving(self: Arc<Self>, clients: Vec<Client>, commit_time: Duration) {
        loop {
            let pause = rand::random_range(Duration::ZERO..3 * SECOND);
            let _ = timeout(pause, FAULT_INJECTED.notified()).await;
            self.backup_begins.notify_waiters();
            let lead = rand::random_range(Duration::ZERO..3 * commit_time);
            sleep(lead).await;
            let at = rand::random_range(0..clients.len());
            let saved = timeout(PATIENCE, self.save(&clients[at])).await;
            match saved {
                Ok(Ok(saved)) => self.saved.lock().push(saved),
                Ok(Err(error)) => tracing::debug!("a backup has failed: {error:#}"),
                Err(_) => tracing::debug!("a backup is given up"),
            }
        }
    }

    async fn save(&self, client: &Client) -> anyhow::Result<Saved> {
        let (began, confirmed) = (os::position().time, self.confirmed());
        let (mut backup, mut parts) = (client.backup_with_contents(false).await?, Vec::new());
        while let Some(part) = backup.next().await? {
            parts.push(part);
        }
        Ok(Saved {
            began,
            confirmed,
            parts,
        })
    }
}

impl Saved {
    fn name(&self) -> String {
        format!("the backup that began at {:.3?}", self.began)
    }

    fn verify(&self) -> anyhow::Result<()> {
        let mut verifier = BackupVerifier::default();
        for part in &self.parts {
            verifier.take(part)?;
        }
        let contents = verifier.finish()?.contents;
        let is_cut = contents.is_some_and(|it| it.is_consistent);
        ensure!(is_cut, "it is no consistent cut: {contents:?}");
        Ok(())
    }

    /// Restores it into an empty node, and checks that. No source has begun a step after the `last`.
    async fn restore(&self, node: &mut Node, last: Steps) -> anyhow::Result<()> {
        node.replace_disk();
        node.start(WORKER_THREADS);
        wait_until_ready([HostId::SPARE]).await?;
        let endpoint = format!("{}:{CLIENT_PORT}", HostId::SPARE.ip());
        let client = Client::connect(ClientConfig::new([endpoint])).await?;
        let restore = async || {
            let (sender, receiver) = mpsc::channel(self.parts.len());
            for part in &self.parts {
                sender.try_send(part.clone())?;
            }
            drop(sender);
            client.restore(receiver).await?;
            Ok(())
        };
        eventually("it is restored", restore).await?;
        let stored = eventually("it is read", async || stored_keys(&client, last).await).await?;
        for (source, confirmed) in self.confirmed.into_iter().enumerate() {
            let has = |step: &usize| stored.contains(&key(source, *step));
            let gap = (0..=last[source]).take_while(has).count();
            ensure!(
                gap >= confirmed,
                "source {source} lacks step {gap}, but {confirmed} steps were confirmed before"
            );
            let later: Vec<_> = (gap..=last[source]).filter(has).collect();
            ensure!(
                later.is_empty(),
                "source {source} lacks step {gap}, but has {later:?}"
            );
        }
        tracing::info!("restored {}", self.name());
        node.kill()
    }
}

/// The keys of all messages and values.
async fn stored_keys(client: &Client, last: Steps) -> anyhow::Result<BTreeSet<String>> {
    let messages = calls::peek_all(client, NAME, PARTITIONS).await?;
    let mut stored = BTreeSet::new();
    for message in messages {
        stored.insert(str::from_utf8(&message.data)?.to_owned());
    }
    let cache = client.cache(NAME);
    for (source, last) in last.into_iter().enumerate() {
        let steps = (0..=last).step_by(2);
        let keys: Vec<_> = steps.map(|step| key(source, step)).collect();
        let values = cache.get_many(&keys).await?;
        let found = keys.into_iter().zip(values);
        stored.extend(found.filter_map(|(key, value)| value.map(|_| key)));
    }
    Ok(stored)
}

impl Load for Backups {
    /// Not the backups: they need quick links to all leaders, and some need all nodes.
    fn progress(&self) -> Vec<u64> {
        self.shared.confirmed().map(|steps| steps as u64).to_vec()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.tasks.abort_all();
        Box::pin(async move {
            let save = async || self.shared.save(&self.clients[0]).await;
            let healthy = eventually("a backup is saved", save).await?;
            let mut saved = std::mem::take(&mut *self.shared.saved.lock());
            tracing::info!("{} backups were saved under faults", saved.len());
            saved.shuffle(&mut rand::rng());
            saved.insert(0, healthy);
            for backup in &saved {
                backup.verify().with_context(|| backup.name())?;
            }
            os::set_link(HostId::CLIENTS, HostId::SPARE, Link::Up(MILLISECOND));
            os::set_link(HostId::SPARE, HostId::CLIENTS, Link::Up(MILLISECOND));
            let mut node = Node::alone()?;
            for backup in saved.iter().take(1 + RESTORED) {
                let restored = backup.restore(&mut node, self.shared.confirmed()).await;
                restored.with_context(|| backup.name())?;
            }
            Ok(Vec::new())
        })
    }
}
