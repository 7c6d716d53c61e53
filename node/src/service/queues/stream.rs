//! A client's stream of deliveries.
//!
//! Invariants: the first request opens the stream; a client that closes it in order gives back what it has not
//! settled, and one that is cut off keeps its leases, so that it may come back by another node; one that hangs is cut
//! off, or it would get one message after another, and let all their leases run out.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures::{
    StreamExt as _,
    stream::{BoxStream, FuturesUnordered},
};
use lockstep_model::queue::{command::Settlement, id::ConsumerId};
use lockstep_proto::queue::v1::{self as pb, consume_request::Request, consume_response::Response};
use prost::Message as _;
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::{
    consumer::{Consumer, Delivered, News, ResumeState},
    convert,
    definitions::{Definitions, Queue, is_gone},
    follow_up, publish,
    receipt::{Receipt, is_any_later},
    settle::{SettleRequest, Settled, results, settle, settlements},
};
use crate::{
    auth::{Access, Charge, Right, Verb},
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    process::{
        memory::{BufferCharge, Buffers, Outbox, Permit, PermitKind},
        repoll::Repoll,
    },
    service::{
        connected::{Client, Listed},
        drain::{Drain, stopping},
        recorder::{observer::Observer, subject::Subject},
    },
};

/// Answers that wait for the connection.
const ANSWERS_AHEAD: usize = 16;
/// Settlements of a stream that are under way; beyond, its next requests wait.
const MAX_SETTLING: usize = 256;
/// How long after the end of a client's requests it may show that it was cut off: both ends of a stream that is
/// cancelled come together.
const PARTING: Duration = Duration::from_millis(500);
/// How long a stream that has lost its right waits for deliveries on their way, to give them back.
const LATE: Duration = Duration::from_secs(5);
/// The least time for which an answer waits for a client that does not read, however short its leases are.
const MIN_UNREAD: Duration = Duration::from_secs(10);
/// How often an answer that has waited longer checks whether the node lacks room.
const RECHECK_UNREAD: Duration = Duration::from_secs(1);
/// How often in a lease the oldest delivery is checked: it is reported at the second time, well before the lease ends.
const CHECKS_PER_LEASE: u32 = 4;
/// And at least so often, because the check also ends isolations.
const LONGEST_CHECK: Duration = Duration::from_secs(10);
/// How long credit may stand unused at one partition while another has messages for it: many commits, so that it is not
/// taken from a busy one, and little beside a job that is slow enough to need all handlers.
const IDLE_CREDIT: Duration = Duration::from_millis(50);
/// Most deliveries that a client may take at a time.
pub const MAX_CREDIT: u32 = 65_536;

/// What a client hears.
pub type Answers = BoxStream<'static, Result<pb::ConsumeResponse, Status>>;

type Answer = mpsc::Sender<Result<pb::ConsumeResponse, Status>>;
type Settling = Pin<Box<dyn Future<Output = Done> + Send>>;

/// Settlements that were carried out.
struct Done {
    request: u64,
    all: Vec<SettleRequest>,
    results: Settled,
}

/// How long an answer waits for a client that does not read.
#[derive(Clone, Copy)]
struct Patience<'a> {
    lease: Duration,
    can_return: bool,
    buffers: &'a Buffers,
}

/// Serves a stream until the client leaves or the node stops.
pub fn serve(
    router: Arc<Router>,
    buffers: Buffers,
    (access, client, observer): (Access, Client, Observer),
    queues: Arc<Definitions>,
    mut requests: Streaming<pb::ConsumeRequest>,
    (stop, drain): (CancellationToken, Drain),
) -> Answers {
    let (outbox, outgoing) =
        Outbox::<pb::ConsumeResponse, Status>::open(buffers.clone(), ANSWERS_AHEAD);
    tokio::spawn(async move {
        let served = async {
            let (consumer, can_return, right, _permit) =
                open(&router, &buffers, &access, &queues, &mut requests).await?;
            let crowd = consumer.queue.crowd.clone();
            let session = Session {
                router: &router,
                buffers: &buffers,
                queues: &queues,
                access: &access,
                answers: outbox.sender(),
                client: &client,
                observer: &observer,
                listed: list(&client, &consumer),
                can_return,
                is_leaving: false,
                heard: Instant::now(),
                lease: Duration::from_millis(consumer.queue.record.definition.first_lease().0),
                consumer,
                settling: FuturesUnordered::new(),
            };
            let running = pin!(session.run(requests, right, stop, &drain));
            tokio::select! {
                biased;
                ended = crowd.run(running) => ended,
                // Only a client that can come back is sent again what is discarded.
                () = outbox.stalled(), if can_return => {
                    let words = "the consumer read nothing while this node lacked memory: open another stream, and ask for less credit";
                    outbox.abort(Fault::unavailable(Reason::ConsumerSilent, words).into());
                    Ok(())
                }
            }
        };
        if let Err(fault) = Repoll::new(Box::pin(served)).await {
            outbox.fail(fault.into()).await;
        }
    });
    outgoing
}

fn list(client: &Client, consumer: &Consumer) -> Listed {
    let (queue, now) = (consumer.queue.record.queue, std::time::Instant::now());
    client.list(queue, consumer.id, now, Some(consumer.window()))
}

/// The consumer; whether its client has named it, so as to come back on another stream; the right to its queue; and
/// its permit.
async fn open(
    router: &Arc<Router>,
    buffers: &Buffers,
    access: &Access,
    queues: &Definitions,
    requests: &mut Streaming<pb::ConsumeRequest>,
) -> Result<(Consumer, bool, Right, Permit), Fault> {
    let first = requests.message().await.ok().flatten();
    let Some(Request::Open(open)) = first.and_then(|first| first.request) else {
        return Err(Fault::invalid(
            "request",
            "must be `open` in the first message of a stream",
        ));
    };
    let right = Right::on_names(access, Verb::Consume, [open.queue.as_str()]);
    access.may(Verb::Consume, [open.queue.as_str()])?;
    let name = convert::name("open.queue", &open.queue)?;
    let credit = credit("open.credit", open.credit)?;
    if open.held.len() > MAX_CREDIT as usize {
        let words = format!("must be at most {MAX_CREDIT}");
        return Err(Fault::invalid("open.held", words));
    }
    let mut queue = queues.find(router, &name).await?;
    if is_any_later(open.received.iter().chain(&open.held), queue.record.queue)
        && let Some(later) = queues.successor(router, &queue).await?
    {
        queue = later;
    }
    let resumed = resume_state(&open, &queue)?;
    let id = match open.consumer_id {
        0 => rand::random::<u64>().max(1),
        id => id,
    };
    let permit = Consumer::admit(buffers, PermitKind::Consumers, &queue)?;
    let consumer = Consumer::open(
        router,
        buffers,
        queue,
        ConsumerId(id),
        credit,
        resumed,
        None,
    );
    Ok((consumer, open.consumer_id != 0, right, permit))
}

/// What a consumer says it has of a queue.
fn resume_state(open: &pb::OpenConsumer, queue: &Queue) -> Result<ResumeState, Fault> {
    let partitions = queue.record.definition.partitions;
    let is_there = |receipt: &Receipt| {
        let partition = receipt.partition;
        partition.queue == queue.record.queue && partition.number.0 < partitions
    };
    let mut resumed = ResumeState::default();
    for receipt in &open.received {
        let receipt = Receipt::decode("open.received", receipt)?;
        if is_there(&receipt) {
            let last = (receipt.consumer, receipt.number);
            let known = resumed.received.entry(receipt.partition.number);
            let known = known.or_insert(last);
            *known = last.max(*known);
        }
    }
    for receipt in &open.held {
        let receipt = Receipt::decode("open.held", receipt)?;
        if is_there(&receipt) {
            resumed.held.insert(receipt);
        }
    }
    Ok(resumed)
}

fn credit(field: &str, credit: u32) -> Result<u32, Fault> {
    if credit <= MAX_CREDIT {
        Ok(credit)
    } else {
        Err(Fault::invalid(
            field,
            format!("must be at most {MAX_CREDIT}"),
        ))
    }
}

struct Session<'a> {
    router: &'a Arc<Router>,
    buffers: &'a Buffers,
    queues: &'a Arc<Definitions>,
    access: &'a Access,
    answers: &'a Answer,
    consumer: Consumer,
    client: &'a Client,
    observer: &'a Observer,
    listed: Listed,
    can_return: bool,
    /// True if the client has said that it handles nothing more, not even what is on its way to it.
    is_leaving: bool,
    /// When the client last said something.
    heard: Instant,
    /// How long its last delivery was leased for.
    lease: Duration,
    settling: FuturesUnordered<Settling>,
}

impl Session<'_> {
    async fn run(
        mut self,
        mut requests: Streaming<pb::ConsumeRequest>,
        mut right: Right,
        stop: CancellationToken,
        drain: &Drain,
    ) -> Result<(), Fault> {
        // A client that comes back is sent again what was on its way.
        let _guard = (!self.can_return).then(|| drain.guard()).transpose()?;
        answer(self.answers, self.patience(), self.opened()).await?;
        let mut open = true;
        let mut checks = interval(LONGEST_CHECK.min(self.lease / CHECKS_PER_LEASE));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut recalls = interval(IDLE_CREDIT);
        recalls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut lapsed = Box::pin(right.lapsed());
        loop {
            tokio::select! {
                fault = &mut lapsed => return Err(self.refuse(fault, Vec::new()).await),
                request = requests.message(), if open && self.settling.len() < MAX_SETTLING => match request {
                    Ok(Some(request)) => self.carry_out(request)?,
                    Ok(None) => {
                        open = false;
                        self.consumer.hang_up();
                    }
                    // Either way it keeps its leases, and may come back.
                    Err(status) => return Fault::undecodable(status.message()).map_or(Ok(()), Err),
                },
                Some(done) = self.settling.next() => self.settled(done).await?,
                news = self.consumer.next(), if open => match news {
                    News::Deliveries(all) => self.deliver(all).await?,
                    News::Lost(lost) => {
                        let receipts = lost.iter().map(Receipt::encode).collect();
                        answer(self.answers, self.patience(), Response::Lost(pb::LeasesLost { receipts })).await?;
                        self.check_alive()?;
                    }
                    News::Over(fault) => self.turn(fault).await?,
                },
                _ = checks.tick(), if !self.consumer.in_hand().is_empty() => self.consumer.check_oldest(),
                _ = recalls.tick(), if open && self.consumer.is_contended() => self.consumer.recall_idle(),
                () = drain.begun(), if open && !self.can_return => return self.finish().await,
                () = stop.cancelled() => return Err(stopping()),
                () = self.answers.closed() => return Ok(()),
            }
            if !open && self.settling.is_empty() {
                // The requests of a stream that is cancelled end as if it was closed, but nobody reads its answers.
                let is_cut_off = !self.is_leaving
                    && self.consumer.may_have_messages()
                    && timeout(PARTING, self.answers.closed()).await.is_ok();
                if !is_cut_off {
                    self.consumer.leave(self.router).await;
                }
                return Ok(());
            }
        }
    }

    async fn deliver(&mut self, all: Vec<Delivered>) -> Result<(), Fault> {
        // The rules may have changed in this very moment.
        let name = self.consumer.queue.record.name.as_str();
        if let Err(fault) = self.access.may(Verb::Consume, [name]) {
            return Err(self.refuse(fault, all).await);
        }
        if let Some(last) = all.last() {
            self.lease = Duration::from_millis(last.delivery.lease_ms);
        }
        let deliveries = all.into_iter().map(|one| one.delivery).collect();
        let response = Response::Deliveries(pb::Deliveries { deliveries });
        answer(self.answers, self.patience(), response).await
    }

    /// The right has lapsed: gives back `taken` and what is on its way, uncounted. What the client has keeps its leases.
    async fn refuse(&mut self, fault: Fault, mut taken: Vec<Delivered>) -> Fault {
        let name = self.consumer.queue.record.name.as_str();
        if self.can_return && !self.access.is_denied(Verb::Consume, name) {
            // It comes back with a new token, and is then sent what was on its way.
            return fault;
        }
        self.consumer.resize(0);
        while let Ok(Some(news)) = timeout(LATE, self.consumer.next_expected()).await {
            match news {
                News::Deliveries(all) => taken.extend(all),
                News::Lost(_) => {}
                News::Over(_) => break,
            }
        }
        let receipts = taken.iter().map(|one| one.receipt);
        let all: Vec<_> = receipts.map(SettleRequest::give_back).collect();
        settle(self.router, &self.consumer.queue, &all).await;
        fault
    }

    /// The node stops: completes the settlements and deliveries that are under way, and ends the stream.
    async fn finish(&mut self) -> Result<(), Fault> {
        self.consumer.resize(0);
        while let Some(done) = self.settling.next().await {
            self.settled(done).await?;
        }
        loop {
            match self.consumer.next_expected().await {
                Some(News::Deliveries(all)) => self.deliver(all).await?,
                Some(News::Lost(_)) => {}
                Some(News::Over(_)) | None => return Err(stopping()),
            }
        }
    }

    /// A client that runs extends its leases after a third of their time, or settles them.
    fn check_alive(&self) -> Result<(), Fault> {
        if self.can_return && self.heard.elapsed() > self.lease / 2 {
            let words = "a lease ran out while the consumer said nothing: open another stream, and extend or settle deliveries in time";
            return Err(Fault::unavailable(Reason::ConsumerSilent, words));
        }
        Ok(())
    }

    const fn patience(&self) -> Patience<'_> {
        Patience {
            lease: self.lease,
            can_return: self.can_return,
            buffers: self.buffers,
        }
    }

    /// What the client hears first.
    fn opened(&self) -> Response {
        Response::Opened(pb::ConsumerOpened {
            consumer_id: self.consumer.id.0,
            visibility_ms: self.consumer.queue.record.definition.visibility.0,
        })
    }

    /// There is nothing more to come. But if the queue was gone before any partition served the consumer, this node knew
    /// only an old one: the consumer turns to the one that has the name now. It also turns to a restored one.
    async fn turn(&mut self, fault: Fault) -> Result<(), Fault> {
        if !is_gone(&fault) {
            return Err(fault);
        }
        let queue = self.queues.successor(self.router, &self.consumer.queue);
        let Some(queue) = queue.await? else {
            return Err(fault);
        };
        if self.consumer.was_served() && !super::restored::is_restored(self.router, &queue).await? {
            return Err(fault);
        }
        self.consumer = self.consumer.turn_to(self.router, self.buffers, queue);
        self.listed = list(self.client, &self.consumer);
        answer(self.answers, self.patience(), self.opened()).await?;
        Ok(())
    }

    fn carry_out(&mut self, request: pb::ConsumeRequest) -> Result<(), Fault> {
        self.heard = Instant::now();
        match request.request {
            Some(Request::Credit(to)) => {
                self.consumer.resize(credit("credit", to.credit)?);
                self.listed.set_prefetch(to.credit);
                self.is_leaving = to.leaving;
            }
            Some(Request::Settle(request)) => self.settle(request)?,
            Some(Request::Open(_)) | None => {
                return Err(Fault::invalid(
                    "request",
                    "must be `credit` or `settle` on an open stream",
                ));
            }
        }
        Ok(())
    }

    fn settle(&mut self, request: pb::SettleDeliveries) -> Result<(), Fault> {
        // A settlement may ask for no answer, and only answers make the stream check its right.
        let name = self.consumer.queue.record.name.as_str();
        self.access.may(Verb::Consume, [name])?;
        let subject = Subject::messages(name, request.settlements.len());
        let timing = self.observer.begin("Settle", &subject);
        let visibility = self.consumer.queue.record.definition.visibility;
        let mut all = settlements(request.settlements, visibility)?;
        let charges = self.charge_follow_ups(&all);
        // The client has room from now on: the credit for it reaches the partition with the settlement,
        // and brings the next messages by the same log entry.
        let finished = all.iter().filter(|said| finishes(said.settlement));
        self.consumer.settled(finished.map(|said| &said.receipt));
        let (router, queue) = (Arc::clone(self.router), Arc::clone(&self.consumer.queue));
        let (queues, access) = (Arc::clone(self.queues), self.access.clone());
        self.settling.push(Box::pin(async move {
            let _timing = timing;
            let results = match charges {
                Ok(_held) => follow_up::settle(&router, (&queues, &access), &queue, &mut all).await,
                Err(fault) => all.drain(..).map(|_| Err(fault.clone())).collect(),
            };
            Done {
                request: request.request_id,
                all,
                results,
            }
        }));
        Ok(())
    }

    /// Counts follow-ups against the caller's limits and the node's pool. A request that is alone always finds room there.
    fn charge_follow_ups(
        &self,
        all: &[SettleRequest],
    ) -> Result<(Option<Charge>, Option<BufferCharge>), Fault> {
        let follow_ups = all.iter().filter_map(|said| said.follow_up.as_ref());
        let bytes: usize = follow_ups.map(|it| it.encoded_len()).sum();
        if bytes == 0 {
            return Ok((None, None));
        }
        let charge = self.access.charge_bytes(bytes)?;
        let room = publish::reserve(self.buffers, bytes, self.settling.is_empty())?;
        Ok((charge, room))
    }

    async fn settled(&mut self, done: Done) -> Result<(), Fault> {
        let lost = done.all.iter().zip(&done.results);
        let lost = lost.filter(|(_, result)| {
            let fault = result.as_ref().err();
            fault.is_some_and(|fault| fault.reason == Reason::LeaseLost)
        });
        self.consumer.settled(lost.map(|(said, _)| &said.receipt));
        if done.request != 0 {
            let settled = pb::DeliveriesSettled {
                request_id: done.request,
                results: results(done.results),
            };
            answer(self.answers, self.patience(), Response::Settled(settled)).await?;
        }
        Ok(())
    }
}

/// True if the consumer does not have the message any more.
const fn finishes(settlement: Settlement) -> bool {
    match settlement {
        Settlement::Ack
        | Settlement::Nack { .. }
        | Settlement::Backoff
        | Settlement::Reject
        | Settlement::GiveBack => true,
        Settlement::Extend { .. } => false,
    }
}

/// Fails if the client reads nothing for a whole lease. The deliveries that wait for it are then of no use, but they take
/// memory, and hold up those for other consumers on the connections between nodes. A client that cannot come back
/// keeps its stream for as long as the node has room.
async fn answer(answers: &Answer, patience: Patience<'_>, response: Response) -> Result<(), Fault> {
    let response = pb::ConsumeResponse {
        response: Some(response),
    };
    // If the client is gone, the loop notices.
    let mut sending = pin!(answers.send(Ok(response)));
    let mut wait = patience.lease.max(MIN_UNREAD);
    while timeout(wait, sending.as_mut()).await.is_err() {
        if patience.can_return || patience.buffers.lacks_room() {
            let words = "the consumer read nothing for a whole lease: open another stream, and ask for less credit";
            return Err(Fault::unavailable(Reason::ConsumerSilent, words));
        }
        wait = RECHECK_UNREAD;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    fn lost() -> Response {
        Response::Lost(pb::LeasesLost::default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_once_its_client_has_read_nothing_for_a_lease() {
        for (can_return, percent, lease, least) in [
            (true, 50, Duration::ZERO, MIN_UNREAD),
            (true, 50, MIN_UNREAD * 3, MIN_UNREAD * 3),
            (false, 86, MIN_UNREAD * 3, MIN_UNREAD * 3),
        ] {
            let (answers, _unread) = mpsc::channel(1);
            let buffers = Memory::using(percent).buffers();
            let patience = Patience {
                lease,
                can_return,
                buffers: &buffers,
            };
            assert!(answer(&answers, patience, lost()).await.is_ok());
            let began = Instant::now();
            let fault = answer(&answers, patience, lost()).await.unwrap_err();
            assert_eq!(fault.reason, Reason::ConsumerSilent);
            assert!(began.elapsed() >= least);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_cannot_come_back_keeps_its_stream_while_the_node_has_room() {
        let (answers, mut unread) = mpsc::channel(1);
        let buffers = Memory::using(84).buffers();
        let patience = Patience {
            lease: MIN_UNREAD,
            can_return: false,
            buffers: &buffers,
        };
        assert!(answer(&answers, patience, lost()).await.is_ok());
        let mut waiting = pin!(answer(&answers, patience, lost()));
        assert!(timeout(MIN_UNREAD * 10, waiting.as_mut()).await.is_err());
        assert!(unread.recv().await.is_some());
        assert!(waiting.await.is_ok());
        assert!(unread.recv().await.is_some());
    }
}
