//! A removed voter is placed again, while a node that was away still takes it for the voter that it was.
//!
//! Four nodes, of which *away*, *leader* and *removed* vote in the data shard. *away* is cut off, but not yet
//! known to be, when *heir* takes the place of *removed*, which deletes its replica. *away* is declared lost,
//! and *removed* is to replace it. Before the leader can send it anything, *away* comes back and reaches
//! it alone: by the members that *away* knows, the two are a majority. Had *removed* forgotten what it voted
//! and stored, *away* would lead beside the leader, without what was granted since.

use std::time::Duration;

use anyhow::{Context, bail};
use lockstep_client::{Client, LockGuard, Session, SessionOptions};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, LEADER_LIMIT, SETTLE_LIMIT},
    console::say,
    credentials::client_config,
    link::LinkMode,
    poll::{TimedOut, until},
};

use super::{DrillOptions, Exercise, Going, MinorityRequest, Outcome};
use crate::checker::{Expectations, Violation};

/// One more than vote in a shard.
const NODES: usize = 4;
/// The only data shard: each node then holds one or two replicas.
const SHARD: u32 = 1;
/// Carries nothing.
const CUT: LinkMode = LinkMode::Cut { refuse_new: false };
/// Locks that are taken while one node is away: few, because a voter that lags far behind is known to be away.
const LOCKS: usize = 8;
/// The session outlives the cycle.
const TTL: Duration = Duration::from_secs(120);
/// How long the swap may take: it is a matter of a second or two, or the voter's absence was noticed.
const SWAP_LIMIT: Duration = Duration::from_secs(20);
/// How often it is tried.
const TRIES: usize = 5;
/// What a node says that refuses its vote because of the log that it once had.
const REFUSES: &str = "no vote: its log ends before";
/// How often it must have been asked in vain: once could be by chance, before it has opened all.
const REFUSALS: usize = 3;

/// Who plays what in a cycle.
#[derive(Clone, Copy, Debug)]
struct Parts {
    away: usize,
    leader: usize,
    removed: usize,
    heir: usize,
}

impl Parts {
    /// The node that votes in the data shard alone is removed, and the one that votes in the meta shard alone
    /// is its heir. The heir drives the placement, so that the links of the shard's leader can be cut without
    /// the driver's noticing.
    async fn assign(cluster: &Cluster) -> anyhow::Result<Self> {
        let meta = cluster.voters(0, 0).await?;
        let data = cluster.voters(0, SHARD).await?;
        let removed = data.iter().find(|node| !meta.contains(node));
        let heir = meta.iter().find(|node| !data.contains(node));
        let mut others = data.iter().filter(|node| meta.contains(node)).copied();
        let parts = Self {
            away: others.next().context("nobody to be away")?,
            leader: others.next().context("nobody to lead")?,
            removed: *removed.context("all voters of the data shard hold the meta shard")?,
            heir: *heir.context("all voters of the meta shard hold the data shard")?,
        };
        cluster.make_leader(0, parts.heir).await?;
        cluster.make_leader(SHARD, parts.leader).await?;
        Ok(parts)
    }
}

/// Each cycle brings the cluster to that point. The node that was away must not lead nor grant, and what was
/// granted without it must be held still.
///
/// # Errors
/// If the harness itself fails, or the cluster does not come to that point.
pub async fn removed_voter(
    options: DrillOptions,
    cluster: ClusterOptions,
) -> anyhow::Result<Outcome> {
    let cycles = options.cycles;
    let options = DrillOptions {
        shards: 1,
        ..options
    };
    // A leader that noticed its cut links would hand the shard to a node that can fill the removed voter's replica.
    let cluster = cluster.with_env("LOCKSTEP_NOTICE_CUTS_AFTER_MS", 3_600_000);
    let cluster = ClusterOptions {
        nodes: NODES,
        founders: NODES,
        ..cluster.with_links()
    };
    let expectations = Expectations {
        sessions_survive: true,
    };
    let mut exercise = Exercise::start("removed-voter", options, cluster, expectations).await?;
    for cycle in 1..=cycles {
        exercise.pause_load().await?;
        let request = MinorityRequest::prepare(&exercise.cluster, cycle).await?;
        let (parts, grants) = swapped(&exercise.cluster).await?;
        place_again(&exercise.cluster, parts).await?;
        let when = format!("when a removed voter was placed again (cycle {cycle}, {parts:?})");
        let mut unmet = meet(&exercise.cluster, parts, &request).await?;
        unmet.extend(grants.lost().await);
        exercise.cluster.links()?.heal();
        exercise.cluster.activate(parts.away).await?;
        unmet.extend(grants.give_back().await);
        for what in unmet {
            exercise.report(Violation::Unmet {
                what: format!("{what}, {when}"),
            });
        }
        let settled = exercise.cluster.wait_settled("all have their share", NODES);
        settled.await?;
        exercise.resume_load();
        let now = exercise.now();
        if exercise.serving(&when, now).await? == Going::Stuck {
            break;
        }
        say(format_args!("cycle {cycle}/{cycles}: {parts:?}"));
    }
    exercise.finish().await
}

/// Swaps a voter for its heir. On a busy machine it takes some tries.
async fn swapped(cluster: &Cluster) -> anyhow::Result<(Parts, Grants)> {
    for _ in 0..TRIES {
        let parts = Parts::assign(cluster).await?;
        let mut grants = Grants::begin(cluster, parts).await?;
        let Err(late) = swap_unnoticed(cluster, parts, &mut grants).await? else {
            return Ok((parts, grants));
        };
        say(format_args!("once more, because it was noticed: {late}"));
        cluster.links()?.heal();
        grants.give_back().await;
        cluster.activate(parts.removed).await?;
        let settled = cluster.wait_settled("all have their share", NODES);
        settled.await?;
    }
    bail!("each time it was noticed that a voter was away before another was replaced")
}

/// The heir takes the place of a voter, while another is away and nobody knows it yet: once it is known,
/// no other voter is replaced.
async fn swap_unnoticed(
    cluster: &Cluster,
    parts: Parts,
    grants: &mut Grants,
) -> anyhow::Result<Result<(), TimedOut>> {
    let links = cluster.links()?;
    links.set(parts.leader, parts.heir, CUT);
    cluster.drain(parts.removed).await?;
    until("the heir is a learner", SETTLE_LIMIT, || async {
        let members = cluster.members(parts.leader, SHARD).await?;
        members
            .get(&parts.heir)
            .map(|_| ())
            .ok_or(format!("{members:?}"))
    })
    .await?;
    links.isolate(parts.away);
    grants.take().await?;
    links.set(parts.leader, parts.heir, LinkMode::Open);
    let replaced = until(
        "the voter is replaced and its replica deleted",
        SWAP_LIMIT,
        || async {
            let members = cluster.members(parts.leader, SHARD).await?;
            let held = cluster.replicas_on(parts.removed).await?;
            if members.contains_key(&parts.removed)
                || !members.contains_key(&parts.heir)
                || held > 0
            {
                return Err(format!(
                    "{members:?}; {held} replicas on the removed voter's node"
                ));
            }
            Ok(())
        },
    );
    Ok(replaced.await)
}

/// The removed voter is to replace the one that is away, and opens a replica that nobody fills.
async fn place_again(cluster: &Cluster, parts: Parts) -> anyhow::Result<()> {
    cluster.links()?.set(parts.leader, parts.removed, CUT);
    cluster.activate(parts.removed).await?;
    cluster.replace(parts.away).await?;
    until("the removed voter is a learner", SETTLE_LIMIT, || async {
        let members = cluster.members(parts.leader, SHARD).await?;
        match members.get(&parts.removed) {
            Some(learner) if learner.matched_index == 0 => Ok(()),
            _ => Err(format!("{members:?}")),
        }
    })
    .await?;
    Ok(())
}

/// The node that was away meets the removed voter alone. Says what should not be.
async fn meet(
    cluster: &Cluster,
    parts: Parts,
    request: &MinorityRequest,
) -> anyhow::Result<Vec<String>> {
    let links = cluster.links()?;
    links.set(parts.away, parts.removed, LinkMode::Open);
    links.set(parts.removed, parts.away, LinkMode::Open);
    let away = cluster.id_of(parts.away).await?;
    let leads = until("a vote is refused, or given", LEADER_LIMIT, || async {
        let status = cluster.status(parts.away).await;
        let status = status.map_err(|error| format!("{error:#}"))?;
        let shard = status.shards.iter().find(|shard| shard.shard == SHARD);
        if shard.is_some_and(|shard| shard.leader == away) {
            return Ok(true);
        }
        let refusals = cluster.said(parts.removed, REFUSES);
        match refusals.map_err(|error| format!("{error:#}"))? {
            enough if enough >= REFUSALS => Ok(false),
            few => Err(format!("{few} refusals; {shard:?}")),
        }
    })
    .await?;
    let mut unmet = Vec::new();
    if leads {
        unmet.push("nobody leads the members of old".to_owned());
    }
    if let Err(what) = request.refused_by(cluster, parts.away).await? {
        unmet.push(format!("the members of old grant nothing: {what}"));
    }
    Ok(unmet)
}

/// Locks that are granted while one voter is away.
struct Grants {
    client: Client,
    session: Session,
    guards: Vec<LockGuard>,
}

impl Grants {
    async fn begin(cluster: &Cluster, parts: Parts) -> anyhow::Result<Self> {
        let endpoints = cluster.endpoints();
        let present = [parts.leader, parts.heir, parts.removed];
        let present = present
            .iter()
            .filter_map(|node| endpoints.get(*node).cloned());
        let client = Client::connect(client_config(present.collect::<Vec<_>>())).await?;
        let options = SessionOptions {
            ttl: TTL,
            ..SessionOptions::default()
        };
        let session = client.open_session(options).await?;
        Ok(Self {
            client,
            session,
            guards: Vec::new(),
        })
    }

    async fn take(&mut self) -> anyhow::Result<()> {
        for lock in 0..LOCKS {
            let lock = self.session.lock(format!("removed-voter/{lock}"));
            let guard = lock.acquire().await?;
            self.guards.push(guard);
        }
        Ok(())
    }

    /// Which of them the cluster does not know any more.
    async fn lost(&self) -> Vec<String> {
        let mut lost = Vec::new();
        for guard in &self.guards {
            let valid = self.client.validate(guard.name(), guard.token()).await;
            if !matches!(valid, Ok(true)) {
                lost.push(format!("{} is held still: {valid:?}", guard.name()));
            }
        }
        lost
    }

    /// Releases them. Which could not be.
    async fn give_back(self) -> Vec<String> {
        let mut lost = self.lost().await;
        for guard in self.guards {
            if let Err(error) = guard.release().await {
                lost.push(format!("what was granted can be released: {error}"));
            }
        }
        if let Err(error) = self.session.close().await {
            lost.push(format!("the session lives: {error}"));
        }
        lost
    }
}
