//! A consumer's connection to one partition, which follows the lead of its shard.
//!
//! Invariant: an order that was given for one connection never reaches another: the credit in it went with the first.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use lockstep_model::{
    NodeId, ShardId,
    queue::{
        command::SqsMode,
        id::{ConsumerEpoch, ConsumerId, DeliveryNumber, PartitionNumber},
    },
};
use lockstep_proto::raft::v2::{
    self as wire, consume_partition_request::Request, consume_partition_response::Response,
};
use rand::RngExt as _;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Status, body::Body};
use tonic_types::StatusExt as _;

use crate::{
    auth::charged,
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    net::framing,
    process::memory::Buffers,
    service::queues::{definitions::Queue, partition, propagate},
};

/// Pause before the same leader is tried again; half of it at least.
const PAUSE: Duration = Duration::from_millis(100);
/// Requests that wait for the connection: credit, which is rare.
const REQUESTS_AHEAD: usize = 64;
/// Answers that wait for the consumer.
const ANSWERS_AHEAD: usize = 4;
/// The method that serves a partition to another node.
const PATH: &str = "/lockstep.raft.v2.PeerService/ConsumePartition";

/// What a consumer tells a partition.
pub(super) struct Order {
    /// By which connection.
    pub(super) connection: u64,
    pub(super) request: Request,
}

/// What a consumer hears of a partition.
pub(super) enum LinkEvent {
    /// The partition serves it.
    Attached {
        connection: u64,
        epoch: ConsumerEpoch,
        /// The deliveries that the consumer has of it.
        leased: BTreeSet<DeliveryNumber>,
        /// The last of them, if it has not come yet and is sent again.
        missed: Option<DeliveryNumber>,
    },
    /// The connection is lost; the next one is looked for.
    Detached,
    /// Partitions that have not answered yet are not waited for any more.
    Overdue,
    /// The partition will not serve it.
    Refused(Fault),
    /// The partition says so.
    Answer {
        epoch: ConsumerEpoch,
        response: Response,
    },
}

/// See the module.
pub(super) struct Link {
    pub(super) router: Arc<Router>,
    pub(super) buffers: Buffers,
    pub(super) queue: Arc<Queue>,
    pub(super) partition: PartitionNumber,
    /// The partition's place among the queue's.
    pub(super) place: usize,
    pub(super) consumer: ConsumerId,
    pub(super) epoch: ConsumerEpoch,
    /// The last delivery that came.
    pub(super) last: DeliveryNumber,
    pub(super) standing: u32,
    pub(super) sqs: Option<SqsMode>,
    pub(super) told: mpsc::Sender<(usize, LinkEvent)>,
}

type Requests = mpsc::Sender<wire::ConsumePartitionRequest>;
type Answers = ReceiverStream<Result<wire::ConsumePartitionResponse, Status>>;

impl Link {
    /// Until the consumer is gone.
    pub(super) async fn run(mut self, mut orders: mpsc::UnboundedReceiver<Order>) {
        let shard = self.queue.shard_of(self.partition);
        let Some(mut leaders) = self.router.directory().watch_leader(shard) else {
            return;
        };
        for connection in 1.. {
            let leader = *leaders.borrow_and_update();
            let status = match leader {
                Some(leader) => {
                    // A leader that is cut off closes nothing.
                    let mut follow = leaders.clone();
                    let deposed = async move {
                        let other = follow.wait_for(|now| now.is_some_and(|now| now != leader));
                        drop(other.await);
                        Status::unavailable("another node leads the shard")
                    };
                    let mut deposed = pin!(deposed);
                    let connected = tokio::select! {
                        connected = self.connect(shard, leader) => connected,
                        status = &mut deposed => Err(status),
                    };
                    match connected {
                        Ok(stream) => self.pump(connection, stream, &mut orders, deposed).await,
                        Err(status) => status,
                    }
                }
                None => Status::unavailable("nobody is known to lead the shard"),
            };
            if !self.tell(LinkEvent::Detached).await {
                return;
            }
            if let Some(fault) = self.refusal(shard, &status).await {
                self.tell(LinkEvent::Refused(fault)).await;
                return;
            }
            let jitter = rand::rng().random_range(0.5..1.0);
            let _same_leader = timeout(PAUSE.mul_f64(jitter), leaders.changed()).await;
        }
    }

    async fn tell(&self, event: LinkEvent) -> bool {
        self.told.send((self.place, event)).await.is_ok()
    }

    /// Why it will never be served; none if it may be.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "every other refusal may pass"
    )]
    async fn refusal(&self, shard: ShardId, status: &Status) -> Option<Fault> {
        let reason = status.get_details_error_info()?.reason;
        match Reason::parse(&reason)? {
            // The shard has not heard of the queue.
            Reason::QueueNotReady => {
                let told = propagate::tell_shard(&self.router, &self.queue.record, shard);
                told.await
                    .err()
                    .filter(|fault| fault.reason == Reason::QueueGone)
            }
            Reason::QueueGone => {
                let words = status.message();
                Some(Fault::new(Code::NotFound, Reason::QueueGone, words))
            }
            Reason::ConsumerReplaced => {
                let words = status.message();
                Some(Fault::unavailable(Reason::ConsumerReplaced, words))
            }
            Reason::TooManyConsumers => {
                let words = status.message();
                Some(Fault::new(
                    Code::ResourceExhausted,
                    Reason::TooManyConsumers,
                    words,
                ))
            }
            _ => None,
        }
    }

    async fn connect(&self, shard: ShardId, leader: NodeId) -> Result<(Requests, Answers), Status> {
        let directory = self.router.directory();
        let unknown = || Status::unavailable("nobody is known to lead the shard");
        let attach = wire::AttachConsumer {
            to: Some(self.router.peers().addressee(leader, shard)),
            queue_id: self.queue.record.queue.0,
            partition: self.partition.0,
            consumer_id: self.consumer.0,
            epoch: self.epoch.0,
            last_delivery: self.last.0,
            standing_credit: self.standing,
            is_sqs: self.sqs.is_some(),
            is_fifo: self.sqs == Some(SqsMode::Fifo),
        };
        let (requests, outgoing) = mpsc::channel(REQUESTS_AHEAD);
        let outgoing = ReceiverStream::new(outgoing);
        let (answers, incoming) = mpsc::channel(ANSWERS_AHEAD);
        if leader == directory.me {
            let replica = self.router.replica(shard).ok_or_else(unknown)?;
            tokio::spawn(async move {
                if let Err(status) = partition::serve(replica, attach, outgoing, &answers).await {
                    let _ = answers.send(Err(status)).await;
                }
            });
            return Ok((requests, ReceiverStream::new(incoming)));
        }
        let node = directory.node(leader).ok_or_else(unknown)?;
        let peer = self.router.peers().get(leader, &node.peer_address);
        let channel = peer
            .map_err(|error| Status::internal(error.to_string()))?
            .consumers();
        let first = wire::ConsumePartitionRequest {
            request: Some(Request::Attach(attach)),
        };
        let request = framing::request(PATH, tokio_stream::once(first).chain(outgoing));
        let body = framing::call(channel, request).await?;
        let forwarding = forward(body, self.buffers.clone(), answers);
        tokio::spawn(self.queue.crowd.run(Box::pin(forwarding)));
        Ok((requests, ReceiverStream::new(incoming)))
    }

    /// Carries orders and answers until the connection ends, and says how. Answers are read while orders wait for
    /// room: the shard's leader takes no orders while its answers are not read.
    async fn pump(
        &mut self,
        connection: u64,
        (requests, mut answers): (Requests, Answers),
        orders: &mut mpsc::UnboundedReceiver<Order>,
        mut deposed: impl Future<Output = Status> + Unpin,
    ) -> Status {
        let ended = || Status::unavailable("the connection has ended");
        loop {
            let next = async {
                let room = requests.reserve().await.ok()?;
                Some((orders.recv().await?, room))
            };
            tokio::select! {
                answer = answers.next() => {
                    let response = match answer {
                        Some(Ok(answer)) => answer.response,
                        Some(Err(status)) => return status,
                        None => return ended(),
                    };
                    let event = match response {
                        Some(Response::Attached(attached)) => {
                            self.attached(&attached);
                            let leased: BTreeSet<_> = attached.leased.into_iter().map(DeliveryNumber).collect();
                            let missed = leased.last().copied().filter(|last| *last > self.last);
                            LinkEvent::Attached { connection, epoch: self.epoch, leased, missed }
                        }
                        Some(mut response) => {
                            if !keep_new(&mut response, &mut self.last) {
                                continue;
                            }
                            LinkEvent::Answer { epoch: self.epoch, response }
                        }
                        None => continue,
                    };
                    if !self.tell(event).await {
                        return ended();
                    }
                }
                status = &mut deposed => return status,
                next = next => match next {
                    Some((order, room)) if order.connection == connection => {
                        room.send(wire::ConsumePartitionRequest { request: Some(order.request) });
                    }
                    Some(_) => {}
                    None => return ended(),
                },
            }
        }
    }

    fn attached(&mut self, attached: &wire::ConsumerAttached) {
        let epoch = ConsumerEpoch(attached.epoch);
        if epoch != self.epoch {
            self.epoch = epoch;
            self.last = DeliveryNumber(0);
        }
    }
}

/// Hands on the answers of a partition on another node, and charges their bodies for as long as the last of them lives.
async fn forward(body: Body, buffers: Buffers, answers: partition::Answers) {
    let room = buffers.stream_allowance();
    let mut stream = framing::decode_paced::<wire::ConsumePartitionResponse>(body, buffers);
    while let Some(mut answer) = stream.next().await {
        if let Ok(answer) = &mut answer
            && let Some(Response::Deliveries(all)) = &mut answer.response
        {
            let bytes: usize = all.deliveries.iter().map(|one| one.body.len()).sum();
            let charge = room
                .received(bytes + all.deliveries.len() * partition::DELIVERY_BYTES)
                .await;
            if let Some(last) = all.deliveries.last_mut() {
                last.body = charged(std::mem::take(&mut last.body), charge);
            }
        }
        if answers.send(answer).await.is_err() {
            return;
        }
    }
}

/// Drops the deliveries up to `last`, and moves it on. False if nothing is left to tell.
///
/// An attach that was given up can still be applied after a later one. The partition then sends again what the consumer
/// had not received when it first asked.
fn keep_new(response: &mut Response, last: &mut DeliveryNumber) -> bool {
    let Response::Deliveries(all) = response else {
        return true;
    };
    all.deliveries.retain(|delivery| delivery.number > last.0);
    if let Some(newest) = all.deliveries.last() {
        *last = DeliveryNumber(newest.number);
    }
    !all.deliveries.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliveries(numbers: &[u64]) -> Response {
        let numbered = |number: &u64| wire::PartitionDelivery {
            number: *number,
            ..wire::PartitionDelivery::default()
        };
        let deliveries = numbers.iter().map(numbered).collect();
        Response::Deliveries(wire::PartitionDeliveries { deliveries })
    }

    #[test]
    fn what_a_late_attach_sends_again_is_dropped() {
        let (mut response, mut last) = (deliveries(&[1, 2, 3]), DeliveryNumber(2));
        assert!(keep_new(&mut response, &mut last));
        assert_eq!((response, last), (deliveries(&[3]), DeliveryNumber(3)));
        assert!(!keep_new(&mut deliveries(&[1, 3]), &mut last));
        assert!(keep_new(&mut Response::Lapsed(1), &mut last));
        assert_eq!(last, DeliveryNumber(3));
    }
}
