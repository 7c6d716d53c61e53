//! The commands of a connection that run together: one program, and at most one log entry.
//!
//! Invariants: every step gets exactly one reply, in order. Steps run again only if they surely had no effect.

use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{
    auth::Charge,
    error::{fault::Fault, reason::Reason},
    process::{clock, memory::BufferCharge},
    service::{
        cache::program::{Database, Entry, TooLarge, View},
        redis::{
            commands::Command,
            fault::may_be_of_a_neighbor,
            frames,
            interpreter::{self, Thread},
            program::{Finished, Program, Step, writing_steps},
            reply::{Cause, Error, Protocol, Reply},
            reply_charge::{NO_ROOM, ReplyCharge, UNCHARGED_BYTES},
        },
    },
    telemetry::metrics,
};

/// Most commands of a pipeline in one batch, so that other connections get their turn.
const MAX_CALLS: usize = 1_024;
/// Most keys of a pipeline in one batch, and of a read on this node.
pub(super) const MAX_KEYS: usize = 4_096;
/// Most scripts of a pipeline in one batch, for the same reason.
const MAX_SCRIPTS: usize = 64;
/// Most bytes of a pipeline in one batch. A larger command is alone in its batch.
const MAX_BYTES: usize = 1 << 20;
/// Most bytes of values that a pipeline brings to this node at once. One with more runs in parts.
const MAX_PART_BYTES: usize = 4 << 20;
/// How often a run may ask for keys that it has not declared. With `one_shard`, a leader adds them by itself.
const MAX_DISCOVERIES: usize = 16;
/// Heavy reads that run at once on a node, each on a thread of its own. More would starve the runtime's workers.
const MAX_HEAVY_READS: usize = 2;
/// How long a command waits for room in the node's buffers.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(60);
/// For how long a read is repeated while the cache is overloaded.
const MAX_BUSY: Duration = Duration::from_secs(10);
/// The pauses before that, and before a program is sent again to a leader that had no room for its reply.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(1);
/// Larger programs take turns. Ordinary pipelines are smaller.
const MAX_LIGHT_BYTES: usize = 64 << 10;
/// Larger reads run as programs. The longest pipeline of ordinary reads is smaller.
const MAX_DIRECT_BYTES: usize = 256 << 10;
/// The bytes of large programs that are under way at once: half of what may wait for the homes, where more would be refused.
const MAX_UNDER_WAY_BYTES: usize = 32 << 20;

static HEAVY_READS: Semaphore = Semaphore::const_new(MAX_HEAVY_READS);
static UNDER_WAY: Semaphore = Semaphore::const_new(MAX_UNDER_WAY_BYTES);
/// Programs that their leader had no room for run again one at a time. Together they would keep taking each other's room.
static REPEATS: Semaphore = Semaphore::const_new(1);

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
            bytes: step.bytes(),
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

/// Commands that wait for the rest of their pipeline.
#[derive(Default)]
pub(super) struct Batch {
    /// Without those that are running.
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
        self.tails.is_empty()
    }

    /// False if it has to run before more is added.
    pub(super) fn is_open(&self) -> bool {
        self.parts.is_empty() && self.bytes() < MAX_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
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

    /// All its steps, if they may run as a direct read.
    pub(super) fn direct_reads(&self) -> Option<&[Step]> {
        let is_whole = self.parts.is_empty() && !self.is_empty();
        (is_whole && are_direct_reads(&self.steps, self.size.bytes)).then_some(&self.steps)
    }

    fn part_length(&self) -> usize {
        self.parts.last().copied().unwrap_or(self.tails.len())
    }

    /// The steps that run next. They are then answered, failed or split.
    pub(super) fn take_part(&mut self) -> Arc<[Step]> {
        let count = self.part_length();
        self.steps.drain(..count).collect()
    }

    /// Splits the reads at its beginning or its end off that part, or else halves it.
    pub(super) fn split(&mut self, part: &[Step]) {
        let count = part.len();
        let first = match writing_steps(part) {
            Some(writing) if writing.start > 0 => writing.start,
            Some(writing) if writing.end < count => writing.end,
            Some(_) | None => count / 2,
        };
        self.steps.splice(..0, part.iter().cloned());
        self.parts.pop();
        self.parts.extend([count - first, first]);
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
        let count = self.part_length();
        self.parts.pop();
        // They are still there unless the part was taken.
        self.steps
            .drain(..self.steps.len() + count - self.tails.len());
        for tail in self.tails.drain(..count) {
            reply(to);
            to.extend(tail);
        }
        if self.is_empty() {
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

fn are_direct_reads(steps: &[Step], bytes: usize) -> bool {
    bytes <= MAX_DIRECT_BYTES && steps.iter().all(Step::is_direct_read)
}

/// The connection's charge, of which the first `base` bytes are not for replies.
struct Payer<'a> {
    charge: &'a mut BufferCharge,
    base: usize,
}

/// Runs steps that write nothing on this node: at once, or on another thread if they turn out to be heavy.
async fn read(
    program: &Program,
    mut view: View,
    payer: &mut Payer<'_>,
) -> Result<Finished, Failure> {
    let base = payer.base;
    let run = move |program: &Program, view: &mut View, charge: &mut BufferCharge, thread| {
        let (room, publisher) = (
            ReplyCharge::of_connection(charge, base),
            program.publisher.clone(),
        );
        interpreter::run(
            &program.steps,
            view,
            program.protocol,
            None,
            publisher,
            room,
            thread,
        )
    };
    if let Some(finished) = run(program, &mut view, payer.charge, Thread::Worker) {
        return Ok(finished);
    }
    let permit = HEAVY_READS.acquire().await;
    let (program, mut charge) = (program.clone(), payer.charge.take());
    let finished = spawn_blocking(move || {
        let _permit = permit;
        (
            run(&program, &mut view, &mut charge, Thread::Blocking),
            charge,
        )
    });
    let failed = || Failure::Other(Error::new("the read was interrupted: try again"));
    let (finished, charge) = finished.await.map_err(|_| failed())?;
    *payer.charge = charge;
    finished.ok_or_else(failed)
}

/// Runs a program on a replica: as a direct read if it allows that, or else at the home.
async fn send(
    program: &Program,
    database: &Database,
    more_keys: &[Bytes],
) -> Result<Finished, Failure> {
    if are_direct_reads(&program.steps, program.bytes)
        && more_keys.is_empty()
        && let Some(replies) = database.run_direct(program).await
    {
        return Ok(Finished::Replies(replies, Vec::new()));
    }
    let mut _turn = None;
    if program.bytes > MAX_LIGHT_BYTES {
        let permits = u32::try_from(program.bytes.min(MAX_UNDER_WAY_BYTES)).unwrap_or_default();
        let turn = Box::pin(timeout(MAX_WAIT, UNDER_WAY.acquire_many(permits))).await;
        _turn = turn.map_err(|_| Failure::Other(NO_ROOM))?.ok();
    }
    match database.run(program, more_keys).await {
        // The leader had no room for the values, so the program is repeated as for its reply.
        Err(fault) if fault.is_buffers_full() => Ok(Finished::TooLarge(NO_ROOM)),
        finished => Ok(finished?),
    }
}

/// Runs a program that writes nothing on the values of its keys, which it brings to this node. None if it has to run at the
/// leader.
async fn run_here(
    program: &Program,
    database: Option<&Database>,
    more_keys: &[Bytes],
    payer: &mut Payer<'_>,
) -> Result<Option<Finished>, Failure> {
    let mut keys: Vec<Bytes> = program.keys().chain(more_keys).cloned().collect();
    keys.sort_unstable();
    keys.dedup();
    let view = match database {
        None => Some(empty_view(&keys)),
        Some(database) => load(program, database, &keys, payer).await?,
    };
    match view {
        Some(view) => read(program, view, payer).await.map(Some),
        None => Ok(None),
    }
}

/// Reads the keys of steps that write nothing, once their values are charged. None if the steps have to run at the leader,
/// which knows the size of each value and reads only those that a command asks for.
async fn load(
    program: &Program,
    database: &Database,
    keys: &[Bytes],
    payer: &mut Payer<'_>,
) -> Result<Option<View>, Failure> {
    let mut room = UNCHARGED_BYTES;
    loop {
        let bytes = match fetch(database, keys, room).await? {
            Ok(view) => return Ok(Some(view)),
            Err(TooLarge { bytes }) => bytes,
        };
        let needs_values = program.has(|command| !command.ignores_values());
        let Some(bytes) = bytes.filter(|_| needs_values) else {
            payer.charge.set(payer.base);
            return Ok(None);
        };
        if program.steps.len() > 1 && bytes > MAX_PART_BYTES {
            payer.charge.set(payer.base);
            return Err(Failure::TooMuch(Error::new(
                "large values are read in parts",
            )));
        }
        if bytes > payer.charge.buffers().capacity() / 2 {
            payer.charge.set(payer.base);
            return Ok(None);
        }
        // The replies take the values' place in the charge.
        let wanted = payer.base + bytes;
        if payer.charge.try_grow(wanted).is_err() {
            let waited = Box::pin(payer.charge.wait(payer.base, wanted, MAX_WAIT)).await;
            waited.map_err(|_| Failure::Other(NO_ROOM))?;
        }
        room = bytes + UNCHARGED_BYTES;
    }
}

/// Reads keys, and tries again while the values that other clients are reading fill the node's lines.
async fn fetch(
    database: &Database,
    keys: &[Bytes],
    max_bytes: usize,
) -> Result<Result<View, TooLarge>, Fault> {
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let (began, mut pause) = (Instant::now(), *PAUSES.start());
    loop {
        match database.read(&keys, max_bytes).await {
            Err(busy) if busy.reason == Reason::Overloaded && began.elapsed() < MAX_BUSY => {
                back_off(&mut pause).await;
            }
            view => return view,
        }
    }
}

async fn back_off(pause: &mut Duration) {
    // At random, or all that were refused together would come back together.
    sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
    *pause = (2 * *pause).min(*PAUSES.end());
}

/// What these keys hold in a database that does not exist.
pub(super) fn empty_view(keys: &[impl AsRef<[u8]>]) -> View {
    let absent = keys
        .iter()
        .map(|it| (it.as_ref().to_vec(), Entry::default()));
    View::detached(absent.collect(), clock::now().0)
}

/// Runs a program atomically, and returns its replies. Without a `database` it finds no key, and must write none.
pub(super) async fn run(
    program: &Program,
    database: Option<&Database>,
    charge: &mut BufferCharge,
) -> Result<Vec<u8>, Failure> {
    let (began, base, steps) = (Instant::now(), charge.bytes(), &program.steps);
    let mut payer = Payer { charge, base };
    // A line may show an absent key with a higher version than the home showed to `WATCH`.
    let mut is_read = !program.has(Command::needs_leader)
        && steps.iter().all(|step| step.watched().is_empty())
        && program.keys().count() <= MAX_KEYS;
    let (mut keys, mut discoveries, mut pause) = (Vec::new(), 0, *PAUSES.start());
    let mut turn = None;
    while discoveries <= MAX_DISCOVERIES {
        let finished = if let Some(database) = database.filter(|_| !is_read) {
            let _turn = turn.take();
            send(program, database, &keys).await?
        } else if let Some(finished) =
            Box::pin(run_here(program, database, &keys, &mut payer)).await?
        {
            finished
        } else {
            is_read = false;
            continue;
        };
        match finished {
            Finished::Replies(replies, messages) => {
                if let Some(publisher) = program.publisher.as_ref().filter(|_| !messages.is_empty())
                {
                    let published = Box::pin(publisher.publish(messages)).await;
                    published.map_err(Failure::Other)?;
                }
                metrics::get()
                    .redis
                    .ran(is_read || database.is_none(), began.elapsed());
                return Ok(replies);
            }
            Finished::TooLarge(error) if error.1 != Cause::NoRoom || steps.len() > 1 => {
                payer.charge.set(base);
                return Err(Failure::TooMuch(error));
            }
            Finished::TooLarge(error) => {
                let patience = MAX_WAIT.checked_sub(began.elapsed());
                let patience = patience.ok_or(Failure::Other(error))?;
                if is_read || database.is_none() {
                    let wanted = payer.charge.next_attempt();
                    let waited = Box::pin(payer.charge.wait(base, wanted, patience)).await;
                    waited.map_err(Fault::from)?;
                } else {
                    Box::pin(back_off(&mut pause)).await;
                    let waited = Box::pin(timeout(patience, REPEATS.acquire())).await;
                    turn = waited.map_err(|_| Failure::Other(NO_ROOM))?.ok();
                }
            }
            Finished::Needs(more) => {
                discoveries += 1;
                keys.extend(more);
            }
        }
    }
    Err(Failure::TooMuch(Error::new(
        "the script keeps using keys that it does not declare: pass them in KEYS",
    )))
}
