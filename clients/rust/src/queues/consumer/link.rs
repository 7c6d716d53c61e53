//! The task of a consumer: keeps a stream to some node, and goes to another one if that fails.
//!
//! Invariant: it ends once the consumer was stopped and has nothing left, or the cluster refuses it. A lease
//! that runs out is noticed whether or not a node answers.

use std::{sync::Arc, time::Duration};

use lockstep_proto::queue::v1::{ConsumeRequest, ConsumeResponse};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{
    Shared,
    leases::{Arrival, set_credit},
};
use crate::{
    address::Address,
    backoff,
    config::{ATTEMPTS_PER_TIMEOUT, OVERDUE},
    error::{RequestError, ServerError},
    lease_time::LeaseTime,
    outage::OutageLog,
    queues::{
        delivery::{Delivery, Received},
        locate::locate,
        millis, origin,
    },
};

/// Without a word from a node for so long the consumer moves to another one: this one may be cut off
/// from the others, and not know that there are messages.
const QUIET: Duration = Duration::from_secs(60);
/// How long a node may take to end the stream of a consumer that leaves.
const LEAVE_LIMIT: Duration = Duration::from_secs(2);

/// What becomes of a stream.
enum End {
    /// The consumer has nothing left.
    Done,
    Refused(ServerError),
    Failed(String),
}

struct Task {
    shared: Arc<Shared>,
    deliveries: mpsc::Sender<Result<Delivery, RequestError>>,
    /// Failed streams in a row.
    failures: u32,
    outage: OutageLog,
}

/// A stream to a node.
struct Link {
    outbound: mpsc::Sender<ConsumeRequest>,
    inbound: Streaming<ConsumeResponse>,
    /// When the node last said something.
    heard: LeaseTime,
}

pub(super) async fn run(
    shared: Arc<Shared>,
    deliveries: mpsc::Sender<Result<Delivery, RequestError>>,
) {
    let ended = Arc::clone(&shared);
    let task = Task {
        outage: shared.client.channels().outage_log(),
        shared,
        deliveries,
        failures: 0,
    };
    task.run().await;
    ended.ended.send_replace(true);
}

impl Task {
    async fn run(mut self) {
        let (key, _) = locate(&self.shared.client, &self.shared.queue, false).await;
        let mut failed = None;
        while !self.shared.leases.lock().is_done() {
            let mut candidates = self.shared.client.candidates(&key);
            candidates.sort_by_key(|address| failed.as_ref() == Some(address));
            let end = match candidates.into_iter().next() {
                Some(address) => {
                    let end = self.serve(&address).await;
                    failed = Some(address);
                    end
                }
                None => End::Failed("no node is known".to_owned()),
            };
            match end {
                End::Done => return,
                End::Refused(error) => {
                    self.shared.leases.lock().refuse(&error);
                    // Whoever does not consume any more need not know.
                    let _nobody = self.deliveries.send(Err(error.into())).await;
                    return;
                }
                End::Failed(words) => {
                    self.outage.failed(&words);
                    tracing::debug!(queue = self.shared.queue, node = ?failed, words, "a consumer's stream ended");
                    if let Some(address) = &failed {
                        self.shared.client.suspect(address);
                    }
                }
            }
            self.failures += 1;
            self.ticking(sleep(backoff::pause(self.failures))).await;
        }
    }

    /// Serves the consumer over one node until that fails or there is nothing left to do.
    async fn serve(&mut self, address: &Address) -> End {
        let patience = self.shared.client.request_timeout();
        let mut placement = self.shared.client.watch_placement();
        let mut has_led = !placement.borrow_and_update().leads_nothing(address);
        let mut is_deposed = false;
        let mut link = match self.open(address, patience / ATTEMPTS_PER_TIMEOUT).await {
            Ok(link) => link,
            Err(end) => return end,
        };
        loop {
            let now = LeaseTime::now();
            let (has_news, waiting, due) = {
                let mut leases = self.shared.leases.lock();
                let due = leases.tick(now);
                if leases.is_done() {
                    break;
                }
                (leases.has_news(now), leases.waiting_since(), due)
            };
            let silent = match waiting {
                _ if is_deposed => link.heard + OVERDUE,
                Some(since) => since + patience,
                None => link.heard + QUIET,
            };
            if silent <= now {
                return End::Failed("no answer".to_owned());
            }
            tokio::select! {
                            // A stream that does not take it has ended, and says so below.
                            Ok(permit) = link.outbound.reserve(), if has_news => {
                                if let Some(request) = self.shared.leases.lock().next(LeaseTime::now()) {
                                    permit.send(request);
                                }
                            }
                            message = link.inbound.message() => match message {
                                Ok(Some(message)) => {
                                    link.heard = LeaseTime::now();
                                    self.failures = 0;
            self.outage.succeeded();
                                    self.receive(message);
                                }
                                Ok(None) => return End::Failed("the node ended the stream".to_owned()),
                                Err(status) => return self.refused(&status),
                            },
                            Ok(()) = placement.changed() => {
                                let leads = !placement.borrow_and_update().leads_nothing(address);
                                has_led |= leads;
                                is_deposed = has_led && !leads;
                            }
                            () = self.shared.wake.notified() => {}
                            () = sleep(due.map_or(silent, |due| due.min(silent)).left()) => {}
                        }
        }
        let _given_up = timeout(LEAVE_LIMIT, leave(link)).await;
        End::Done
    }

    async fn open(&self, address: &Address, patience: Duration) -> Result<Link, End> {
        let (outbound, outgoing) = mpsc::channel(1);
        let open = {
            let mut leases = self.shared.leases.lock();
            leases.open(&self.shared.queue, self.shared.id)
        };
        // It is empty, so there is room.
        let _room = outbound.try_send(open);
        let mut service = self.shared.client.channels().queues(address);
        let opened = timeout(patience, service.consume(ReceiverStream::new(outgoing)));
        match self.ticking(opened).await {
            Err(_) => Err(End::Failed("no answer".to_owned())),
            Ok(Err(status)) => Err(self.refused(&status)),
            Ok(Ok(response)) => Ok(Link {
                outbound,
                inbound: response.into_inner(),
                heard: LeaseTime::now(),
            }),
        }
    }

    /// Waits for something, and notices meanwhile what runs out.
    async fn ticking<T>(&self, wait: impl Future<Output = T>) -> T {
        tokio::pin!(wait);
        loop {
            let due = self.shared.leases.lock().tick(LeaseTime::now());
            tokio::select! {
                done = &mut wait => return done,
                () = sleep(due.map_or(QUIET, LeaseTime::left)) => {}
            }
        }
    }

    fn receive(&self, message: ConsumeResponse) {
        let arrivals = {
            let mut leases = self.shared.leases.lock();
            leases.receive(message, LeaseTime::now())
        };
        for Arrival { delivery, lease } in arrivals {
            let error = delivery.origin.as_ref().map(|origin| origin.error.clone());
            let received = Received {
                message: delivery.message.unwrap_or_default().into(),
                partition: delivery.partition,
                sequence: delivery.sequence,
                attempts: delivery.attempts,
                age: millis(delivery.age_ms),
                origin: delivery.origin.map(origin),
            };
            let shared = Arc::clone(&self.shared);
            let (receipt, has_timeout) = (delivery.receipt, delivery.attempt_ms > 0);
            let delivery = Delivery::new(received, error, receipt, lease, has_timeout, shared);
            // Where nobody takes it, it is dropped, and so given back.
            let _given_back = self.deliveries.try_send(Ok(delivery));
        }
    }

    fn refused(&self, status: &Status) -> End {
        let error = self.shared.client.channels().error(status);
        if error.may_pass() {
            End::Failed(error.to_string())
        } else {
            End::Refused(error)
        }
    }
}

/// Tells the node that the consumer leaves, and waits until it has ended the stream.
async fn leave(link: Link) {
    let Link {
        outbound,
        mut inbound,
        ..
    } = link;
    // A stream that does not take it has ended.
    let _ended = outbound.send(set_credit(0, true)).await;
    drop(outbound);
    while let Ok(Some(_)) = inbound.message().await {}
}
