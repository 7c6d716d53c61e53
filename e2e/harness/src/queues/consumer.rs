//! A consumer that settles what it gets in every way there is, and is cut off now and then.

use std::{sync::Arc, time::Duration};

use lockstep_proto::queue::v1::{
    self as pb, consume_request::Request, consume_response::Response, settlement::Verdict,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{Client, Ledger, Nodes, producer::name_of};
use crate::progress::ServedCounter;

/// Most deliveries that it takes at a time.
const MAX_CREDIT: u32 = 64;
/// Requests that wait for the connection.
const REQUESTS_AHEAD: usize = 64;
/// A stream that is silent for so long is given up for another node's: its node may be cut off.
const SILENCE: Duration = Duration::from_secs(4);
/// Pause after a failure.
const PAUSE: Duration = Duration::from_millis(50);
/// One delivery in so many is the last that a consumer gets before it forgets all that it has.
const CRASHES: u32 = 2_000;

pub(super) struct Consumer {
    nodes: Nodes,
    ledger: Arc<Ledger>,
    served: ServedCounter,
    /// Cancelled when the queue is to be drained. A crash would then only cost the time of a lease.
    publishing: CancellationToken,
    rng: StdRng,
    id: u64,
    /// The last receipt of each partition.
    received: Vec<(u32, bytes::Bytes)>,
}

/// How a stream ended.
enum End {
    /// It was lost: the consumer comes back.
    Lost,
    /// The consumer has crashed: another one comes.
    Crashed,
}

impl Consumer {
    pub(super) fn new(
        nodes: &Nodes,
        ledger: &Arc<Ledger>,
        publishing: &CancellationToken,
        rng: &mut StdRng,
    ) -> Self {
        Self {
            nodes: nodes.clone(),
            ledger: Arc::clone(ledger),
            served: ledger.progress.add_client(),
            publishing: publishing.clone(),
            id: rng.random::<u64>().max(1),
            rng: StdRng::seed_from_u64(rng.random()),
            received: Vec::new(),
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        while !stop.is_cancelled() {
            let client = self.nodes.any(&mut self.rng)?;
            let ended = tokio::select! {
                ended = self.consume(client) => ended,
                () = stop.cancelled() => return Ok(()),
            };
            if let End::Crashed = ended {
                self.id = self.rng.random::<u64>().max(1);
                self.received.clear();
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn consume(&mut self, mut client: Client) -> End {
        let (requests, outgoing) = mpsc::channel(REQUESTS_AHEAD);
        let open = Request::Open(pb::OpenConsumer {
            queue: self.nodes.queue.clone(),
            consumer_id: self.id,
            credit: self.rng.random_range(1..=MAX_CREDIT),
            received: self.received.iter().map(|(_, last)| last.clone()).collect(),
            // It settles what it gets at once.
            held: Vec::new(),
        });
        let request = |request| pb::ConsumeRequest {
            request: Some(request),
        };
        if requests.send(request(open)).await.is_err() {
            return End::Lost;
        }
        let opened = timeout(SILENCE, client.consume(ReceiverStream::new(outgoing)));
        let Ok(Ok(answers)) = opened.await else {
            return End::Lost;
        };
        let mut answers = answers.into_inner();
        loop {
            let Ok(Ok(Some(answer))) = timeout(SILENCE, answers.message()).await else {
                return End::Lost;
            };
            let Some(Response::Deliveries(all)) = answer.response else {
                continue;
            };
            let mut settlements = Vec::new();
            for delivery in all.deliveries {
                let Some(settled) = self.take(delivery) else {
                    return End::Crashed;
                };
                settlements.push(settled);
            }
            let settle = Request::Settle(pb::SettleDeliveries {
                request_id: 0,
                settlements,
            });
            if requests.send(request(settle)).await.is_err() {
                return End::Lost;
            }
        }
    }

    /// None if the consumer crashes with it.
    fn take(&mut self, delivery: pb::Delivery) -> Option<pb::Settlement> {
        let message = delivery.message.unwrap_or_default();
        let name = name_of(&message.data);
        let lease = Duration::from_millis(delivery.lease_ms);
        self.served.increment();
        self.ledger.receipt(&format!("{:x}", delivery.receipt));
        self.ledger.deliver(name, &message.key, lease);
        self.received
            .retain(|(partition, _)| *partition != delivery.partition);
        self.received
            .push((delivery.partition, delivery.receipt.clone()));
        if self.rng.random_ratio(1, CRASHES) && !self.publishing.is_cancelled() {
            return None;
        }
        if let Some(name) = name {
            self.ledger.settle(name, &message.key);
        }
        let verdict = match self.rng.random_range(0..100) {
            0..4 => Verdict::Nack(pb::Nack {
                error: "the drill says so".to_owned(),
                delay_ms: self.rng.random_range(0..100),
                backoff: false,
            }),
            4..7 => Verdict::GiveBack(pb::GiveBack {}),
            _ => Verdict::Ack(pb::Ack {}),
        };
        if !matches!(verdict, Verdict::Ack(_)) {
            self.ledger.ask_again();
        }
        Some(pb::Settlement {
            receipt: delivery.receipt,
            verdict: Some(verdict),
        })
    }
}
