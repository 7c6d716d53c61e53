//! The commands of a connection that run together: one program, and at most one log entry.
//!
//! Invariants: every step gets exactly one reply, in order. Steps run again only if they surely had no effect.

use std::time::Instant;

use bytes::Bytes;
use lockstep_model::cache::id::MAX_KEY_BYTES;
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    fault::may_be_of_a_neighbor,
    frames,
    program::{self, Call, Finished, Step},
    publish::Publisher,
    reply::{Error, Protocol, Reply},
};
use crate::{
    auth::Charge,
    error::{fault::Fault, reason::Reason},
    process::clock,
    service::cache::program::{Database, Entry, Program, Thread, View},
    telemetry::metrics,
};

/// Most commands of a pipeline in one batch, so that other connections get their turn.
const MAX_CALLS: usize = 1_024;
/// Most keys of a pipeline in one batch, and of a read on this node. Every release takes that many.
pub(super) const MAX_KEYS: usize = 4_096;
/// Most scripts of a pipeline in one batch, for the same reason.
const MAX_SCRIPTS: usize = 64;
/// Most bytes of a pipeline in one batch. A larger command is alone in its batch.
const MAX_BYTES: usize = 1 << 20;
/// How often a leader of release 0.2.0 may ask for keys that a program has not declared. Later ones add them themselves.
const MAX_DISCOVERIES: usize = 16;
/// Heavy reads that run at once on a node, each on a thread of its own. More would starve the runtime's workers.
const MAX_HEAVY_READS: usize = 2;

static HEAVY_READS: Semaphore = Semaphore::const_new(MAX_HEAVY_READS);

/// How much of a batch some commands take.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    calls: usize,
    keys: usize,
    scripts: usize,
    bytes: usize,
}

impl Size {
    fn of(step: &Step) -> Self {
        Self {
            calls: step.calls().len().max(1),
            keys: step.keys().count(),
            scripts: step
                .calls()
                .iter()
                .filter(|call| call.command.uses_lua())
                .count(),
            bytes: step
                .calls()
                .iter()
                .map(|call| bytes_of(&call.request))
                .sum(),
        }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            calls: self.calls + other.calls,
            keys: self.keys + other.keys,
            scripts: self.scripts + other.scripts,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// The memory that a command takes.
pub(super) fn bytes_of(request: &[Bytes]) -> usize {
    request.iter().map(Bytes::len).sum::<usize>() + size_of_val(request)
}

/// Commands that wait for the rest of their pipeline.
#[derive(Default)]
pub(super) struct Batch {
    steps: Vec<Step>,
    /// For each step, the replies that follow its own and need no program, such as `QUEUED`.
    tails: Vec<Vec<u8>>,
    /// Once it was too much for one program: how many steps each part has, the next one last.
    parts: Vec<usize>,
    size: Size,
    /// Against the caller's limit of bytes in flight.
    charges: Vec<Charge>,
}

impl Batch {
    pub(super) const fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// False if it has to run before more is added.
    pub(super) fn is_open(&self) -> bool {
        self.parts.is_empty() && self.bytes() < MAX_BYTES
    }

    fn bytes(&self) -> usize {
        self.size.bytes + self.tails.last().map_or(0, Vec::len)
    }

    /// Where a reply goes that follows all steps; none without steps.
    pub(super) fn tail(&mut self) -> Option<&mut Vec<u8>> {
        self.tails.last_mut()
    }

    pub(super) fn has_room_for(&self, step: &Step) -> bool {
        let size = self.size.plus(Size::of(step));
        size.calls <= MAX_CALLS
            && size.keys <= MAX_KEYS
            && size.scripts <= MAX_SCRIPTS
            && size.bytes <= MAX_BYTES
    }

    pub(super) fn push(&mut self, step: Step, charge: Option<Charge>) {
        self.size.bytes = self.bytes();
        self.size = self.size.plus(Size::of(&step));
        self.steps.push(step);
        self.tails.push(Vec::new());
        self.charges.extend(charge);
    }

    /// The steps that run next.
    pub(super) fn part(&self) -> &[Step] {
        let part = self.parts.last().and_then(|&count| self.steps.get(..count));
        part.unwrap_or(&self.steps)
    }

    /// Halves that part.
    pub(super) fn split(&mut self) {
        let count = self.parts.pop().unwrap_or(self.steps.len());
        self.parts.extend([count - count / 2, count / 2]);
    }

    /// Removes that part, and passes its replies on.
    pub(super) fn answer(&mut self, replies: Vec<u8>, to: &mut Vec<u8>) {
        if to.is_empty() && self.tails.iter().all(Vec::is_empty) {
            *to = replies;
            return self.remove_part(to, |_| {});
        }
        let mut rest = &replies[..];
        self.remove_part(to, |to| to.extend_from_slice(frames::next(&mut rest)));
    }

    /// Removes that part, with an error for each step.
    pub(super) fn fail(&mut self, error: &Error, to: &mut Vec<u8>) {
        let reply = Reply::Error(error.clone());
        // Errors are the same in both protocols.
        self.remove_part(to, |to| reply.encode(Protocol::Resp2, to));
    }

    fn remove_part(&mut self, to: &mut Vec<u8>, mut reply: impl FnMut(&mut Vec<u8>)) {
        let count = self.parts.pop().unwrap_or(self.steps.len());
        self.steps.drain(..count);
        for tail in self.tails.drain(..count) {
            reply(to);
            to.extend(tail);
        }
        if self.steps.is_empty() {
            *self = Self::default();
        }
    }
}

/// Why steps have no replies.
pub(super) enum Failure {
    /// The namespace was deleted. Nothing was carried out.
    Gone(Fault),
    /// Nothing was carried out, and fewer steps might succeed.
    TooMuch(Error),
    Other(Error),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        if matches!(
            fault.reason,
            Reason::NamespaceGone | Reason::NamespaceNotFound
        ) {
            Self::Gone(fault)
        } else if may_be_of_a_neighbor(&fault) {
            Self::TooMuch(fault.into())
        } else {
            Self::Other(fault.into())
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Gone(fault) => fault.into(),
            Failure::TooMuch(error) | Failure::Other(error) => error,
        }
    }
}

fn calls(steps: &[Step]) -> impl Iterator<Item = &Call> {
    steps.iter().flat_map(Step::calls)
}

/// Runs steps that write nothing on this node: at once, or on another thread if they turn out to be heavy.
async fn read(
    steps: &[Step],
    mut view: View,
    protocol: Protocol,
    publisher: Option<&Publisher>,
) -> Result<Finished, Failure> {
    if let Some(finished) = program::run(
        steps,
        &mut view,
        protocol,
        None,
        publisher.cloned(),
        Thread::Worker,
    ) {
        return Ok(finished);
    }
    let permit = HEAVY_READS.acquire().await;
    let (steps, publisher) = (steps.to_vec(), publisher.cloned());
    let finished = spawn_blocking(move || {
        let _permit = permit;
        program::run(
            &steps,
            &mut view,
            protocol,
            None,
            publisher,
            Thread::Blocking,
        )
    });
    let failed = || Failure::Other(Error::new("the read was interrupted: try again"));
    finished.await.ok().flatten().ok_or_else(failed)
}

/// Adds the keys that a leader asks for to sorted `keys`.
fn declare(keys: &mut Vec<Bytes>, more: Vec<Bytes>) -> Result<(), Failure> {
    // Below cluster version 4 long keys are not sent, so an older leader keeps asking for them.
    let is_withheld = |key: &Bytes| key.len() > MAX_KEY_BYTES && keys.binary_search(key).is_ok();
    if more.iter().any(is_withheld) {
        return Err(Failure::TooMuch(Error::new(format_args!(
            "a key may have {MAX_KEY_BYTES} bytes below cluster version 4: finish the upgrade"
        ))));
    }
    keys.extend(more);
    Ok(())
}

/// What these keys hold in a database that does not exist.
pub(super) fn empty_view(keys: &[impl AsRef<[u8]>]) -> View {
    let absent = keys
        .iter()
        .map(|it| (it.as_ref().to_vec(), Entry::default()));
    View::detached(absent.collect(), clock::now().0)
}

/// Runs the steps atomically, and returns their replies. Without a `database` they find no key, and must write none.
pub(super) async fn run(
    steps: &[Step],
    database: Option<&Database>,
    protocol: Protocol,
    publisher: Option<&Publisher>,
) -> Result<Vec<u8>, Failure> {
    let began = Instant::now();
    let may_block = calls(steps).any(|call| call.command.uses_lua());
    let mut keys: Vec<Bytes> = steps.iter().flat_map(Step::keys).cloned().collect();
    // A line may show an absent key with a higher version than the home showed to `WATCH`.
    let has_watches = steps.iter().any(|step| !step.watched().is_empty());
    let is_read = keys.len() <= MAX_KEYS
        && !has_watches
        && !calls(steps).any(|call| call.command.needs_leader());
    for _ in 0..=MAX_DISCOVERIES {
        keys.sort_unstable();
        keys.dedup();
        let finished = match database {
            None => read(steps, empty_view(&keys), protocol, publisher).await?,
            Some(database) if is_read => {
                let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
                read(steps, database.read(&keys).await?, protocol, publisher).await?
            }
            Some(database) => {
                let program = Program {
                    keys: keys.clone(),
                    code: program::encode(steps, protocol, publisher.map(|it| it.scope)),
                    may_block,
                    only_reads: !calls(steps).any(|call| call.command.writes()),
                };
                let unknown = || {
                    Failure::TooMuch(Error::new(
                        "the shard's leader runs a release that lacks this command: finish the upgrade",
                    ))
                };
                Finished::decode(database.run(program).await?).ok_or_else(unknown)?
            }
        };
        match finished {
            Finished::Replies(replies, messages) => {
                if let Some(Publisher { broker, scope }) =
                    publisher.filter(|_| !messages.is_empty())
                {
                    broker.publish(*scope, messages).await;
                }
                metrics::get()
                    .redis
                    .ran(is_read || database.is_none(), began.elapsed());
                return Ok(replies);
            }
            Finished::TooLarge(error) => return Err(Failure::TooMuch(error)),
            Finished::Needs(more) => declare(&mut keys, more)?,
        }
    }
    Err(Failure::TooMuch(Error::new(
        "the script keeps using keys that it does not declare: pass them in KEYS",
    )))
}
