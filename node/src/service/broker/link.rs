//! Carries a broker's events to its peers: directly, or through a third node if the direct way fails.
//!
//! Invariant: one request at a time is under way to each peer, and it is relayed at most once.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{NodeId, ShardId};
use lockstep_proto::raft::v2::{SendBrokerEventsRequest, SendBrokerEventsResponse};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{Broker, state::Sent};
use crate::cluster::router::Router;

/// How often an idle peer is probed while the cluster has subscribers, and an unreachable one always.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after all routes have failed, even if the peer calls meanwhile.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Enough for the largest request. The connection's keep-alive finds a dead peer sooner.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A node whose last health report is older is probably not reached directly.
const SILENCE: Duration = Duration::from_secs(1);
/// Clients wait for a late peer again once it answers within this time. They would pay every exchange of a slower one.
const QUICK_ANSWER: Duration = Duration::from_millis(250);
/// The nodes that are asked to relay before a peer counts as down.
const MAX_RELAYS: usize = 2;

/// Keeps a link to every other node until `stop`, and reads the stored settings for notifications.
pub async fn run(broker: Arc<Broker>, router: Arc<Router>, stop: CancellationToken) {
    let directory = router.directory();
    let mut changes = directory.watch_changes();
    let (mut linked, mut links) = (BTreeSet::from([directory.me]), FuturesUnordered::new());
    let mut loading = broker.load_notifications(&router).boxed().fuse();
    loop {
        let mut nodes: Vec<NodeId> = broker.state.lock().peers.keys().copied().collect();
        nodes.extend(directory.nodes().iter().map(|record| record.node));
        for node in nodes {
            if linked.insert(node) {
                links.push(link(&broker, &router, node));
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            _ = changes.changed() => {}
            Some(()) = links.next() => {}
            () = &mut loading => {}
        }
    }
}

/// Ends when the peer has left the cluster.
async fn link(broker: &Broker, router: &Router, node: NodeId) {
    let mut route = None;
    while !router.directory().was_removed(node) {
        // An event may wait for the exchange under way, and then takes its own.
        *broker.peer_wait.lock() = router.health.allow(super::PEER_WAIT, 2);
        if let Some(via) = route {
            let has_news = wait(broker, || broker.state.lock().has_news_for(node)).await;
            if !has_news && broker.state.lock().counts().all(|counts| counts.is_empty()) {
                continue;
            }
            let via = if via != node && is_heard(router, node) {
                node
            } else {
                via
            };
            route = exchange(broker, router, node, via, true)
                .await
                .then_some(via);
            continue;
        }
        route = find_route(broker, router, node).await;
        if let Some(via) = route {
            // The probe had no events. They go the same way, whatever the health reports suggest.
            if !exchange(broker, router, node, via, true).await {
                sleep(MIN_PAUSE).await;
            }
        } else {
            broker.state.lock().unreachable(node);
            broker.wake();
            sleep(MIN_PAUSE).await;
            wait(broker, || !broker.state.lock().is_down(node)).await;
        }
    }
    broker.state.lock().peers.remove(&node);
    broker.wake();
}

/// False if the condition does not hold within [`PROBE_INTERVAL`].
async fn wait(broker: &Broker, condition: impl Fn() -> bool + Send + Sync) -> bool {
    let holds = async {
        loop {
            let work = broker.work.notified();
            if condition() {
                return;
            }
            work.await;
        }
    };
    timeout(PROBE_INTERVAL, holds).await.is_ok()
}

fn is_heard(router: &Router, node: NodeId) -> bool {
    router
        .health
        .peer(node)
        .is_some_and(|peer| peer.silence < SILENCE)
}

/// The node through which a probe reaches the peer: the peer itself, if possible.
async fn find_route(broker: &Broker, router: &Router, node: NodeId) -> Option<NodeId> {
    let mut routes: Vec<NodeId> = router.health.peers().into_keys().collect();
    routes.retain(|via| *via != node && is_heard(router, *via));
    // Other relays get their turn next time.
    routes.sort_by_cached_key(|_| rand::random::<u32>());
    routes.truncate(MAX_RELAYS);
    routes.insert(
        if is_heard(router, node) {
            0
        } else {
            routes.len()
        },
        node,
    );
    for via in routes {
        if exchange(broker, router, node, via, false).await {
            return Some(via);
        }
    }
    None
}

/// True if the peer has answered.
async fn exchange(
    broker: &Broker,
    router: &Router,
    node: NodeId,
    via: NodeId,
    with_events: bool,
) -> bool {
    let (mut request, sent) = {
        let mut state = broker.state.lock();
        let request = if with_events {
            state.request(node)
        } else {
            state.probe(node)
        };
        let sent = Sent::of(&request, &state.backlog);
        (request, sent)
    };
    request.relay_to = (via != node).then_some(node.0);
    let began = Instant::now();
    let Ok(response) = call(router, via, request).await else {
        return false;
    };
    let is_quick = began.elapsed() <= router.health.allow(QUICK_ANSWER, 1);
    broker.state.lock().answered(node, sent, response, is_quick);
    broker.wake();
    true
}

async fn call(
    router: &Router,
    node: NodeId,
    mut request: SendBrokerEventsRequest,
) -> Result<SendBrokerEventsResponse, Status> {
    let unreachable = || Status::unavailable(format!("node {node} does not answer"));
    let record = router.directory().node(node).ok_or_else(unreachable)?;
    let peer = router
        .peers()
        .get(node, &record.peer_address)
        .map_err(|_| unreachable())?;
    request.to = Some(router.peers().addressee(node, ShardId::META));
    let mut client = peer.client();
    let answer = timeout(CALL_TIMEOUT, client.send_broker_events(request)).await;
    Ok(answer.map_err(|_| unreachable())??.into_inner())
}

/// Applies a peer's events, or relays them.
///
/// # Errors
/// If the request is outdated, or its destination does not answer.
pub async fn serve(
    broker: &Broker,
    router: &Router,
    mut request: SendBrokerEventsRequest,
) -> Result<SendBrokerEventsResponse, Status> {
    if let Some(node) = request.relay_to.take() {
        return call(router, NodeId(node), request).await;
    }
    let sender = NodeId(request.sender.unwrap_or_default().node_id);
    if sender == router.directory().me || router.directory().was_removed(sender) {
        return Err(Status::failed_precondition(
            "the sender is no peer of this node",
        ));
    }
    let events = request
        .events
        .iter()
        .filter_map(|it| it.event.as_ref())
        .collect();
    let (matches, _charge) = broker.matches(events).await;
    let response = broker.state.lock().receive(request, &matches);
    broker.wake();
    response.ok_or_else(|| Status::aborted("a later request has overtaken this one"))
}
