//! The agent's connection with the homes on one node: letters on one, leases on another, so that no value delays them.
//!
//! Invariant: a lease begins only once the homes reach the agent over the connection that it belongs to, and ends with
//! that.

use std::{
    collections::{BTreeSet, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{BoxStream, FuturesUnordered},
};
use lockstep_model::{
    Millis, NodeId, ShardId,
    cache::{
        lease::{RENEWAL, Renewal},
        line::HomeClock,
        message::{LineToAgent, LineToHome},
    },
};
use lockstep_proto::raft::v2 as pb;
use rand::RngExt as _;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    read_leases::keep_renewing,
    renewal::{Leases, PATIENCE},
    reporting::keep_reporting,
};
use crate::service::{
    cache::coherence::{
        downlink,
        home::{LeaseKind, LeaseRequest, Renewed},
        lease::Lease,
        message::Letter,
        now,
        outbox::{Outbox, Outgoing, outbox},
    },
    context::NodeContext,
};

/// Pause before a node is connected with again; half of it at least.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a connection may take to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Round trips that it gets on top of that: for TCP, TLS, and the stream.
const OPEN_ROUNDS: u32 = 3;
/// A lease with less time left is late: its last renewal has taken more than a quarter of a second.
const LATE: Millis = Millis(1_400);
/// Most bytes of claims in one request: about 100,000 short keys, which the home takes in within a fraction of a second.
const MAX_CLAIM_BYTES: usize = 4 << 20;

/// Keeps the agent connected with the homes that it uses, until cancelled.
pub async fn keep(context: Arc<NodeContext>, stop: CancellationToken) {
    let agent = &context.cache.agent;
    let mut changes = context.directory().watch_changes();
    let mut connected = BTreeSet::new();
    let mut uplinks = JoinSet::new();
    loop {
        let wanted = agent.wanted.notified();
        let leaders = agent.leases().filter(|lease| lease.is_wanted());
        let leaders = leaders.filter_map(|lease| context.directory().leader(lease.shard));
        for node in leaders.collect::<BTreeSet<_>>() {
            if connected.insert(node) {
                let uplink = Uplink::new(Arc::clone(&context), node);
                uplinks.spawn(async move {
                    uplink.run().await;
                    node
                });
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = wanted => {}
            _ = changes.changed() => {}
            Some(ended) = uplinks.join_next() => match ended {
                Ok(node) => {
                    connected.remove(&node);
                }
                // It panicked, and so does this: the node stops, and says so.
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
        }
    }
}

struct Uplink {
    context: Arc<NodeContext>,
    node: NodeId,
}

/// A connection that is open.
struct Connection {
    number: u64,
    out: Outbox<LineToHome>,
    letters: BoxStream<'static, Vec<Letter<LineToAgent>>>,
    leases: Leases,
}

/// What was asked for and with what patience, and the answers, if there are any.
type Answered = (Vec<LeaseRequest>, Duration, Option<Vec<Renewed>>);
/// Requests of one kind that share a message.
type Batch<'a> = (LeaseKind, Vec<(&'a Lease, Renewal)>);

impl Uplink {
    const fn new(context: Arc<NodeContext>, node: NodeId) -> Self {
        Self { context, node }
    }

    /// The leases from homes on this node.
    fn leases(&self) -> impl Iterator<Item = &Lease> {
        let leases = self.context.cache.agent.leases();
        leases.filter(|lease| {
            lease.is_wanted() && self.context.directory().leader(lease.shard) == Some(self.node)
        })
    }

    /// Until no home is on the node.
    async fn run(self) {
        while self.leases().next().is_some() {
            match self.connect().await {
                Ok(connection) => {
                    let number = connection.number;
                    self.serve(connection).await;
                    for lease in self.context.cache.agent.leases() {
                        lease.lost(number);
                    }
                }
                Err(status) => {
                    tracing::debug!(node = %self.node, %status, "the homes of cached keys cannot be reached");
                }
            }
            let jitter = rand::rng().random_range(0.5..1.0);
            sleep(PAUSE.mul_f64(jitter)).await;
        }
    }

    async fn connect(&self) -> Result<Connection, Status> {
        static OPENED: AtomicU64 = AtomicU64::new(1);
        let number = OPENED.fetch_add(1, Ordering::Relaxed);
        let (out, outgoing) = outbox();
        if self.node == self.context.directory().me {
            return Ok(self.connect_here(number, out, outgoing));
        }
        let directory = self.context.directory();
        let unknown = || Status::unavailable("the node is not known any more");
        let address = directory.node(self.node).ok_or_else(unknown)?.peer_address;
        let apart = || {
            let client = self.context.peers().apart(self.node, &address);
            client.map_err(|error| Status::internal(error.to_string()))
        };
        let agent = self.context.cache.agent.id;
        let first = pb::ExchangeCacheLinesRequest {
            to: Some(self.context.peers().addressee(self.node, ShardId::META)),
            agent: Some(pb::CacheAgent {
                node_id: agent.node.0,
                incarnation: agent.incarnation,
            }),
            messages: Vec::new(),
        };
        let requests = outgoing.into_stream().map(|letters| {
            let messages = letters.into_iter().map(Letter::into_wire).collect();
            pb::ExchangeCacheLinesRequest {
                messages,
                ..pb::ExchangeCacheLinesRequest::default()
            }
        });
        let requests = tokio_stream::once(first).chain(requests);
        let (mut client, mut for_leases) = (apart()?, apart()?);
        let opening = async {
            let mut answers = client.exchange_cache_lines(requests).await?.into_inner();
            // The homes reach the agent from now on.
            answers.message().await?;
            Ok::<_, Status>(answers)
        };
        // Both connections open at once: a new home serves nobody until every agent has asked it for a lease.
        let both = async { tokio::join!(opening, for_leases.probe(pb::ProbeRequest::default())).0 };
        let limit = self.context.router.health.allow(OPEN_TIMEOUT, OPEN_ROUNDS);
        let answers = timeout(limit, both).await;
        let answers = answers.map_err(|_| Status::unavailable("no answer in time"))??;
        let letters = answers.map(|answer| {
            let messages = answer.ok()?.messages;
            let letters = messages.iter().map(Letter::from_wire);
            letters.collect::<Result<Vec<_>, _>>().ok()
        });
        let letters = tokio_stream::StreamExt::map_while(letters, |letters| letters);
        Ok(Connection {
            number,
            out,
            letters: letters.boxed(),
            leases: Leases::There {
                node: self.node,
                client: for_leases,
            },
        })
    }

    fn connect_here(
        &self,
        number: u64,
        out: Outbox<LineToHome>,
        outgoing: Outgoing<LineToHome>,
    ) -> Connection {
        let agent = self.context.cache.agent.id;
        let (downlink, incoming) = self.context.cache.downlinks.open(agent);
        let letters = outgoing.into_stream().boxed();
        let cache = Arc::clone(&self.context.cache);
        tokio::spawn(async move {
            downlink::listen(cache, agent, letters).await;
            // Ends the connection, as it does between two nodes.
            drop(downlink);
        });
        Connection {
            number,
            out,
            letters: incoming.into_stream().boxed(),
            leases: Leases::Here,
        }
    }

    /// Carries letters and renews leases until the connection ends, or no home is on the node.
    async fn serve(&self, connection: Connection) {
        let Connection {
            number,
            out,
            mut letters,
            leases,
        } = connection;
        let listening = async {
            while let Some(letters) = letters.next().await {
                for letter in letters {
                    self.context.cache.agent.receive(letter);
                }
            }
        };
        let report = |reports| leases.report(&self.context, reports);
        let renew_reads = |requests| leases.renew_reads(&self.context, requests);
        tokio::select! {
            () = listening => {}
            never = keep_renewing(&self.context, self.node, renew_reads) => match never {},
            never = keep_reporting(&self.context, self.node, report) => match never {},
            () = self.renew(number, &out, &leases) => {}
        }
    }

    /// Begins leases as soon as there are homes, and renews them.
    async fn renew(&self, connection: u64, out: &Outbox<LineToHome>, leases: &Leases) {
        let agent = &self.context.cache.agent;
        let mut changes = self.context.directory().watch_changes();
        let mut ticks = interval(Duration::from_millis(RENEWAL.0) / 2);
        let mut is_due = false;
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut asked: FuturesUnordered<BoxFuture<'_, Answered>> = FuturesUnordered::new();
        // Those that are being begun, each by itself, so that none waits for another's home.
        let mut begun: HashSet<ShardId> = HashSet::new();
        loop {
            let wanted = agent.wanted.notified();
            let mut shards = 0;
            for lease in self.leases() {
                shards += 1;
                let is_open = {
                    let present = lease.read();
                    present.is_on(connection) && present.link.is_open(now())
                };
                if !is_open && begun.insert(lease.shard) {
                    let renewal = lease.renew(now(), agent.timing, connection, out);
                    let batch = (LeaseKind::Renewal, vec![(lease, renewal)]);
                    asked.push(Box::pin(self.ask(leases, batch, PATIENCE)));
                }
            }
            if shards == 0 {
                return;
            }
            tokio::select! {
                () = wanted => {}
                _ = changes.changed() => {}
                _ = ticks.tick() => {
                    is_due = !is_due;
                    for batch in self.batches(connection, out, is_due) {
                        asked.push(Box::pin(self.ask(leases, batch, Duration::ZERO)));
                    }
                }
                Some((requests, patience, answers)) = asked.next() => {
                    self.answered(&requests, answers);
                    if !patience.is_zero() {
                        requests.iter().for_each(|request| { begun.remove(&request.shard); });
                    }
                }
            }
        }
    }

    /// What is sent at a tick, whatever is still unanswered. A late lease is renewed at every tick, and kept alive too,
    /// because its renewals may come after its end. The timely ones have their own message, and wait for no late one.
    fn batches(&self, connection: u64, out: &Outbox<LineToHome>, is_due: bool) -> Vec<Batch<'_>> {
        let timing = self.context.cache.agent.timing;
        let (mut batches, mut timely, mut late) = (Vec::new(), Vec::new(), Vec::new());
        for lease in self.leases() {
            let link = lease.read().link.clone();
            let request = (lease, lease.renew(now(), timing, connection, out));
            if link.is_open(now().plus(LATE)) {
                timely.push(request);
            } else if link.is_alive(now()) {
                late.push(request);
            } else {
                // It may begin the lease, so it needs a whole message for its claims.
                batches.push((LeaseKind::KeepAlive, vec![request]));
            }
        }
        if is_due {
            batches.push((LeaseKind::Renewal, timely));
        }
        batches.push((LeaseKind::KeepAlive, late.clone()));
        batches.push((LeaseKind::Renewal, late));
        batches.retain(|(_, requests)| !requests.is_empty());
        batches
    }

    /// Takes answers in.
    fn answered(&self, requests: &[LeaseRequest], answers: Option<Vec<Renewed>>) {
        let agent = &self.context.cache.agent;
        let answers = answers.unwrap_or_default();
        for (request, answer) in requests.iter().zip(answers) {
            let Some(lease) = agent.lease(request.shard) else {
                continue;
            };
            // First, because who has the lease goes by what this says.
            for namespace in answer.gone {
                self.context.cache.namespaces.drop_gone(namespace);
                agent.forget(namespace);
            }
            self.context
                .cache
                .namespaces
                .drop_unlimited(&answer.limited);
            if let Some(term) = answer.term {
                lease.hear(term, answer.no_room, answer.full);
                lease.hear_of_redis(answer.cut_off);
                let (time, heard) = (answer.time, now());
                lease.hear_time(term, HomeClock { time, heard });
            }
            if !answer.is_renewed {
                continue;
            }
            self.context.cache.namespaces.heard(request.renewal.sent);
            let wakes = match request.kind {
                LeaseKind::Renewal => lease.renewed(now(), request.renewal, agent.timing),
                LeaseKind::KeepAlive => lease.kept_alive(request.renewal, agent.timing),
            };
            if wakes {
                agent.leased(request.shard);
            }
        }
    }

    async fn ask(
        &self,
        leases: &Leases,
        (kind, renewals): Batch<'_>,
        patience: Duration,
    ) -> Answered {
        let agent = &self.context.cache.agent;
        let claim_bytes = MAX_CLAIM_BYTES / renewals.len().max(1);
        let mut requests = Vec::with_capacity(renewals.len());
        for (lease, renewal) in renewals {
            let (shard, children) = (lease.shard, &agent.children);
            children
                .outwait(|lender| lender.clear_for(now(), shard, renewal.lease))
                .await;
            // Until the new lease is given nothing more is acknowledged, so the list is complete.
            let is_alive = lease.read().link.is_alive(now());
            let claims = match is_alive {
                true => Vec::new(),
                false => agent.claims(shard, claim_bytes),
            };
            requests.push(LeaseRequest {
                shard,
                kind,
                renewal,
                claims,
            });
        }
        let answers = leases.renew(&self.context, &requests, patience).await;
        if answers.iter().flatten().all(|answer| answer.term.is_none()) {
            // Whoever leads is not found, or not ready yet.
            sleep(PAUSE).await;
        }
        (requests, patience, answers)
    }
}
