//! The messages of a consumer, and what the cluster is still to be told of them.
//!
//! Invariants: a message is handed out once, however often it is sent; its lease counts as held only until
//! the time that the cluster has confirmed; what was said of a message is repeated until it is answered or
//! the lease is over.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use lockstep_proto::queue::v1::{
    self as wire, ConsumeRequest, ConsumeResponse, OpenConsumer, SetCredit, SettleDeliveries,
    Settlement, consume_request::Request, consume_response::Response, settlement,
};
use prost::Message as _;
use tokio::sync::{oneshot, watch};

use super::{
    attempt::Attempt,
    held::{Held, Lease, State, Verdict, answer, outcome},
};
use crate::{
    error::{Reason, ServerError},
    lease_time::LeaseTime,
    queues::{error::SettleError, millis},
};

/// Most messages that are settled together.
const MAX_SETTLEMENTS: usize = 1_000;
/// A request takes no more of them from so many bytes on. With the largest follow-up, it stays below the 2 MiB that nodes read.
const ENOUGH_BYTES: usize = 512 << 10;
/// Most requests to settle that have no answer yet: while they are under way the next one fills.
const MAX_UNDER_WAY: usize = 4;
/// A lease is extended once this part of it is over, so that another node can be asked before it ends.
const EXTENDED_AFTER: u32 = 3;
/// How long until something is told again that the cluster could not take.
const PAUSE: Duration = Duration::from_millis(100);

/// A message that came, to be handed out.
pub(super) struct Arrival {
    pub(super) delivery: wire::Delivery,
    pub(super) lease: watch::Receiver<Lease>,
}

/// Something to be told of a message.
struct Notice {
    receipt: Bytes,
    what: What,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum What {
    Extend,
    Settle,
}

/// Notices that were sent together and are not answered.
struct UnderWay {
    sent: LeaseTime,
    notices: Vec<Notice>,
}

/// See the module.
pub(super) struct Leases {
    concurrency: u32,
    /// 0 while the program takes no messages.
    credit: u32,
    /// The credit that the node knows of.
    told_credit: u32,
    visibility: Duration,
    held: HashMap<Bytes, Held>,
    /// Of each partition.
    last_receipts: BTreeMap<u32, Bytes>,
    unsent: VecDeque<Notice>,
    /// Nothing is sent before.
    pause: Option<LeaseTime>,
    under_way: BTreeMap<u64, UnderWay>,
    last_request: u64,
    /// No lease is over or has to be extended before.
    next_due: Option<LeaseTime>,
    stopped: bool,
}

impl Leases {
    pub(super) fn new(credit: u32) -> Self {
        Self {
            concurrency: credit,
            credit,
            told_credit: credit,
            visibility: Duration::ZERO,
            held: HashMap::new(),
            last_receipts: BTreeMap::new(),
            unsent: VecDeque::new(),
            pause: None,
            under_way: BTreeMap::new(),
            last_request: 0,
            next_due: None,
            stopped: false,
        }
    }

    /// Opens a stream. What was not answered on the last one is told again.
    pub(super) fn open(&mut self, queue: &str, id: u64) -> ConsumeRequest {
        for (_, under_way) in std::mem::take(&mut self.under_way).into_iter().rev() {
            for notice in under_way.notices.into_iter().rev() {
                self.repeat(notice, true);
            }
        }
        self.pause = None;
        self.told_credit = self.credit;
        request(Request::Open(OpenConsumer {
            queue: queue.to_owned(),
            consumer_id: id,
            credit: self.credit,
            received: self.last_receipts.values().cloned().collect(),
            held: self.held.keys().cloned().collect(),
        }))
    }

    /// Takes no more messages.
    pub(super) const fn stop(&mut self) {
        self.stopped = true;
        self.credit = 0;
    }

    /// True if the consumer was stopped, and has nothing left.
    pub(super) fn is_done(&self) -> bool {
        self.stopped && self.held.is_empty()
    }

    /// A message of the stream; what it brings.
    pub(super) fn receive(&mut self, message: ConsumeResponse, now: LeaseTime) -> Vec<Arrival> {
        match message.response {
            Some(Response::Opened(opened)) => self.visibility = millis(opened.visibility_ms),
            Some(Response::Deliveries(deliveries)) => {
                let deliveries = deliveries.deliveries.into_iter();
                return deliveries
                    .filter_map(|delivery| self.take(delivery, now))
                    .collect();
            }
            Some(Response::Settled(settled)) => {
                if let Some(UnderWay { sent, notices }) = self.under_way.remove(&settled.request_id)
                {
                    let results = settled.results.into_iter().map(|result| result.failure);
                    for (notice, failure) in notices.into_iter().zip(results) {
                        let error = failure.map(ServerError::from_failure);
                        self.answered(notice, error, sent, now);
                    }
                }
            }
            Some(Response::Lost(lost)) => {
                for receipt in lost.receipts {
                    self.lose(&receipt);
                }
            }
            // Something that a newer server says.
            None => {}
        }
        Vec::new()
    }

    /// The program takes a message that has an attempt timeout. False if it is too late: the message is given back then, and
    /// comes again with its whole time.
    pub(super) fn begin(&mut self, receipt: &Bytes, now: LeaseTime) -> bool {
        if !self.stopped {
            self.credit = self.concurrency;
        }
        let attempt = self
            .held
            .get_mut(receipt)
            .and_then(|it| it.attempt.as_mut());
        let has_begun = attempt.is_some_and(|attempt| attempt.begin(now));
        if !has_begun {
            self.settle(receipt, Verdict::GiveBack, None, now);
        }
        has_begun
    }

    /// Says what becomes of a message; nothing happens if it was settled before.
    pub(super) fn settle(
        &mut self,
        receipt: &Bytes,
        verdict: Verdict,
        told: Option<oneshot::Sender<Result<(), SettleError>>>,
        now: LeaseTime,
    ) {
        let held = self.held.get_mut(receipt).filter(|held| {
            let is_handled = matches!(held.state, State::Handled { .. });
            is_handled && now < held.until
        });
        let Some(held) = held else {
            return answer(told, Err(SettleError::LeaseLost));
        };
        held.conclude(verdict, told, now + self.visibility);
        self.unsent.push_back(Notice {
            receipt: receipt.clone(),
            what: What::Settle,
        });
    }

    /// Settles the messages whose attempts are over. Their programs see that the leases are lost.
    fn end_attempts(&mut self, now: LeaseTime) {
        for (receipt, held) in &mut self.held {
            if let Some(attempt) = held.attempt.filter(|it| it.end <= now.min(held.until))
                && let State::Handled { lease, .. } = &held.state
            {
                lease.send_replace(Lease::Lost);
                let verdict = attempt.verdict();
                // Otherwise what nobody takes would pile up here.
                if verdict == Verdict::GiveBack {
                    self.credit = 0;
                }
                held.conclude(verdict, None, now + self.visibility);
                self.unsent.push_back(Notice {
                    receipt: receipt.clone(),
                    what: What::Settle,
                });
            }
        }
    }

    /// True if [`Self::next`] has something to say.
    pub(super) fn has_news(&self, now: LeaseTime) -> bool {
        let paused = self.pause.is_some_and(|until| now < until);
        let may_tell = !paused && self.under_way.len() < MAX_UNDER_WAY;
        self.told_credit != self.credit || (may_tell && !self.unsent.is_empty())
    }

    /// The next thing to say, if there is one and it may be said now.
    pub(super) fn next(&mut self, now: LeaseTime) -> Option<ConsumeRequest> {
        if !self.has_news(now) {
            return None;
        }
        if self.told_credit != self.credit {
            self.told_credit = self.credit;
            return Some(set_credit(self.credit, false));
        }
        let mut notices = Vec::new();
        let (mut settlements, mut bytes) = (Vec::new(), 0);
        while settlements.len() < MAX_SETTLEMENTS
            && bytes < ENOUGH_BYTES
            && let Some(notice) = self.unsent.pop_front()
        {
            // It may be lost or settled by now.
            if let Some(settlement) = self.settlement(&notice) {
                bytes += settlement.encoded_len();
                settlements.push(settlement);
                notices.push(notice);
            }
        }
        if settlements.is_empty() {
            return None;
        }
        self.last_request += 1;
        let under_way = UnderWay { sent: now, notices };
        self.under_way.insert(self.last_request, under_way);
        Some(request(Request::Settle(SettleDeliveries {
            request_id: self.last_request,
            settlements,
        })))
    }

    /// When the oldest of what is not answered was sent.
    pub(super) fn waiting_since(&self) -> Option<LeaseTime> {
        self.under_way.values().map(|sent| sent.sent).min()
    }

    /// Does what is due: gives up leases that are over, and extends others. When to look again.
    pub(super) fn tick(&mut self, now: LeaseTime) -> Option<LeaseTime> {
        if self.next_due.is_some_and(|due| due <= now) {
            self.next_due = None;
            self.end_attempts(now);
            for (_, held) in self.held.extract_if(|_, held| held.until <= now) {
                held.end();
            }
            let mut next: Option<LeaseTime> = None;
            for (receipt, held) in &mut self.held {
                let due = match &mut held.state {
                    State::Handled { extend, .. } if extend.is_some_and(|at| at <= now) => {
                        *extend = None;
                        self.unsent.push_back(Notice {
                            receipt: receipt.clone(),
                            what: What::Extend,
                        });
                        held.until
                    }
                    State::Handled { extend, .. } => extend.unwrap_or(held.until),
                    State::Settled { .. } => held.until,
                };
                let end = held.attempt.map(|it| it.end).filter(|end| now < *end);
                let due = end.map_or(due, |end| end.min(due));
                next = Some(next.map_or(due, |next| next.min(due)));
            }
            self.next_due = next;
        }
        let pause = self.pause.filter(|until| now < *until);
        self.next_due.into_iter().chain(pause).min()
    }

    /// The cluster has refused the consumer: all its leases are lost.
    pub(super) fn refuse(&mut self, error: &ServerError) {
        self.stop();
        self.unsent.clear();
        self.under_way.clear();
        for (_, held) in self.held.drain() {
            match held.state {
                State::Handled { lease, .. } => {
                    lease.send_replace(Lease::Lost);
                }
                State::Settled { told, .. } => answer(told, Err(error.clone().into())),
            }
        }
    }

    fn take(&mut self, delivery: wire::Delivery, now: LeaseTime) -> Option<Arrival> {
        let receipt = delivery.receipt.clone();
        self.last_receipts
            .insert(delivery.partition, receipt.clone());
        if self.held.contains_key(&receipt) {
            return None;
        }
        let length = millis(delivery.lease_ms);
        let until = now + length;
        let extend = now + length / EXTENDED_AFTER;
        let (lease, watched) = watch::channel(Lease::Until(until));
        let state = State::Handled {
            extend: Some(extend),
            lease,
        };
        let attempt = Attempt::new(now, millis(delivery.attempt_ms));
        let held = Held {
            until,
            attempt,
            state,
        };
        self.held.insert(receipt.clone(), held);
        self.due(extend);
        if is_damaged(&delivery) {
            tracing::warn!(
                partition = delivery.partition,
                sequence = delivery.sequence,
                "a message came damaged: it is delivered again"
            );
            let verdict = Verdict::Nack(Duration::ZERO, "the message came damaged".to_owned());
            self.settle(&receipt, verdict, None, now);
            return None;
        }
        Some(Arrival {
            delivery,
            lease: watched,
        })
    }

    fn answered(
        &mut self,
        notice: Notice,
        error: Option<ServerError>,
        sent: LeaseTime,
        now: LeaseTime,
    ) {
        if let Some(error) = error.as_ref().filter(|error| error.may_pass()) {
            self.pause = Some(now + PAUSE);
            let in_doubt = error.reason == Reason::UnknownOutcome;
            return self.repeat(notice, in_doubt);
        }
        match (notice.what, error) {
            (What::Extend, None) => self.extended(&notice.receipt, sent),
            (What::Extend, Some(_)) => self.lose(&notice.receipt),
            (What::Settle, error) => {
                let held = self.held.remove(&notice.receipt);
                if let Some(State::Settled { told, in_doubt, .. }) = held.map(|held| held.state) {
                    answer(told, outcome(error, in_doubt));
                }
            }
        }
    }

    /// The cluster counts the lease from when it heard of it, which was after that was sent.
    fn extended(&mut self, receipt: &Bytes, sent: LeaseTime) {
        if let Some(held) = self.held.get_mut(receipt)
            && let State::Handled { extend, lease } = &mut held.state
        {
            held.until = sent + self.visibility;
            let (mut length, mut end) = (self.visibility, held.until);
            if let Some(attempt) = held.attempt {
                (length, end) = (length.min(attempt.length), end.min(attempt.end));
            }
            let next = sent + length / EXTENDED_AFTER;
            *extend = Some(next);
            lease.send_replace(Lease::Until(end));
            self.due(next);
        }
    }

    /// A lease is over, unless the consumer has settled its message: then the answer to that counts.
    fn lose(&mut self, receipt: &Bytes) {
        let is_handled = |held: &Held| matches!(held.state, State::Handled { .. });
        if self.held.get(receipt).is_some_and(is_handled)
            && let Some(held) = self.held.remove(receipt)
        {
            held.end();
        }
    }

    /// To be told again, before everything else.
    fn repeat(&mut self, notice: Notice, may_be_heard: bool) {
        if let Some(held) = self.held.get_mut(&notice.receipt)
            && let State::Settled { in_doubt, .. } = &mut held.state
        {
            *in_doubt |= may_be_heard && notice.what == What::Settle;
        }
        self.unsent.push_front(notice);
    }

    /// A notice for the wire; none if there is nothing to say any more.
    fn settlement(&self, notice: &Notice) -> Option<Settlement> {
        let verdict = match (notice.what, &self.held.get(&notice.receipt)?.state) {
            (What::Extend, State::Handled { .. }) => {
                settlement::Verdict::Extend(wire::Extend { by_ms: 0 })
            }
            (What::Settle, State::Settled { verdict, .. }) => verdict.to_wire(),
            (What::Extend, State::Settled { .. }) | (What::Settle, State::Handled { .. }) => {
                return None;
            }
        };
        Some(Settlement {
            receipt: notice.receipt.clone(),
            verdict: Some(verdict),
        })
    }

    fn due(&mut self, at: LeaseTime) {
        self.next_due = Some(self.next_due.map_or(at, |next| next.min(at)));
    }
}

fn is_damaged(delivery: &wire::Delivery) -> bool {
    let message = delivery.message.as_ref();
    let checksum = message.and_then(|message| Some((message, message.checksum?)));
    checksum.is_some_and(|(message, checksum)| crc32fast::hash(&message.data) != checksum)
}

pub(super) const fn set_credit(credit: u32, leaving: bool) -> ConsumeRequest {
    request(Request::Credit(SetCredit { credit, leaving }))
}

const fn request(request: Request) -> ConsumeRequest {
    ConsumeRequest {
        request: Some(request),
    }
}

#[cfg(test)]
mod tests;
