//! Answers a candidate's request for a vote, and a leader's offer of its leadership.
//!
//! Invariant: Raft sees neither unless the replica is [eligible](crate::replica::eligibility).

use lockstep_proto::raft::v2 as pb;
use openraft::{async_runtime::WatchReceiver as _, raft::TransferLeaderError};
use tonic::{Request, Response, Status};

use super::{PeerServer, malformed};
use crate::{
    cluster::election_round, net::peer::sender::Sender, process::boot_time::BootTime, raft::wire,
    replica::eligibility::Withheld, telemetry::metrics,
};

pub(super) async fn vote(
    server: &PeerServer,
    request: Request<pb::VoteRequest>,
) -> Result<Response<pb::VoteResponse>, Status> {
    let sender = Sender::of(&request);
    let mut request = request.into_inner();
    let replica = server.replica(request.to.take())?;
    server.admit(&sender, replica.shard, request.vote.as_ref())?;
    let pre_vote = request.pre_vote;
    let request = wire::to_vote_request(request).map_err(malformed)?;
    if let Some(withheld) = replica.eligibility.refuses(&request, BootTime::now()) {
        let (vote, mut last) = {
            let metrics = replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.last_applied)
        };
        tracing::info!(shard = %replica.shard, candidate = %request.vote, "no vote: {withheld}");
        if let Withheld::Shorter(reach) = withheld {
            last = Some(reach);
        }
        let refusal = openraft::raft::VoteResponse::new(vote, last, false);
        return Ok(Response::new(wire::vote_response(&refusal)));
    }
    let term = request.vote.leader_id.term;
    let response = if pre_vote {
        replica.raft.pre_vote(request).await
    } else {
        replica.raft.vote(request).await
    };
    let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut response = wire::vote_response(&response);
    if response.granted && !pre_vote {
        replica.voted_in(term);
        response.leader_silence_ms = Some(replica.contact.report(term, BootTime::now()));
    }
    Ok(Response::new(response))
}

pub(super) async fn take_over(
    server: &PeerServer,
    request: Request<pb::TransferLeaderRequest>,
) -> Result<Response<pb::TransferLeaderResponse>, Status> {
    let sender = Sender::of(&request);
    let mut request = request.into_inner();
    let replica = server.replica(request.to.take())?;
    server.admit(&sender, replica.shard, request.from.as_ref())?;
    let request = wire::to_transfer(request).map_err(malformed)?;
    let term = request.from_leader().leader_id.term;
    replica.handover.begins(term, BootTime::now());
    if !replica.eligibility.may_take_over() {
        return Ok(Response::new(pb::TransferLeaderResponse {
            accepted: false,
        }));
    }
    let router = server.router()?;
    let result = loop {
        let result = replica.raft.handle_transfer_leader(request.clone()).await;
        let result = result.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        // Raft waits only a fifth of the election timeout for the leader's last entries to be synced.
        let is_early = matches!(result, Err(TransferLeaderError::LogNotFlushed { .. }));
        if !is_early || !election_round::is_under_way(&router, &replica).await {
            break result;
        }
    };
    // The other voters are told too.
    if result.is_ok() && *request.to_node_id() == router.directory().me.0 {
        metrics::get().takeovers.inc();
    }
    Ok(Response::new(pb::TransferLeaderResponse {
        accepted: result.is_ok(),
    }))
}
