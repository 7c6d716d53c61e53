//! The clients of a run, each kind with its checker.

mod abandoned_writes;
mod backlog;
mod backup;
mod blocked_clients;
mod calls;
mod counters;
mod drills;
mod expiry;
mod filling;
mod hold_limits;
mod jobs;
mod late_deletions;
mod probes;
mod recreation;
mod resizing;
mod sessions;
mod turns;

use std::{convert::Infallible, sync::atomic::AtomicBool, time::Duration};

use futures::future::LocalBoxFuture;
use lockstep_client::{Client, ClientConfig};
use lockstep_proto::cache::v1::WritePolicy;
use tokio::{sync::Notify, time::timeout};

pub use self::probes::Probes;
use self::turns::Turns;
use crate::{
    cluster::{CLIENT_PORT, endpoints},
    plan::{LoadKind, Plan},
    random::{MILLISECOND, SECOND, log_uniform, pick},
    report,
};

/// Loads change settings and send bursts at these moments.
pub static FAULT_INJECTED: Notify = Notify::const_new();
/// Set once every client must be served.
pub static MAJORITY_HEALED: AtomicBool = AtomicBool::new(false);

/// The violations that a checker has found.
type Verdict = LocalBoxFuture<'static, anyhow::Result<Vec<String>>>;

pub trait Load {
    /// Counters that all grow while its clients are served.
    fn progress(&self) -> Vec<u64>;

    /// Stops the clients, and checks what they saw. The cluster is healthy, and has so many nodes.
    fn finish(self: Box<Self>, nodes: usize) -> Verdict;
}

pub async fn start(kind: LoadKind, plan: &Plan) -> anyhow::Result<Box<dyn Load>> {
    Ok(match kind {
        LoadKind::Locks => Box::new(drills::Locks::start(plan).await?),
        LoadKind::Sessions => Box::new(sessions::Sessions::start(plan)),
        LoadKind::Counters => Box::new(counters::Counters::start(plan).await?),
        LoadKind::Queue => Box::new(drills::queue(plan).await?),
        LoadKind::Sqs => Box::new(drills::sqs(plan).await?),
        LoadKind::Topic => Box::new(drills::topic(plan).await?),
        LoadKind::Cache => Box::new(drills::Cache::native(plan).await?),
        LoadKind::Redis => Box::new(drills::Cache::redis(plan).await?),
        LoadKind::Backlog => Box::new(backlog::Backlog::start(plan).await?),
        LoadKind::Recreation => Box::new(recreation::Recreation::start(plan).await?),
        LoadKind::Expiry => Box::new(expiry::Expiry::start(plan).await?),
        LoadKind::Jobs => Box::new(Turns::start(plan, jobs::Job::default())),
        LoadKind::HoldLimits => Box::new(Turns::start(plan, hold_limits::LimitedHolds)),
        LoadKind::Resizing => Box::new(Turns::start(plan, resizing::ResizedSemaphores)),
        LoadKind::Backup => Box::new(backup::Backups::start(plan).await?),
        LoadKind::LateDeletions => Box::new(late_deletions::LateDeletions::start(plan).await?),
        LoadKind::AbandonedWrites => Box::new(abandoned_writes::AbandonedWrites::start(plan)),
        LoadKind::BlockedClients => Box::new(blocked_clients::BlockedClients::start(plan)),
        LoadKind::Filling => Box::new(filling::Filling::start(plan)),
    })
}

/// The latency that keeps a load to some dozen requests a second; zero if its clients pause by themselves.
pub fn client_latency(kind: LoadKind) -> Duration {
    match kind {
        LoadKind::Sqs | LoadKind::Topic | LoadKind::Redis | LoadKind::Queue => 200 * MILLISECOND,
        // A near cache needs a round trip below 275 ms.
        LoadKind::Locks | LoadKind::Cache => 120 * MILLISECOND,
        LoadKind::Sessions
        | LoadKind::Counters
        | LoadKind::Backlog
        | LoadKind::Recreation
        | LoadKind::Expiry
        | LoadKind::Jobs
        | LoadKind::HoldLimits
        | LoadKind::Resizing
        | LoadKind::Backup
        | LoadKind::LateDeletions
        | LoadKind::AbandonedWrites
        | LoadKind::BlockedClients
        | LoadKind::Filling => Duration::ZERO,
    }
}

fn founders(plan: &Plan) -> Vec<String> {
    endpoints(plan.founders, CLIENT_PORT)
}

async fn sdk(plan: &Plan) -> anyhow::Result<Client> {
    Ok(Client::connect(ClientConfig::new(founders(plan))).await?)
}

fn random_write_policy() -> WritePolicy {
    let policy = pick(
        &mut rand::rng(),
        [
            WritePolicy::Back,
            WritePolicy::BackLocal,
            WritePolicy::Through,
        ],
    );
    tracing::info!(?policy);
    policy
}

/// Runs a client that checks as it goes. Its first violation ends the run.
async fn report_failure(client: impl Future<Output = anyhow::Result<Infallible>>) {
    let Err(error) = client.await;
    report::fail(|| format!("{error:#}"));
}

/// A client's pauses: mostly long, and a few short ones after each fault.
#[derive(Default)]
struct Pacer {
    short_pauses: u32,
}

impl Pacer {
    async fn pause(&mut self) {
        let longest = if self.short_pauses > 0 {
            50 * MILLISECOND
        } else {
            2 * SECOND
        };
        self.short_pauses = self.short_pauses.saturating_sub(1);
        let pause = log_uniform(&mut rand::rng(), MILLISECOND, longest);
        if timeout(pause, FAULT_INJECTED.notified()).await.is_ok() {
            self.short_pauses = 4;
        }
    }
}
