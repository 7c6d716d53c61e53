//! Raft's outgoing messages: pipelined AppendEntries, coalesced heartbeats, votes, hand-overs.
//!
//! Invariant: every exchange has a timeout, and a stream without progress is given up. No request is cancelled because
//! the next one is due.

pub mod append_stream;
mod late_answers;

use std::{future::Future, sync::Arc};

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use lockstep_model::{NodeId, ShardId};
use lockstep_proto::raft::v2 as pb;
use openraft::{
    OptionalSend,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::time::timeout;

use self::{append_stream::Leader, late_answers::LateAnswers};
use super::snapshot_send;
use crate::{
    cluster::{election_round, router::Router},
    net::peer::Peer,
    process::boot_time::BootTime,
    raft::{
        confirmations::Confirmations,
        log_floor::{LogFloor, Watched},
        snapshot_content::SnapshotContent,
        types::{PeerAddress, Snapshot, TypeConfig, Vote},
        wire,
    },
    replica::read_leases::ReadLeases,
};

/// A message did not get through, in words.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Failure(String);

fn unreachable(words: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&Failure(words.to_string())))
}

fn network(words: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&Failure(words.to_string())))
}

/// Makes the outgoing side of one shard's replica.
#[derive(Clone)]
pub struct Network {
    /// Who is where.
    pub router: Arc<Router>,
    /// The shard.
    pub shard: ShardId,
    /// How far its log is about to be purged.
    pub floor: Arc<LogFloor>,
    /// Where followers' confirmations go.
    pub confirmations: Arc<Confirmations>,
    /// Where their receipts go.
    pub read_leases: Arc<ReadLeases>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &PeerAddress) -> Link {
        Link {
            to: self.router.peers().addressee(NodeId(target), self.shard),
            router: Arc::clone(&self.router),
            node: NodeId(target),
            address: node.0.clone(),
            floor: self.floor.watch(),
            leader: Leader {
                confirmations: Arc::clone(&self.confirmations),
                read_leases: Arc::clone(&self.read_leases),
            },
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerAddress) -> Link {
        Link {
            heartbeats: Some(LateAnswers::default()),
            ..self.new_client(target, node).await
        }
    }
}

/// The way to one replica of a shard.
pub struct Link {
    to: pb::Addressee,
    router: Arc<Router>,
    node: NodeId,
    /// As the group's members have it; the registry's is newer.
    address: String,
    floor: Watched,
    leader: Leader,
    /// None unless it carries the heartbeats.
    heartbeats: Option<LateAnswers>,
}

impl Link {
    fn peer(&self) -> Result<Arc<Peer>, RPCError<TypeConfig>> {
        let known = self.router.directory().node(self.node);
        let address = known.map_or_else(|| self.address.clone(), |record| record.peer_address);
        let peer = self.router.peers().get(self.node, &address);
        peer.map_err(unreachable)
    }

    async fn ask_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.peer()?.client();
        let asked = async {
            let shard = ShardId(self.to.shard);
            let admitted = self.router.copy_check.admits(self.node.0, shard);
            admitted.map_err(tonic::Status::unavailable)?;
            client
                .vote(wire::vote_request(self.to.clone(), request, pre_vote))
                .await
        };
        let response = timeout(election_round::vote_timeout(), asked)
            .await
            .map_err(|_| unreachable("no answer to a vote request in time"))?
            .map_err(|status| unreachable(status.message()))?;
        let response = response.into_inner();
        if let Some(silence) = response.leader_silence_ms
            && let Some(replica) = self.router.replica(ShardId(self.to.shard))
        {
            let (term, now) = (request.vote.leader_id.term, BootTime::now());
            replica.contact.record(term, self.node.0, silence, now);
        }
        wire::to_vote_response(response).map_err(network)
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotContent;

    /// openraft sends everything by [`RaftNetworkV2::stream_append`]; this is for completeness.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let peer = self.peer()?;
        let answer = append_stream::beat(&peer, &self.to, request, &self.leader);
        let answer = timeout(option.soft_ttl(), answer).await;
        answer
            .map_err(|_| unreachable("no answer in time"))?
            .map(|result| result.map_err(Into::into))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let to = self.to.clone();
            let floor = self.floor.clone();
            let leader = self.leader.clone();
            let peer = self.peer()?;
            let answers = if let Some(late) = &self.heartbeats
                && let Some(request) = input.next().await
            {
                let expected = request.prev_log_id;
                let beat = async move { append_stream::beat(&peer, &to, request, &leader).await };
                stream::iter(late.answer(expected, option.hard_ttl(), beat).await).boxed()
            } else {
                append_stream::open(peer, to, input, floor, leader)
            };
            Ok(answers.map_ok(|result| result.map_err(Into::into)).boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(replica) = self.router.replica(ShardId(self.to.shard))
            && election_round::is_under_way(&self.router, &replica).await
        {
            // A refusal with the lowest vote and no log changes nothing in Raft.
            return Ok(VoteResponse::new(Vote::new(0, 0), None, false));
        }
        self.ask_vote(&request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let replica = self.router.replica(ShardId(self.to.shard));
        let route = snapshot_send::Route {
            peer: self.peer()?,
            to: self.to.clone(),
            pace: self.router.peers().snapshot_pace(),
            replica: replica.ok_or_else(|| unreachable("the leader's replica is not open"))?,
        };
        snapshot_send::send(route, vote, snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Raft may be in a later term than whoever asked for the handover.
        let term = request.from_leader().leader_id.term;
        self.leader.confirmations.give_up_lease(term);
        if let Some(replica) = self.router.replica(ShardId(self.to.shard)) {
            replica.handover.begins(term, BootTime::now());
        }
        let mut client = self.peer()?.client();
        let asked = client.transfer_leader(wire::transfer(self.to.clone(), &request));
        let response = timeout(election_round::LONGEST, asked)
            .await
            .map_err(|_| unreachable("no answer to a hand-over in time"))?
            .map_err(|status| unreachable(status.message()))?;
        if response.into_inner().accepted {
            Ok(Ok(()))
        } else {
            Err(network(
                "the peer refused the hand-over: its log or vote differs",
            ))
        }
    }
}
