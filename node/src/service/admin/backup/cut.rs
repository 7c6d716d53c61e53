//! Takes a consistent cut: has all shards pause, and then has each freeze what it had proposed.
//!
//! Invariant: no shard is told to freeze before all have paused. At that instant nobody proposes, so the cut is exactly
//! what was proposed before it. Whatever a client has seen was proposed before it acted on it, so the cut has the
//! causes of all that it has. Dropping a cut, or an attempt at one, releases all shards.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::try_join_all,
    stream::{self, BoxStream},
};
use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, NodeId, Query, ShardId,
    backup::{BackupAnswer, BackupQuery},
};
use lockstep_proto::raft::v2::{self as pb, freeze_shard_request::Step};
use rand::RngExt as _;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, transport::Channel};
use tonic_types::StatusExt as _;

use super::{ask::wrong_answer, frozen};
use crate::{
    cluster::shard_state::PROGRESS,
    error::{fault::Fault, reason::Reason},
    net::framing,
    replica::freeze::{MAX_PAUSE, QUICK_PAUSE},
    service::context::NodeContext,
};

const PATH: &str = "/lockstep.raft.v2.PeerService/FreezeShard";
/// For how long attempts begin: several elections, and well within the minute that clients wait for the first part.
const RETRY_LIMIT: Duration = Duration::from_secs(25);
/// Least time between two attempts, in limits of a pause, so that writers run for longer than they pause. Up to as much
/// again is random, which separates backups that compete.
const BACKOFF_PAUSES: u32 = 2;
/// How long a leader of a quick cluster may take to confirm that it leads, or to commit the marker.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The commits or round trips that a slow one gets on top: a new connection, a quorum round, and the end of timers.
const STEP_ROUNDS: u32 = 4;

/// How long the shards may pause in the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PauseLimit(Duration);

impl PauseLimit {
    /// Makes room for twice this round trip to a leader.
    fn allow_for(&mut self, round_trip: Duration) {
        self.0 = self.0.max(round_trip.saturating_mul(2)).min(MAX_PAUSE);
    }

    /// An attempt has failed so long after its pause began. Only a lack of time is a reason to give more.
    fn failed(&mut self, reason: Reason, after: Duration) {
        if reason == Reason::Overloaded && after >= self.0 {
            self.0 = (self.0 * 2).min(MAX_PAUSE);
        }
    }
}

/// The frozen states of all shards.
pub(super) struct Cut(BTreeMap<ShardId, Link>);

/// The stream to the node that freezes one shard.
struct Link {
    shard: ShardId,
    /// The node's name.
    node: String,
    requests: mpsc::Sender<pb::FreezeShardRequest>,
    answers: BoxStream<'static, Result<pb::FreezeShardResponse, Status>>,
}

impl Cut {
    /// Freezes all shards, and tries again if one of them does not.
    pub(super) async fn take(node: &Arc<NodeContext>) -> Result<Self, Fault> {
        let (since, mut limit) = (Instant::now(), PauseLimit(QUICK_PAUSE));
        loop {
            let mut fault = match Self::attempt(node, &mut limit).await {
                Ok(cut) => return Ok(cut),
                Err(fault) => fault,
            };
            tracing::info!("no consistent cut yet: {}", fault.message);
            if since.elapsed() > RETRY_LIMIT {
                fault.message = format!(
                    "the shards did not freeze together in {} s of trying ({}): check `lockstepctl status`, and try again",
                    RETRY_LIMIT.as_secs(),
                    fault.message
                );
                return Err(fault);
            }
            let jitter = rand::rng().random_range(1.0..2.0);
            sleep((limit.0 * BACKOFF_PAUSES).mul_f64(jitter)).await;
        }
    }

    async fn attempt(node: &Arc<NodeContext>, limit: &mut PauseLimit) -> Result<Self, Fault> {
        let (mut channels, mut links, mut prepare) = (HashMap::new(), Vec::new(), Vec::new());
        for shard in node.directory().shards() {
            let (link, to) = Link::open(node, shard, &mut channels)?;
            links.push(link);
            prepare.push(Step::Prepare(to));
        }
        let step_timeout = node.health.allow(STEP_TIMEOUT, STEP_ROUNDS);
        step_all(&mut links, prepare, step_timeout).await?;
        for leader in channels.keys() {
            limit.allow_for(node.health.peer(*leader).unwrap_or_default().round_trip);
        }
        let limit_ms = u32::try_from(limit.0.as_millis()).unwrap_or(u32::MAX);
        let pause = vec![Step::Pause(pb::PauseWriters { limit_ms }); links.len()];
        let freeze = vec![Step::Freeze(pb::FreezeState {}); links.len()];
        let began = Instant::now();
        let mut stepped = step_all(&mut links, pause, limit.0).await;
        if stepped.is_ok() {
            stepped = step_all(&mut links, freeze, step_timeout).await;
        }
        stepped.inspect_err(|fault| limit.failed(fault.reason, began.elapsed()))?;
        Ok(Self(links.into_iter().map(|it| (it.shard, it)).collect()))
    }

    /// Asks the meta shard's frozen state.
    pub(super) async fn meta(&mut self, query: MetaQuery) -> Result<MetaAnswer, Fault> {
        let (Answer::Meta(answer), _) = self.query(ShardId::META, &Query::Meta(query)).await?
        else {
            return Err(wrong_answer());
        };
        Ok(answer)
    }

    /// Asks a shard's frozen state. Returns the answer, and the bodies that it refers to.
    pub(super) async fn page(
        &mut self,
        shard: ShardId,
        query: &BackupQuery,
    ) -> Result<(BackupAnswer, Vec<Bytes>), Fault> {
        let query = Query::Backup(query.clone());
        let (Answer::Backup(answer), bodies) = self.query(shard, &query).await? else {
            return Err(wrong_answer());
        };
        Ok((answer, bodies))
    }

    async fn query(
        &mut self,
        shard: ShardId,
        query: &Query,
    ) -> Result<(Answer, Vec<Bytes>), Fault> {
        let link = self.0.get_mut(&shard).ok_or_else(wrong_answer)?;
        let answered = link
            .step(Step::Query(query.encode().into()), PROGRESS)
            .await;
        let answered = answered.map_err(|mut fault| {
            fault.message = format!("the backup broke off ({}): take it again", fault.message);
            fault
        })?;
        let answer = Answer::decode(&answered.answer).map_err(|_| wrong_answer())?;
        Ok((answer, answered.bodies))
    }
}

/// Has each shard take its step, all at once. Ends at the first failure.
async fn step_all(links: &mut [Link], steps: Vec<Step>, limit: Duration) -> Result<(), Fault> {
    let mut all = Vec::new();
    for (link, step) in links.iter_mut().zip(steps) {
        all.push(link.step(step, limit));
    }
    try_join_all(all).await.map(drop)
}

impl Link {
    /// A link to the shard's leader, and whom to address there. `channels` has a connection of the backup's own to each
    /// node, so that a pause does not wait behind log entries, nor they behind pages.
    fn open(
        node: &Arc<NodeContext>,
        shard: ShardId,
        channels: &mut HashMap<NodeId, Channel>,
    ) -> Result<(Self, pb::Addressee), Fault> {
        let no_leader = || {
            let words = format!("shard {shard} has no leader");
            Fault::unavailable(Reason::NoLeader, words).with("shard", shard)
        };
        let directory = node.directory();
        let leader = directory.leader(shard).and_then(|it| directory.node(it));
        let leader = leader.ok_or_else(no_leader)?;
        let (requests, outgoing) = mpsc::channel(1);
        let outgoing = ReceiverStream::new(outgoing);
        let answers = if leader.node == directory.me {
            let replica = node.replica(shard).ok_or_else(no_leader)?;
            frozen::serve(Arc::clone(node), move |_| Ok(replica), outgoing.map(Ok)).boxed()
        } else {
            let channel = match channels.entry(leader.node) {
                Entry::Occupied(channel) => channel.into_mut(),
                Entry::Vacant(vacant) => {
                    let channel = node.peers().channel(leader.node, &leader.peer_address);
                    vacant.insert(channel.map_err(|_| no_leader())?)
                }
            };
            call(channel.clone(), outgoing)
        };
        let to = node.peers().addressee(leader.node, shard);
        let link = Self {
            shard,
            node: leader.name,
            requests,
            answers,
        };
        Ok((link, to))
    }

    async fn step(
        &mut self,
        step: Step,
        limit: Duration,
    ) -> Result<pb::FreezeShardResponse, Fault> {
        // If the other side has ended, its last answer says why.
        let _ = self
            .requests
            .try_send(pb::FreezeShardRequest { step: Some(step) });
        let (reason, why) = match timeout(limit, self.answers.next()).await {
            Ok(Some(Ok(answer))) => return Ok(answer),
            Ok(Some(Err(status))) => {
                let info = status.get_details_error_info();
                match info.and_then(|info| Reason::parse(&info.reason)) {
                    Some(reason) => (reason, status.message().to_owned()),
                    None => (
                        Reason::NodeUnreachable,
                        format!("the call failed: {}", status.message()),
                    ),
                }
            }
            Ok(None) => (Reason::NodeUnreachable, "the call ended".to_owned()),
            Err(_) => (Reason::Overloaded, format!("no answer within {limit:?}")),
        };
        let words = format!("shard {} on {}: {why}", self.shard, self.node);
        Err(Fault::unavailable(reason, words).with("shard", self.shard))
    }
}

/// The answers of a call that begins when they are first polled. With tonic's own framing, the stream of every shard
/// would keep as much memory as its largest page until the backup ends.
fn call(
    channel: Channel,
    requests: ReceiverStream<pb::FreezeShardRequest>,
) -> BoxStream<'static, Result<pb::FreezeShardResponse, Status>> {
    let request = framing::request(PATH, requests);
    let called = async move {
        match framing::call(channel, request).await {
            Ok(body) => framing::decode_responses::<pb::FreezeShardResponse>(body).boxed(),
            Err(status) => stream::iter([Err(status)]).boxed(),
        }
    };
    stream::once(called).flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_pause_may_last_longer_only_on_a_slow_cluster() {
        let mut limit = PauseLimit(QUICK_PAUSE);
        limit.allow_for(ms(75));
        limit.failed(Reason::NoLeader, ms(1_000));
        limit.failed(Reason::Overloaded, ms(1));
        assert_eq!(limit.0, ms(150));
        limit.failed(Reason::Overloaded, ms(150));
        assert_eq!(limit.0, ms(300));
        limit.allow_for(ms(600));
        assert_eq!(limit.0, ms(1_200));
        limit.failed(Reason::Overloaded, ms(1_200));
        assert_eq!(limit.0, MAX_PAUSE);
        limit.allow_for(Duration::MAX);
        assert_eq!(limit.0, MAX_PAUSE);
    }
}
