//! The peer service: what other nodes ask of this one.
//!
//! Invariant: a message takes effect only if it is addressed to this cluster, this node, and a
//! replica that is here.

mod addressee;
mod append;
mod consume;
mod election;
pub mod execute;
mod members_only;
mod replicate;

use std::{collections::BTreeSet, pin::Pin, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _};
use lockstep_model::{ClusterVersion, NodeId, Revision, cache::id::NamespaceId};
use lockstep_proto::raft::v2::{self as pb, peer_service_server::PeerService};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

pub use self::members_only::{MembersOnly, disconnect_removed};
use self::{append::append, replicate::Replicating};
use crate::{
    auth::Authorizer,
    cluster::{
        clock_sync, comparison, follow,
        formation::{Lobby, joining},
        health_monitor, older_copy, repair,
        replication::{kept_entries, snapshot_receive},
        router::Router,
        shard_state, status, tenants,
    },
    error::fault::Fault,
    net::{framing, peer::sender::Sender, served::Served, transport::origin::Remote},
    process::repoll::Repoll,
    raft::{together::together, wire},
    replica::members,
    service::{
        accounts::following,
        admin::{backup::frozen, cluster_version, nodes},
        broker,
        cache::{blocking, coherence::downlink, convert, direct, inspect, program, renewal},
        context::{EntryPoint, NodeContext},
        diagnostics,
        locks::changes::{relay, target::Target},
    },
};

/// How long answers to heartbeats gather for one message: shards answer within microseconds, unless
/// one of them installs a snapshot.
const TOGETHER: Duration = Duration::from_millis(5);

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Serves peers: before there is a cluster only [`Lobby`]'s calls, then all.
#[derive(Clone)]
pub struct PeerServer {
    lobby: Arc<Lobby>,
    entry: EntryPoint,
    authorizer: Authorizer,
}

impl PeerServer {
    /// The answer to a probe.
    #[must_use]
    pub fn describe(&self, request: pb::ProbeRequest) -> pb::ProbeResponse {
        let not_ready = self.entry.ready().err().unwrap_or_default();
        let caller = NodeId(request.node_id);
        let removed = self.router();
        let removed = removed.is_ok_and(|router| router.directory().was_removed(caller));
        let version = self.router().map(|router| router.directory().version());
        pb::ProbeResponse {
            removed,
            epoch: self.router().map_or(0, |router| router.copy_check.epoch()),
            resources: self.entry.resources(),
            cluster_version: version.map_or(0, |version| version.0),
            ..self.lobby.probe(not_ready)
        }
    }

    /// A server at this way in.
    #[must_use]
    pub fn new(lobby: Arc<Lobby>, entry: EntryPoint, authorizer: Authorizer) -> Self {
        Self {
            authorizer,
            lobby,
            entry,
        }
    }

    fn router(&self) -> Result<Arc<Router>, Status> {
        Ok(self.entry.router()?)
    }

    fn context(&self) -> Result<Arc<NodeContext>, Status> {
        Ok(self.entry.context()?)
    }
}

#[tonic::async_trait]
impl PeerService for PeerServer {
    type ReplicateStream = Repoll<Replicating>;
    type HeartbeatStream = Answers<pb::HeartbeatResponse>;
    type ConsumePartitionStream = framing::Bypassed<pb::ConsumePartitionResponse>;
    type ExchangeCacheLinesStream = ReceiverStream<Result<pb::ExchangeCacheLinesResponse, Status>>;
    type AwaitCacheKeysStream = blocking::Notices;
    type RunCacheProgramsStream = Answers<pb::RunCacheProgramsResponse>;
    type ReadCacheKeysStream = Answers<pb::ReadCacheKeysResponse>;
    type ExecuteStream = Repoll<Served<pb::ExecuteResponse>>;
    type FreezeShardStream = framing::Bypassed<pb::FreezeShardResponse>;
    type ReadShardStream = shard_state::Parts;
    type WatchShardStream = framing::Bypassed<pb::WatchShardResponse>;
    type FollowStream = ReceiverStream<Result<pb::FollowResponse, Status>>;

    async fn replicate(
        &self,
        request: Request<Streaming<pb::ReplicateRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        let sender = Sender::of(&request);
        let answers = Repoll::new(Replicating::new(self.clone(), sender, request.into_inner()));
        Ok(Response::new(answers))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::HeartbeatRequest>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        let server = self.clone();
        let sender = Sender::of(&request);
        let heartbeats = request.into_inner().heartbeats;
        let leaders = heartbeats.iter().filter_map(|one| Some(one.vote?.node_id));
        let leaders: BTreeSet<_> = leaders.collect();
        if let Ok(router) = self.router() {
            let mut leaders = leaders.into_iter();
            leaders.try_for_each(|leader| sender.is(leader, router.directory()))?;
        }
        let heartbeats = heartbeats.into_iter();
        let answers = (0_u32..).zip(heartbeats).map(move |(place, heartbeat)| {
            let answer = append(&server, heartbeat, &mut || ());
            async move {
                let answer = Some(answer.await);
                pb::HeartbeatAnswer { place, answer }
            }
        });
        let answers = together(answers.collect(), TOGETHER);
        let messages = answers.map(|answers| Ok(pb::HeartbeatResponse { answers }));
        Ok(Response::new(Box::pin(messages)))
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        election::vote(self, request).await
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        election::take_over(self, request).await
    }

    async fn get_snapshot_offset(
        &self,
        request: Request<pb::GetSnapshotOffsetRequest>,
    ) -> Result<Response<pb::GetSnapshotOffsetResponse>, Status> {
        let head = request.into_inner().head;
        let head = head.ok_or_else(|| malformed(wire::Missing("head")))?;
        let replica = self.replica(head.to.clone())?;
        let offset = snapshot_receive::offset(&self.context()?.storage, &replica, &head).await?;
        Ok(Response::new(pb::GetSnapshotOffsetResponse { offset }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::InstallSnapshotRequest>>,
    ) -> Result<Response<pb::InstallSnapshotResponse>, Status> {
        let sender = Sender::of(&request);
        let mut parts = request.into_inner();
        let head = snapshot_receive::head(&mut parts).await?;
        let replica = self.replica(head.to.clone())?;
        self.admit(&sender, replica.shard, head.vote.as_ref())?;
        let node = self.context()?;
        snapshot_receive::fits(&head, node.memory.limit())?;
        let refusal = replica.refuses_snapshot(head.total_bytes);
        refusal.map_or(Ok(()), |why| Err(Status::resource_exhausted(why)))?;
        let vote = snapshot_receive::install(&node.storage, replica, head, parts).await?;
        let vote = Some(wire::vote(&vote));
        Ok(Response::new(pb::InstallSnapshotResponse { vote }))
    }

    async fn get_kept_entry(
        &self,
        request: Request<pb::GetKeptEntryRequest>,
    ) -> Result<Response<pb::GetKeptEntryResponse>, Status> {
        let replica = self.replica(request.into_inner().to)?;
        let held = kept_entries::held(&self.context()?.storage, &replica).await?;
        Ok(Response::new(held))
    }

    async fn keep_entries(
        &self,
        request: Request<Streaming<pb::KeepEntriesRequest>>,
    ) -> Result<Response<pb::KeepEntriesResponse>, Status> {
        let mut messages = request.into_inner();
        let Some(mut first) = messages.message().await? else {
            return Ok(Response::new(pb::KeepEntriesResponse {}));
        };
        let replica = self.replica(first.to.take())?;
        let storage = Arc::clone(&self.context()?.storage);
        kept_entries::receive(&storage, replica.shard, first, messages).await?;
        Ok(Response::new(pb::KeepEntriesResponse {}))
    }

    async fn read_entry(
        &self,
        request: Request<pb::ReadEntryRequest>,
    ) -> Result<Response<pb::ReadEntryResponse>, Status> {
        let pb::ReadEntryRequest { to, index } = request.into_inner();
        repair::serve_entry(self.replica(to)?, index).await
    }

    async fn prepare_rebuild(
        &self,
        request: Request<pb::PrepareRebuildRequest>,
    ) -> Result<Response<pb::PrepareRebuildResponse>, Status> {
        let sender = Sender::of(&request);
        let pb::PrepareRebuildRequest { to, node_id } = request.into_inner();
        sender.is(node_id, self.router()?.directory())?;
        repair::serve_rebuild(self.replica(to)?, node_id).await
    }

    async fn describe_replica(
        &self,
        request: Request<pb::DescribeReplicaRequest>,
    ) -> Result<Response<pb::DescribeReplicaResponse>, Status> {
        let (shard, node) = (self.addressed(request.into_inner().to)?, self.context()?);
        let described = older_copy::describe(&node.router, &node.storage, shard).await?;
        Ok(Response::new(described))
    }

    async fn exchange_acknowledged(
        &self,
        request: Request<pb::ExchangeAcknowledgedRequest>,
    ) -> Result<Response<pb::ExchangeAcknowledgedResponse>, Status> {
        let (sender, mut request) = (Sender::of(&request), request.into_inner());
        self.addressed(request.to.take())?;
        let router = self.router()?;
        sender.is(request.node_id, router.directory())?;
        Ok(Response::new(older_copy::answer(&router, &request)))
    }

    async fn compare_shard(
        &self,
        request: Request<pb::CompareShardRequest>,
    ) -> Result<Response<pb::CompareShardResponse>, Status> {
        let (replica, node) = (self.replica(request.into_inner().to)?, self.context()?);
        let comparison = Some(comparison::now(&node, &node.storage, &replica).await?);
        Ok(Response::new(pb::CompareShardResponse { comparison }))
    }

    async fn get_digest(
        &self,
        request: Request<pb::GetDigestRequest>,
    ) -> Result<Response<pb::GetDigestResponse>, Status> {
        let pb::GetDigestRequest { to, index } = request.into_inner();
        let (replica, node) = (self.replica(to)?, self.context()?);
        let digest = comparison::digest(&node.storage, &replica, index).await?;
        Ok(Response::new(digest))
    }

    async fn report_verdict(
        &self,
        request: Request<pb::ReportVerdictRequest>,
    ) -> Result<Response<pb::ReportVerdictResponse>, Status> {
        let pb::ReportVerdictRequest { to, comparison } = request.into_inner();
        let (replica, node) = (self.replica(to)?, self.context()?);
        let comparison = comparison.unwrap_or_default();
        comparison::accept(&node, &node.storage, &replica, &comparison).await;
        Ok(Response::new(pb::ReportVerdictResponse {}))
    }

    async fn consume_partition(
        &self,
        request: Request<Streaming<pb::ConsumePartitionRequest>>,
    ) -> Result<Response<Self::ConsumePartitionStream>, Status> {
        let body = consume::serve(self.clone(), request.into_inner());
        Ok(framing::bypass(body))
    }

    async fn await_cache_keys(
        &self,
        request: Request<Streaming<pb::AwaitCacheKeysRequest>>,
    ) -> Result<Response<Self::AwaitCacheKeysStream>, Status> {
        let mut reports = request.into_inner();
        let mut first = reports.message().await?.unwrap_or_default();
        self.addressed(first.to.take())?;
        blocking::serve(&self.context()?, &first, reports).map(Response::new)
    }

    async fn exchange_cache_lines(
        &self,
        request: Request<Streaming<pb::ExchangeCacheLinesRequest>>,
    ) -> Result<Response<Self::ExchangeCacheLinesStream>, Status> {
        let sender = Sender::of(&request);
        let mut requests = request.into_inner();
        let server = self.clone();
        let (answers, outgoing) = downlink::answers();
        tokio::spawn(async move {
            let served = async {
                let Some(mut first) = requests.message().await? else {
                    return Ok(());
                };
                server.addressed(first.to.take())?;
                let node = server.context()?;
                let agent = first.agent.unwrap_or_default();
                sender.is(agent.node_id, node.directory())?;
                let cache = Arc::clone(&node.cache);
                downlink::serve(cache, first, requests, answers.clone()).await
            };
            if let Err(status) = served.await {
                let _ = answers.send(Err(status)).await;
            }
        });
        Ok(Response::new(outgoing))
    }

    async fn renew_cache_leases(
        &self,
        request: Request<pb::RenewCacheLeasesRequest>,
    ) -> Result<Response<pb::RenewCacheLeasesResponse>, Status> {
        let sender = Sender::of(&request);
        let mut request = request.into_inner();
        self.addressed(request.to.take())?;
        let node = self.context()?;
        let agent = request.agent.unwrap_or_default();
        sender.is(agent.node_id, node.directory())?;
        let answers = renewal::serve(&node, request).await?;
        Ok(Response::new(answers))
    }

    async fn run_cache_programs(
        &self,
        request: Request<Streaming<pb::RunCacheProgramsRequest>>,
    ) -> Result<Response<Self::RunCacheProgramsStream>, Status> {
        let mut requests = request.into_inner();
        self.addressed(requests.message().await?.and_then(|first| first.to))?;
        Ok(Response::new(program::serve(self.context()?, requests)))
    }

    async fn read_cache_keys(
        &self,
        request: Request<Streaming<pb::ReadCacheKeysRequest>>,
    ) -> Result<Response<Self::ReadCacheKeysStream>, Status> {
        let mut requests = request.into_inner();
        self.addressed(requests.message().await?.and_then(|first| first.to))?;
        Ok(Response::new(direct::serve(self.context()?, requests)))
    }

    async fn write_cache_back(
        &self,
        request: Request<pb::WriteCacheBackRequest>,
    ) -> Result<Response<pb::WriteCacheBackResponse>, Status> {
        let request = request.into_inner();
        self.addressed(request.to)?;
        let agent = Arc::clone(&self.context()?.cache.agent);
        let written = agent.write_back(Some(NamespaceId(request.namespace_id)));
        written.await.map_err(Fault::from)?;
        Ok(Response::new(pb::WriteCacheBackResponse {}))
    }

    async fn list_queue_clients(
        &self,
        request: Request<pb::ListQueueClientsRequest>,
    ) -> Result<Response<pb::ListQueueClientsResponse>, Status> {
        let request = request.into_inner();
        self.addressed(request.to)?;
        let queue = lockstep_model::queue::id::QueueId(request.queue_id);
        let consumers = self.entry.connected().of(queue);
        Ok(Response::new(pb::ListQueueClientsResponse { consumers }))
    }

    async fn list_redis_clients(
        &self,
        request: Request<pb::ListRedisClientsRequest>,
    ) -> Result<Response<pb::ListRedisClientsResponse>, Status> {
        let pb::ListRedisClientsRequest { to, user, ids } = request.into_inner();
        self.addressed(to)?;
        let lines = self.entry.connected().of_redis(user.as_deref(), &ids);
        Ok(Response::new(pb::ListRedisClientsResponse { lines }))
    }

    async fn diagnose(
        &self,
        request: Request<pb::DiagnoseRequest>,
    ) -> Result<Response<pb::DiagnoseResponse>, Status> {
        let pb::DiagnoseRequest { to, question } = request.into_inner();
        self.addressed(to)?;
        let answer = diagnostics::local::answer(&self.entry, question).await?;
        Ok(Response::new(answer))
    }

    async fn inspect_cache_line(
        &self,
        request: Request<pb::InspectCacheLineRequest>,
    ) -> Result<Response<pb::InspectCacheLineResponse>, Status> {
        let request = request.into_inner();
        self.addressed(request.to)?;
        let key = convert::key("", NamespaceId(request.namespace_id), &request.key)?;
        let seen = inspect::look_here(&*self.context()?, &key);
        Ok(Response::new(seen))
    }

    async fn execute(
        &self,
        request: Request<Streaming<pb::ExecuteRequest>>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let router = self.router()?;
        let server = self.clone();
        let check = move |to| server.addressed(to).map(|_| ());
        let answers = Repoll::new(execute::serve(router, check, request.into_inner()));
        Ok(Response::new(answers))
    }

    async fn send_broker_events(
        &self,
        request: Request<pb::SendBrokerEventsRequest>,
    ) -> Result<Response<pb::SendBrokerEventsResponse>, Status> {
        let (node, mut request) = (self.context()?, request.into_inner());
        self.addressed(request.to.take())?;
        let served = broker::link::serve(&node.broker, &node, request).await?;
        Ok(Response::new(served))
    }

    async fn refresh_accounts(
        &self,
        _: Request<pb::RefreshAccountsRequest>,
    ) -> Result<Response<pb::RefreshAccountsResponse>, Status> {
        following::catch_up(&*self.router()?, &self.authorizer).await?;
        Ok(Response::new(pb::RefreshAccountsResponse {}))
    }

    async fn probe(
        &self,
        request: Request<pb::ProbeRequest>,
    ) -> Result<Response<pb::ProbeResponse>, Status> {
        Ok(Response::new(self.describe(request.into_inner())))
    }

    async fn found(
        &self,
        request: Request<pb::FoundRequest>,
    ) -> Result<Response<pb::FoundResponse>, Status> {
        self.lobby.found(request.into_inner()).await?;
        Ok(Response::new(pb::FoundResponse {}))
    }

    async fn prepare_cluster_version(
        &self,
        request: Request<pb::PrepareClusterVersionRequest>,
    ) -> Result<Response<pb::PrepareClusterVersionResponse>, Status> {
        let request = request.into_inner();
        self.addressed(request.to)?;
        cluster_version::prepare_here(&*self.context()?, ClusterVersion(request.version)).await?;
        Ok(Response::new(pb::PrepareClusterVersionResponse {}))
    }

    async fn replica_status(
        &self,
        _request: Request<pb::ReplicaStatusRequest>,
    ) -> Result<Response<pb::ReplicaStatusResponse>, Status> {
        Ok(Response::new(status::for_peer(&*self.router()?)))
    }

    async fn get_health(
        &self,
        request: Request<pb::GetHealthRequest>,
    ) -> Result<Response<pb::GetHealthResponse>, Status> {
        self.addressed(request.into_inner().to)?;
        Ok(Response::new(health_monitor::answer(&*self.router()?)))
    }

    async fn get_tenant_memory(
        &self,
        request: Request<pb::GetTenantMemoryRequest>,
    ) -> Result<Response<pb::GetTenantMemoryResponse>, Status> {
        let (memory, request) = (self.entry.memory(), request.into_inner());
        self.addressed(request.to)?;
        Ok(Response::new(tenants::report(memory, &request.shards)))
    }

    async fn resume_leadership(
        &self,
        request: Request<pb::ResumeLeadershipRequest>,
    ) -> Result<Response<pb::ResumeLeadershipResponse>, Status> {
        self.addressed(request.into_inner().to)?;
        self.router()?.health.set_avoids_leadership(false);
        Ok(Response::new(pb::ResumeLeadershipResponse {}))
    }

    async fn join(
        &self,
        request: Request<pb::JoinRequest>,
    ) -> Result<Response<pb::JoinResponse>, Status> {
        let router = self.router()?;
        let remote = Remote::of(request.extensions());
        let request = request.into_inner();
        remote.origin.is_node(Some(&request.name))?;
        if let Some(fingerprint) = remote.fingerprint {
            joining::check_certificate(&router, fingerprint).await?;
        }
        let (name, address) = (request.name.clone(), request.peer_address.clone());
        let joined = joining::admit(&router, self.lobby.storage(), request).await?;
        self.authorizer.record_join(&remote, &name, &address);
        Ok(Response::new(joined))
    }

    async fn follow(
        &self,
        request: Request<pb::FollowRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let news = follow::serve(self.router()?, request.into_inner().revision);
        Ok(Response::new(news))
    }

    async fn read_clock(
        &self,
        request: Request<pb::ReadClockRequest>,
    ) -> Result<Response<pb::ReadClockResponse>, Status> {
        let replica = self.replica(request.into_inner().to)?;
        Ok(Response::new(clock_sync::reading(&replica)))
    }

    async fn change_replicas(
        &self,
        request: Request<pb::ChangeReplicasRequest>,
    ) -> Result<Response<pb::ChangeReplicasResponse>, Status> {
        let request = request.into_inner();
        let replica = self.replica(request.to)?;
        members::change(&replica, request.members_index, request.change)
            .await
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(pb::ChangeReplicasResponse {}))
    }

    async fn hand_over(
        &self,
        request: Request<pb::HandOverRequest>,
    ) -> Result<Response<pb::HandOverResponse>, Status> {
        let request = request.into_inner();
        let done = nodes::here(&*self.router()?, request.shard, request.to_node_id).await;
        Ok(Response::new(pb::HandOverResponse {
            transferred: nodes::numbers(&done.transferred),
            kept: nodes::numbers(&done.kept),
        }))
    }

    async fn read_shard(
        &self,
        request: Request<pb::ReadShardRequest>,
    ) -> Result<Response<Self::ReadShardStream>, Status> {
        let replica = self.replica(request.into_inner().to)?;
        let router = self.router()?;
        let parts = shard_state::of_replica(&replica, &router.states).await;
        Ok(Response::new(parts.map_err(execute::status_of)?))
    }

    async fn freeze_shard(
        &self,
        request: Request<Streaming<pb::FreezeShardRequest>>,
    ) -> Result<Response<Self::FreezeShardStream>, Status> {
        let (node, server, steps) = (self.context()?, self.clone(), request.into_inner());
        let replica = move |to| server.replica(Some(to));
        let answers = frozen::serve(node, replica, steps);
        Ok(framing::bypass(framing::encode(answers)))
    }

    async fn watch_shard(
        &self,
        request: Request<pb::WatchShardRequest>,
    ) -> Result<Response<Self::WatchShardStream>, Status> {
        let request = request.into_inner();
        let replica = self.replica(request.to)?;
        let target = Target::from_wire(request.target)
            .ok_or_else(|| Status::invalid_argument("a watch without a target"))?;
        let after = request.after.map(Revision);
        let floor = Revision(request.at_least);
        let news = relay::serve(self.router()?, replica, target, after, floor);
        Ok(framing::bypass(framing::encode(news)))
    }
}

fn malformed(missing: wire::Missing) -> Status {
    Status::invalid_argument(missing.to_string())
}
