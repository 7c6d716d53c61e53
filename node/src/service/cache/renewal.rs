//! Asking homes for leases, and answering agents of other nodes.
//!
//! Invariant: who asks counts a lease from before it sent the question, so an answer may take as long as it will.

use std::time::Duration;

use futures::future::join_all;
use lockstep_model::{
    NodeId, ShardId, ShardTime,
    cache::{
        id::{AgentId, BootTime, CacheKey, LeaseNumber, NamespaceId, Term},
        lease::Renewal,
    },
};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;
use tonic::Status;

use super::{read_leases, reporting};
use crate::{
    net::peer::PeerClient,
    replica::capacity::ShortResource,
    service::{
        cache::coherence::{
            downlink::agent_of,
            home::{LeaseKind, LeaseRequest, Renewed},
            lease::Lease,
        },
        context::NodeContext,
    },
};

/// How long a home may wait until it can give a lease: less than the lease would last.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
/// How long an answer may take: about as long as calls wait. A renewal that comes after its end still serves the calls that
/// came before.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a node that stops waits for the others to hear of it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// How leases are renewed.
#[derive(Clone)]
pub(super) enum Leases {
    /// The homes are on this node.
    Here,
    /// They are on another.
    There {
        /// The node.
        node: NodeId,
        /// Over a connection that has nothing else to carry.
        client: PeerClient,
    },
}

impl Leases {
    /// Asks for leases, or for more of them; one answer for each, or none at all. Homes may wait as long as
    /// `patience` until they can give them.
    pub(super) async fn renew(
        &self,
        context: &NodeContext,
        requests: &[LeaseRequest],
        patience: Duration,
    ) -> Option<Vec<Renewed>> {
        let agent = context.cache.agent.id;
        // A name may stand for another namespace by now, while lines of the one that was deleted are still here.
        let mut known = context.cache.agent.namespaces();
        known.extend(context.cache.namespaces.ids());
        let known: Vec<_> = known.into_iter().collect();
        let asked = async {
            match self {
                Self::Here => {
                    let renew = |request| renew_here(context, agent, request, patience, &known);
                    let answers: Vec<_> = requests.iter().map(renew).collect();
                    Some(join_all(answers).await)
                }
                Self::There { node, client } => {
                    let request = pb::RenewCacheLeasesRequest {
                        leases: requests.iter().map(to_wire).collect(),
                        patience_ms: u64::try_from(patience.as_millis()).unwrap_or_default(),
                        namespaces: known.iter().map(|namespace| namespace.0).collect(),
                        ..to(context, *node)
                    };
                    let answer = client.clone().renew_cache_leases(request).await.ok()?;
                    Some(answer.into_inner().answers.into_iter().map(heard).collect())
                }
            }
        };
        timeout(ANSWER_TIMEOUT, asked).await.ok()?
    }

    /// Hands the homes the agent's reports. Their answers; none if they do not answer.
    pub(super) async fn report(
        &self,
        context: &NodeContext,
        reports: Vec<pb::CacheReport>,
    ) -> Option<Vec<pb::CacheCredit>> {
        match self {
            Self::Here => Some(reporting::serve(context, context.cache.agent.id, &reports)),
            Self::There { node, client } => {
                let request = pb::RenewCacheLeasesRequest {
                    reports,
                    ..to(context, *node)
                };
                let mut client = client.clone();
                let answer = timeout(ANSWER_TIMEOUT, client.renew_cache_leases(request)).await;
                Some(answer.ok()?.ok()?.into_inner().credits)
            }
        }
    }

    /// Asks the leaders for read leases. Those that they grant; none if they do not answer.
    pub(super) async fn renew_reads(
        &self,
        context: &NodeContext,
        read_leases: Vec<pb::ReadLeaseRequest>,
    ) -> Option<Vec<pb::ReadLease>> {
        let Self::There { node, client } = self else {
            return None;
        };
        let request = pb::RenewCacheLeasesRequest {
            read_leases,
            ..to(context, *node)
        };
        let answer = client.clone().renew_cache_leases(request).await;
        Some(answer.ok()?.into_inner().read_leases)
    }
}

/// An empty request of this node's agent to the homes on a node.
fn to(context: &NodeContext, node: NodeId) -> pb::RenewCacheLeasesRequest {
    let agent = context.cache.agent.id;
    pb::RenewCacheLeasesRequest {
        to: Some(context.peers().addressee(node, ShardId::META)),
        agent: Some(pb::CacheAgent {
            node_id: agent.node.0,
            incarnation: agent.incarnation,
        }),
        ..pb::RenewCacheLeasesRequest::default()
    }
}

/// Tells all nodes that this node's agent uses nothing any more: it has stopped, and no later home waits for it. Which of
/// them lead the shards that were just handed over may not be known here yet.
pub async fn leave(context: &NodeContext) {
    if !context.cache.agent.leases().any(Lease::is_wanted) {
        return;
    }
    let mut others = context.directory().nodes();
    others.retain(|other| other.node != context.directory().me);
    let told = others.into_iter().map(|other| async move {
        let node = other.node;
        let mut client = context.peers().apart(node, &other.peer_address).ok()?;
        let request = pb::RenewCacheLeasesRequest {
            leaves: true,
            ..to(context, node)
        };
        client.renew_cache_leases(request).await.ok()
    });
    // Who does not hear of it finds out by the lease.
    let _ = timeout(LEAVE_TIMEOUT, join_all(told)).await;
}

/// Asks the home of a shard on this node.
async fn renew_here(
    context: &NodeContext,
    agent: AgentId,
    request: &LeaseRequest,
    patience: Duration,
    known: &[NamespaceId],
) -> Renewed {
    match context.cache.homes.get(request.shard) {
        Some(home) => home.renew(agent, request, patience, known).await,
        None => Renewed::default(),
    }
}

/// Serves the agent of another node.
///
/// # Errors
/// If it does not say who it is.
pub async fn serve(
    context: &NodeContext,
    request: pb::RenewCacheLeasesRequest,
) -> Result<pb::RenewCacheLeasesResponse, Status> {
    let agent = agent_of(request.agent)?;
    if request.leaves {
        context.cache.homes.dismiss(agent);
        return Ok(pb::RenewCacheLeasesResponse::default());
    }
    let patience = Duration::from_millis(request.patience_ms).min(PATIENCE);
    let known = request.namespaces.iter().map(|id| NamespaceId(*id));
    let known: Vec<_> = known.collect();
    let leases: Vec<_> = request.leases.iter().map(from_wire).collect();
    let renew = |lease| renew_here(context, agent, lease, patience, &known);
    let answers: Vec<_> = leases.iter().map(renew).collect();
    let answers = join_all(answers).await.into_iter().map(told);
    Ok(pb::RenewCacheLeasesResponse {
        answers: answers.collect(),
        credits: reporting::serve(context, agent, &request.reports),
        read_leases: read_leases::serve(context, agent, &request.read_leases),
    })
}

/// A request for another node.
fn to_wire(request: &LeaseRequest) -> pb::CacheLease {
    let claims = request.claims.iter().map(|key| pb::CacheUsedKey {
        namespace_id: key.namespace().0,
        key: key.name().to_vec().into(),
    });
    pb::CacheLease {
        shard: request.shard.0,
        term: request.renewal.term.0,
        lease: request.renewal.lease.0,
        sent: request.renewal.sent.0,
        claims: claims.collect(),
        keep_alive: request.kind == LeaseKind::KeepAlive,
    }
}

/// A request of another node.
fn from_wire(lease: &pb::CacheLease) -> LeaseRequest {
    let key = |it: &pb::CacheUsedKey| CacheKey::long(NamespaceId(it.namespace_id), &it.key).ok();
    LeaseRequest {
        shard: ShardId(lease.shard),
        kind: match lease.keep_alive {
            true => LeaseKind::KeepAlive,
            false => LeaseKind::Renewal,
        },
        renewal: Renewal {
            term: Term(lease.term),
            lease: LeaseNumber(lease.lease),
            sent: BootTime(lease.sent),
        },
        claims: lease.claims.iter().filter_map(key).collect(),
    }
}

/// An answer for another node.
fn told(renewed: Renewed) -> pb::CacheLeaseAnswer {
    pb::CacheLeaseAnswer {
        term: renewed.term.map_or(0, |term| term.0),
        is_renewed: renewed.is_renewed,
        expiry_time_ms: renewed.time.0,
        refuses_growth: match renewed.no_room {
            Some(ShortResource::Disk) => "DISK_LOW".to_owned(),
            Some(ShortResource::Memory) => "MEMORY_LOW".to_owned(),
            None => String::new(),
        },
        full_namespaces: renewed.full.iter().map(|namespace| namespace.0).collect(),
        limited_namespaces: renewed
            .limited
            .iter()
            .map(|namespace| namespace.0)
            .collect(),
        gone_namespaces: renewed.gone.iter().map(|namespace| namespace.0).collect(),
        cut_off_namespaces: renewed
            .cut_off
            .iter()
            .map(|namespace| namespace.0)
            .collect(),
    }
}

/// An answer of another node.
fn heard(answer: pb::CacheLeaseAnswer) -> Renewed {
    let full = answer.full_namespaces.into_iter().map(NamespaceId);
    let limited = answer.limited_namespaces.into_iter().map(NamespaceId);
    let gone = answer.gone_namespaces.into_iter().map(NamespaceId);
    let cut_off = answer.cut_off_namespaces.into_iter().map(NamespaceId);
    Renewed {
        term: (answer.term != 0).then_some(Term(answer.term)),
        is_renewed: answer.is_renewed,
        time: ShardTime(answer.expiry_time_ms),
        no_room: match answer.refuses_growth.as_str() {
            "DISK_LOW" => Some(ShortResource::Disk),
            "MEMORY_LOW" => Some(ShortResource::Memory),
            _ => None,
        },
        full: full.collect(),
        limited: limited.collect(),
        gone: gone.collect(),
        cut_off: cut_off.collect(),
    }
}
