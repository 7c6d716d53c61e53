//! A client that reads and writes hot keys, at one node for a while and then at another, and repeats each write
//! until it knows what came of it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_proto::cache::v1 as pb;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{HOT, Ledger, Nodes, key::Deed, ledger::KeyName, near::NearCaches};
use crate::{history::Moment, linear::Span, progress::ServedCounter};

/// Most operations at one node before another's turn.
const MAX_STAY: u32 = 60;
/// How long most clients wait for an answer before they ask another node.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long the others do: longer than a node is ever paused, so that its late answers are judged too.
const MUCH_PATIENCE: Duration = Duration::from_secs(12);
/// How long a write is repeated: the cache knows its outcome for a minute.
const REPEAT_LIMIT: Duration = Duration::from_secs(45);
/// Pause after a failure.
const PAUSE: Duration = Duration::from_millis(20);
/// Longest pause between operations, in milliseconds: histories stay short enough to be judged.
const MAX_THINKING_MS: u64 = 20;

pub(super) struct User {
    nodes: Nodes,
    /// What it reads through; empty if it asks the nodes.
    pub(super) near: NearCaches,
    ledger: Arc<Ledger>,
    served: ServedCounter,
    rng: StdRng,
    id: u64,
    serial: u64,
    /// The node that it uses now, and for how many operations more.
    at: usize,
    stays: u32,
    patience: Duration,
    /// The value that it saw last.
    seen: i64,
}

/// An answer, or none.
enum Told {
    /// What was done, with its answer.
    Done(Deed),
    /// Another node may know more.
    Again,
    /// The cache has forgotten what came of it.
    Forgotten,
}

impl User {
    pub(super) fn new(nodes: &Nodes, ledger: &Arc<Ledger>, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        Self {
            nodes: nodes.clone(),
            near: NearCaches::default(),
            ledger: Arc::clone(ledger),
            served: ledger.progress.add_client(),
            id: rng.random::<u64>().max(1),
            serial: 0,
            at: 0,
            stays: 0,
            patience: if rng.random_ratio(1, 4) {
                MUCH_PATIENCE
            } else {
                PATIENCE
            },
            seen: 0,
            rng,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        while !stop.is_cancelled() {
            let place = self.rng.random_range(0..HOT);
            let key = self.ledger.key(place);
            let deed = choose(&mut self.rng, key, self.seen);
            self.carry_out(key, deed).await?;
            let thinking = self.rng.random_range(0..=MAX_THINKING_MS);
            sleep(Duration::from_millis(thinking)).await;
        }
        Ok(())
    }

    /// Reads every key that was ever used.
    pub(super) async fn read_all(&mut self) -> anyhow::Result<()> {
        for key in self.ledger.keys() {
            self.carry_out(key, Deed::Get(None)).await?;
        }
        Ok(())
    }

    /// Does it until it is known to be done, and records it.
    async fn carry_out(&mut self, key: KeyName, deed: Deed) -> anyhow::Result<()> {
        self.serial += 1;
        let begun = self.ledger.now();
        let give_up = Instant::now() + REPEAT_LIMIT;
        let mut is_repeat = false;
        let (ended, deed) = loop {
            if self.stays == 0 {
                // A few long timeouts at the same node would look like an outage.
                let nodes = self.nodes.len();
                let moves_on = is_repeat && self.patience == MUCH_PATIENCE && nodes > 1;
                self.at = (self.at + self.rng.random_range(usize::from(moves_on)..nodes)) % nodes;
                self.stays = self.rng.random_range(1..=MAX_STAY);
            }
            self.stays -= 1;
            match timeout(self.patience, self.ask(key, deed, is_repeat)).await {
                Ok(Ok(Told::Done(done))) => {
                    self.served.increment();
                    break (self.ledger.now(), done);
                }
                Ok(Ok(Told::Forgotten)) => break (Moment::NEVER, deed),
                Ok(Ok(Told::Again)) | Err(_) => {}
                Ok(Err(error)) => return Err(error),
            }
            if Instant::now() >= give_up {
                break (Moment::NEVER, deed);
            }
            is_repeat = true;
            self.stays = 0;
            sleep(PAUSE).await;
        };
        if let Deed::Get(seen) = deed {
            // A read without an answer says nothing.
            if ended == Moment::NEVER {
                return Ok(());
            }
            self.seen = seen.unwrap_or(0);
        }
        self.ledger.record(key, Span { begun, ended, deed });
        Ok(())
    }

    async fn ask(&self, key: KeyName, deed: Deed, is_repeat: bool) -> anyhow::Result<Told> {
        if let (Deed::Get(_), Some(near)) = (deed, self.near.get(self.at)) {
            return Ok(near.get(key.bytes()).await.map_or(Told::Again, |found| {
                Told::Done(Deed::Get(found.map(|entry| number(&entry.value))))
            }));
        }
        let mut client = self.nodes.get(self.at)?;
        let (namespace, key) = (self.nodes.namespace.clone(), key.bytes());
        let identity = Some(pb::Identity {
            client_id: self.id,
            serial: self.serial,
            is_repeat,
            patience_ms: u64::try_from(self.patience.as_millis())?,
        });
        let told = match deed {
            Deed::Get(_) => {
                let answer = client.get(pb::GetRequest { namespace, key }).await;
                let seen = answer.map(|answer| answer.into_inner().value.as_deref().map(number));
                seen.map(Deed::Get)
            }
            Deed::Put(value) => {
                let request = put(namespace, key, value, None, identity);
                client.put(request).await.map(|_| Deed::Put(value))
            }
            Deed::Swap { from, to, .. } => {
                let condition = pb::Condition {
                    condition: Some(pb::condition::Condition::Value(text(from))),
                };
                let request = put(namespace, key, to, Some(condition), identity);
                client.put(request).await.map(|answer| Deed::Swap {
                    from,
                    to,
                    done: Some(answer.into_inner().written),
                })
            }
            Deed::Add(_) => {
                let request = pb::IncrementRequest {
                    namespace,
                    key,
                    by: 1,
                    lifetime: None,
                    identity,
                    fence: None,
                };
                let answer = client.increment(request).await;
                answer.map(|answer| Deed::Add(Some(answer.into_inner().value)))
            }
            Deed::Delete(_) => {
                let request = pb::DeleteRequest {
                    namespace,
                    key,
                    condition: None,
                    identity,
                    fence: None,
                };
                let answer = client.delete(request).await;
                answer.map(|answer| Deed::Delete(Some(answer.into_inner().deleted)))
            }
        };
        told.map_or_else(
            |status| judge(&status, is_repeat),
            |done| Ok(Told::Done(done)),
        )
    }
}

/// What a client does next to a key. The value that it saw last is `seen`.
pub(super) fn choose(rng: &mut StdRng, key: KeyName, seen: i64) -> Deed {
    let kind = rng.random_range(0..100);
    if key.is_counter() {
        return if kind < 50 {
            Deed::Get(None)
        } else {
            Deed::Add(None)
        };
    }
    // One that nobody has written yet, and that a script's floating-point numbers hold exactly.
    let value = rng.random_range(1..1 << 46);
    match kind {
        0..60 => Deed::Get(None),
        60..75 => Deed::Put(value),
        75..90 => Deed::Swap {
            from: seen,
            to: value,
            done: None,
        },
        90..97 => Deed::Add(None),
        _ => Deed::Delete(None),
    }
}

/// What a refusal means.
fn judge(status: &Status, is_repeat: bool) -> anyhow::Result<Told> {
    match status.code() {
        // OUTCOME_FORGOTTEN: a repeat that came too late.
        Code::Aborted if is_repeat => Ok(Told::Forgotten),
        // The connection was closed under it; a node's own words have no source.
        Code::Internal if std::error::Error::source(status).is_some() => Ok(Told::Again),
        Code::InvalidArgument | Code::Unimplemented | Code::Internal => {
            anyhow::bail!("the cache refuses a good request: {status}")
        }
        Code::Ok
        | Code::Cancelled
        | Code::Unknown
        | Code::DeadlineExceeded
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss
        | Code::Unauthenticated => Ok(Told::Again),
    }
}

fn put(
    namespace: String,
    key: Bytes,
    value: i64,
    condition: Option<pb::Condition>,
    identity: Option<pb::Identity>,
) -> pb::PutRequest {
    pb::PutRequest {
        namespace,
        key,
        value: text(value),
        lifetime: None,
        condition,
        identity,
        fence: None,
    }
}

/// A number as the cache counts in it.
fn text(number: i64) -> Bytes {
    number.to_string().into()
}

fn number(text: &[u8]) -> i64 {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    // Nobody writes this one.
    number.unwrap_or(i64::MIN)
}
