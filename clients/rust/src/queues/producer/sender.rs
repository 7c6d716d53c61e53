//! The task of a producer: sends one request after another, to one node until it fails.
//!
//! Invariant: it ends once the producer is closed and every message is answered or given up.

mod topic;

use std::{sync::Arc, time::Duration};

use lockstep_proto::queue::v1::{
    CloseProducerRequest, PublishRequest, PublishResult, PublishStreamRequest,
    PublishStreamResponse, publish_stream_response::Outcome,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Shared;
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
    last_request: u64,
    /// Whose leader is asked first.
    key: Key,
    /// The node that failed last: others are asked first.
    failed: Option<Address>,
}

/// A stream to a node.
struct Link {
    address: Address,
    requests: mpsc::Sender<PublishStreamRequest>,
    answers: Streaming<PublishStreamResponse>,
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
        last_request: 0,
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
            let Some(least) = self.conclude(fate) else {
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
        match fate {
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
        }
    }

    /// Sends a request, and waits for its answer.
    async fn carry(&mut self, publish: PublishRequest) -> Fate {
        let patience = self.shared.client.request_timeout();
        let link = match self.link.take() {
            Some(link) => link,
            None => match self.open(patience / ATTEMPTS_PER_TIMEOUT).await {
                Ok(link) => link,
                Err(fate) => return fate,
            },
        };
        let address = link.address.clone();
        self.last_request += 1;
        let request = PublishStreamRequest {
            request_id: self.last_request,
            publish: Some(publish),
        };
        match answer_of(&self.shared.client, &address, exchange(link, request)).await {
            Some(Ok((link, outcome))) => {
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
        // One request at a time.
        let (requests, outgoing) = mpsc::channel(1);
        let opened = service.publish_stream(ReceiverStream::new(outgoing));
        let error = match timeout(patience, opened).await {
            Ok(Ok(response)) => {
                return Ok(Link {
                    address,
                    requests,
                    answers: response.into_inner(),
                });
            }
            Ok(Err(status)) => ServerError::from_status(&status),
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

/// Sends a request on a stream, and reads until its answer comes.
async fn exchange(
    mut link: Link,
    request: PublishStreamRequest,
) -> Result<(Link, Option<Outcome>), Status> {
    let id = request.request_id;
    // If the stream has ended, its end says why.
    let _ended = link.requests.send(request).await;
    while let Some(answer) = link.answers.message().await? {
        if answer.request_id == id {
            return Ok((link, answer.outcome));
        }
    }
    Err(Status::unavailable("the node ended the stream"))
}
