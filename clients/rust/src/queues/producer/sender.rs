//! The task of a producer: sends its requests to one node until that fails.
//!
//! Invariant: it ends once the producer is closed and every message is answered or given up.

mod link;
mod topic;

use std::{sync::Arc, time::Duration};

use lockstep_proto::queue::v1::{
    CloseProducerRequest, PublishRequest, PublishResult, publish_stream_response::Outcome,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use self::link::Link;
use super::{Shared, outbox::MAX_UNDER_WAY};
use crate::{
    address::Address,
    backoff,
    client::Client,
    config::{ATTEMPTS_PER_TIMEOUT, OVERDUE},
    error::{Disposition, Reason, ServerError},
    lease_time::LeaseTime,
    placement::Key,
    queues::locate::locate,
};

/// How long a node may take to free the place of a producer that has ended.
const LEAVE_LIMIT: Duration = Duration::from_secs(2);

struct Sender {
    shared: Arc<Shared>,
    link: Option<Link>,
    /// For a topic, which needs no stream: the node that answered last.
    node: Option<Address>,
    /// Whose leader is asked first.
    key: Key,
    /// The node that failed last: others are asked first.
    failed: Option<Address>,
}

/// What became of a request.
enum Fate {
    Answered(Vec<PublishResult>),
    Refused(ServerError),
    /// It may have been carried out.
    Unanswered(String),
    /// It was not sent.
    Unsent(String),
}

impl Fate {
    /// True if the node has reached no leader, as one that is cut off from the others.
    fn shows_isolation(&self) -> bool {
        matches!(self, Self::Refused(error) if matches!(error.reason, Reason::NoLeader | Reason::UnknownOutcome))
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let sender = Sender {
        shared,
        link: None,
        node: None,
        key: Key::Any,
        failed: None,
    };
    sender.run().await;
}

impl Sender {
    async fn run(mut self) {
        if !self.shared.is_topic {
            let (key, producer) = locate(&self.shared.client, &self.shared.queue, true).await;
            self.key = key;
            if let Some(producer) = producer {
                self.shared.outbox.lock().rename(producer);
            }
        }
        let mut failures = 0;
        while let Some(request) = self.next().await {
            let fate = if self.shared.is_topic {
                self.carry_to_topic(request).await
            } else {
                self.carry(request).await
            };
            let mut pause = self.conclude(fate);
            while self.shared.outbox.lock().awaits_answer() {
                let fate = self.receive().await;
                pause = pause.max(self.conclude(fate));
            }
            let Some(least) = pause else {
                failures = 0;
                continue;
            };
            failures += 1;
            let expires = self.shared.outbox.lock().expires();
            let left = expires.map_or(Duration::ZERO, LeaseTime::left);
            sleep(backoff::pause(failures).max(least).min(left)).await;
        }
        if self.shared.is_topic {
            self.leave_topic().await;
        } else {
            self.leave().await;
        }
        self.shared.ended.send_replace(true);
    }

    /// Frees the producer's place. If that fails, the partitions free it once they need it.
    async fn leave(&mut self) {
        let producer = self.shared.outbox.lock().forgettable();
        let (Some(link), Some(producer_id)) = (self.link.take(), producer) else {
            return;
        };
        let queue = self.shared.queue.clone();
        let mut service = self.shared.client.channels().queues(&link.address);
        let closed = service.close_producer(CloseProducerRequest { queue, producer_id });
        let _either_way = timeout(LEAVE_LIMIT, closed).await;
    }

    /// The next request, once there is one; none if none will come.
    async fn next(&self) -> Option<PublishRequest> {
        loop {
            {
                let mut outbox = self.shared.outbox.lock();
                outbox.expire(LeaseTime::now());
                self.shared
                    .answered_below
                    .send_replace(outbox.answered_below());
                if let Some(request) = outbox.request(&self.shared.queue) {
                    return Some(request);
                }
                if outbox.is_done() {
                    return None;
                }
            }
            self.shared.wake.notified().await;
        }
    }

    /// The least pause before the next request, if one is needed.
    fn conclude(&self, fate: Fate) -> Option<Duration> {
        let mut outbox = self.shared.outbox.lock();
        let (now, spare) = (LeaseTime::now(), rand::random());
        let pause = match fate {
            Fate::Answered(results) => outbox.answered(results, now, spare),
            Fate::Refused(error) => outbox.refused(&error, now, spare),
            Fate::Unanswered(words) => {
                outbox.unanswered(&words);
                Some(Duration::ZERO)
            }
            Fate::Unsent(words) => {
                outbox.unsent(&words);
                Some(Duration::ZERO)
            }
        };
        self.shared
            .answered_below
            .send_replace(outbox.answered_below());
        pause
    }

    /// Sends a request, and waits for its answer.
    async fn carry(&mut self, publish: PublishRequest) -> Fate {
        let patience = self.shared.client.request_timeout();
        let mut link = match self.link.take() {
            Some(link) => link,
            None => match self.open(patience / ATTEMPTS_PER_TIMEOUT).await {
                Ok(link) => link,
                Err(fate) => return fate,
            },
        };
        link.send(publish, 0);
        self.link = Some(link);
        self.receive().await
    }

    /// Waits for the answer to the oldest request.
    async fn receive(&mut self) -> Fate {
        let Some(mut link) = self.link.take() else {
            return Fate::Unanswered("an earlier request failed on the same stream".to_owned());
        };
        let address = link.address.clone();
        match answer_of(&self.shared.client, &address, link.answer(&self.shared)).await {
            Some(Ok(outcome)) => {
                let fate = match outcome {
                    Some(Outcome::Published(published)) => Fate::Answered(published.results),
                    Some(Outcome::Failure(failure)) => {
                        Fate::Refused(ServerError::from_failure(failure))
                    }
                    None => Fate::Unanswered(format!("{address}: an answer without an outcome")),
                };
                if fate.shows_isolation() {
                    self.fail(address);
                } else {
                    (self.link, self.failed) = (Some(link), None);
                }
                fate
            }
            Some(Err(status)) => {
                let error = ServerError::from_status(&status);
                self.fail(address.clone());
                match error.disposition() {
                    Disposition::Retry => Fate::Unanswered(format!("{address}: {error}")),
                    Disposition::Final | Disposition::SessionOver => Fate::Refused(error),
                }
            }
            None => {
                self.fail(address.clone());
                Fate::Unanswered(format!("{address}: no answer"))
            }
        }
    }

    /// Opens a stream to a node, another one than the last if that failed.
    async fn open(&mut self, patience: Duration) -> Result<Link, Fate> {
        let mut candidates = self.shared.client.candidates(&self.key);
        candidates.sort_by_key(|address| self.failed.as_ref() == Some(address));
        let Some(address) = candidates.into_iter().next() else {
            return Err(Fate::Unsent("no node is known".to_owned()));
        };
        let mut service = self.shared.client.channels().queues(&address);
        let (requests, outgoing) = mpsc::channel(MAX_UNDER_WAY);
        let opened = service.publish_stream(ReceiverStream::new(outgoing));
        let error = match timeout(patience, opened).await {
            Ok(Ok(response)) => return Ok(Link::new(address, requests, response.into_inner())),
            Ok(Err(status)) => self.shared.client.channels().error(&status),
            Err(_) => {
                let words = format!("{address}: no answer");
                self.fail(address);
                return Err(Fate::Unsent(words));
            }
        };
        let words = format!("{address}: {error}");
        self.fail(address);
        Err(match error.disposition() {
            Disposition::Retry => Fate::Unsent(words),
            Disposition::Final | Disposition::SessionOver => Fate::Refused(error),
        })
    }

    fn fail(&mut self, address: Address) {
        self.shared.client.suspect(&address);
        self.failed = Some(address);
    }
}

/// A node's answer; none after the request timeout, or once it is overdue and the node has lost its shards. A node that
/// is merely slow is waited for, because another would be no faster.
async fn answer_of<T>(
    client: &Client,
    address: &Address,
    answer: impl Future<Output = T>,
) -> Option<T> {
    let limit = client.request_timeout();
    let given_up = async {
        sleep(OVERDUE.min(limit)).await;
        let deposed = async {
            while !client.placement().leads_nothing(address) {
                // A node that is cut off reports old leaders.
                client.suspect(address);
                sleep(OVERDUE / 8).await;
            }
        };
        let _either_way = timeout(limit.saturating_sub(OVERDUE), deposed).await;
    };
    tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = given_up => None,
    }
}
