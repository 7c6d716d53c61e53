//! The one thread that writes: group commit for all shards of the node.
//!
//! Whatever waits is written to the journal as one group and synced once, then applied to the
//! database and acknowledged in order. While the device syncs one group, the next gathers; so the
//! more there is to do, the more each sync carries, and nobody waits for a timer. Appends to logs are acknowledged
//! before the database has them ([`super::backlog`]).
//!
//! Invariant: requests take effect, and are acknowledged, in the order in which they were handed
//! in, those of different shards too; a request is acknowledged only when it is as durable as it
//! asked to be. After a write has failed nothing is written any more: a device that failed to sync
//! may report success the next time, with the data gone (Rebello et al., "Can Applications Recover
//! from fsync Failures?", USENIX ATC 2020). What found no room before it was synced has not failed: it is
//! written when there is room, and all else waits behind it.

mod recovery;

use std::{
    io,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::{
    backlog::{Applied, Backlog},
    beat::Beat,
    flusher::Flusher,
    high_water::{Group, HighWater},
    journal::{Journal, Place},
    stats::{GroupSize, StorageStats},
};
use crate::{
    process::crash::{self, Point},
    storage::{
        bodies::garbage::Garbage,
        database::{
            cipher::Cipher,
            damage::Damage,
            engine::{Engine, EngineError},
            family::Family,
            meta_record,
            op::Op,
            records::Records,
        },
        log::place_record,
        volume::space::{self, Space, Writes},
    },
};

/// Most requests that wait. A shard has a few under way at a time; beyond this, callers wait.
const QUEUE_REQUESTS: usize = 1_024;
/// Most bytes in one group: bounds how long the first of it waits for the last.
const MAX_GROUP_BYTES: usize = 4 << 20;
/// Most changes that background work hands in at a time, so that appends wait about a millisecond behind them.
pub(crate) const MAX_BACKGROUND_OPS: usize = 256;
/// How long the collector waits for the writer, which on a full disk may in turn wait for what the collector frees.
const RELOCATION_LIMIT: Duration = Duration::from_secs(10);

/// When a write is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Durability {
    /// With a later write that is synced; in the same order in any case.
    Ordered,
    /// Before it is acknowledged.
    Synced,
}

/// What becomes of a request is told through this, on the writer's thread: it must be quick.
pub(crate) type Done = Box<dyn FnOnce(Result<(), WriteFailed>) + Send>;

/// Changes that take effect together.
pub(crate) struct Request {
    /// In order. None at all makes a barrier: done when all before it is.
    pub(crate) ops: Vec<Op>,
    /// When it may be acknowledged.
    pub(crate) durability: Durability,
    /// Is told the outcome.
    pub(crate) done: Done,
    /// Only for an append, whose entries are read from memory until this is called: `done` may come first.
    pub(crate) applied: Option<Applied>,
}

/// A write was not done, or is not known to have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteFailed {
    /// The storage is shut down.
    #[error("the storage is shut down")]
    Stopped,
    /// The engine failed, now or at an earlier write.
    #[error("{0}; nothing is written any more: check the disk, then restart the node")]
    Engine(#[from] EngineError),
}

impl From<WriteFailed> for io::Error {
    fn from(failed: WriteFailed) -> Self {
        Self::other(failed)
    }
}

/// Ends with the result of a last sync.
pub(crate) type WriterThread = JoinHandle<Result<(), EngineError>>;

/// A log entry that is to leave its segment.
pub(crate) struct Relocated {
    pub(crate) key: Vec<u8>,
    /// Where it was read.
    pub(crate) from: Place,
    pub(crate) value: Vec<u8>,
}

/// The collector's way to the writer. It does not keep the writer alive.
pub(crate) struct Relocator(mpsc::WeakSender<Message>);

impl Relocator {
    /// Writes again those entries that are still where they were read. Blocks until they are durable, or fails after
    /// [`RELOCATION_LIMIT`]; they may then still be written.
    pub(crate) fn relocate(&self, entries: Vec<Relocated>) -> io::Result<()> {
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        let done: Done = Box::new(move |result| {
            // The collector may have given up.
            let _ = tell.send(result);
        });
        let queue = self.0.upgrade().ok_or(WriteFailed::Stopped)?;
        let sent = queue.try_send(Message::Relocate(entries, done));
        sent.map_err(|refused| io::Error::other(refused.to_string()))?;
        Ok(told
            .recv_timeout(RELOCATION_LIMIT)
            .map_err(io::Error::other)??)
    }

    /// Reserves a slot in the writer's queue; none if that is full or closed.
    pub(crate) fn reserve(&self) -> Option<Slot> {
        self.0.upgrade()?.try_reserve_owned().ok().map(Slot)
    }
}

/// The right to hand in changes without waiting or failing. The writer does not end while it exists.
pub(crate) struct Slot(mpsc::OwnedPermit<Message>);

impl Slot {
    /// Hands in changes whose values are sealed. The result waits until they are applied, or fails after
    /// [`RELOCATION_LIMIT`]; they are then still written.
    pub(crate) fn submit(self, ops: Vec<Op>) -> impl FnOnce() -> io::Result<()> {
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        let done: Done = Box::new(move |result| {
            // The collector may have given up.
            let _ = tell.send(result);
        });
        self.0.send(Message::Rewrite(ops, done));
        move || {
            let result = told.recv_timeout(RELOCATION_LIMIT);
            Ok(result.map_err(io::Error::other)??)
        }
    }
}

enum Message {
    Write(Request),
    Relocate(Vec<Relocated>, Done),
    /// Changes of the collector, which do not count as log entries.
    Rewrite(Vec<Op>, Done),
    /// Begins a new segment of the journal.
    Rotate(Done),
    Stop,
}

/// The handle to the writer thread. Dropping it writes what waits, and ends the thread.
pub(crate) struct Writer {
    pub(in crate::storage) beat: Arc<Beat>,
    queue: mpsc::Sender<Message>,
    cipher: Arc<Cipher>,
    space: Arc<Space>,
    thread: Mutex<Option<WriterThread>>,
}

impl Writer {
    /// Starts the thread. The database has all that is in the journal.
    pub(crate) fn start(
        records: &Records,
        space: Arc<Space>,
        stats: Arc<StorageStats>,
        high_water: HighWater,
        journal: Journal,
        garbage: Arc<Garbage>,
    ) -> io::Result<Self> {
        let (queue, waiting) = mpsc::channel(QUEUE_REQUESTS);
        let engine = Arc::clone(&records.engine);
        let closing = Arc::clone(&space);
        let writing = Writing {
            flusher: Flusher::new(Arc::clone(&engine), Arc::clone(&space)),
            engine,
            damage: records.damage.clone(),
            space,
            stats,
            high_water,
            journal,
            garbage,
            backlog: Backlog::default(),
            failed: None,
        };
        let beat = Arc::<Beat>::default();
        let beating = Arc::clone(&beat);
        let thread = thread::Builder::new()
            .name("storage-writer".to_owned())
            .spawn(move || writing.run(waiting, &beating))?;
        Ok(Self {
            beat,
            queue,
            space: closing,
            cipher: Arc::clone(&records.cipher),
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Hands a request in; waits only for room in the queue. Its place in the order is that of the
    /// return.
    ///
    /// # Errors
    /// [`WriteFailed::Stopped`]; then `done` is never called.
    pub(crate) async fn submit(&self, mut request: Request) -> Result<(), WriteFailed> {
        for op in &mut request.ops {
            if let Op::Put(family, key, value) = op
                && !meta_record::is_own(*family, key)
            {
                *value = self
                    .cipher
                    .seal(key, std::mem::take(value))
                    .map_err(EngineError::from)?;
            }
        }
        self.queue
            .send(Message::Write(request))
            .await
            .map_err(|_| WriteFailed::Stopped)
    }

    /// Writes and waits until it is done.
    pub(crate) async fn write(
        &self,
        ops: Vec<Op>,
        durability: Durability,
    ) -> Result<(), WriteFailed> {
        let (done, told) = oneshot::channel();
        let done: Done = Box::new(move |result| {
            // A caller that has gone away does not want to know.
            let _ = done.send(result);
        });
        self.submit(Request {
            ops,
            durability,
            done,
            applied: None,
        })
        .await?;
        told.await.unwrap_or(Err(WriteFailed::Stopped))
    }

    /// Waits until all that was handed in before is done.
    pub(crate) async fn barrier(&self) -> Result<(), WriteFailed> {
        self.write(Vec::new(), Durability::Ordered).await
    }

    /// For the collector.
    pub(crate) fn relocator(&self) -> Relocator {
        Relocator(self.queue.downgrade())
    }

    /// True once the thread has ended, or takes no more.
    pub(crate) fn has_ended(&self) -> bool {
        self.queue.is_closed()
    }

    /// Writes what waits, and takes no more; what finds no room is given up. The thread is to be joined where
    /// blocking is allowed.
    pub(crate) async fn stop(&self) -> Option<WriterThread> {
        self.space.close();
        // An error means that it has stopped already.
        let _ = self.queue.send(Message::Stop).await;
        self.thread.lock().take()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let Some(thread) = self.thread.lock().take() else {
            return;
        };
        self.space.close();
        // Replacing the sender closes the queue, which ends the thread once it is empty.
        let (closed, _) = mpsc::channel(1);
        drop(std::mem::replace(&mut self.queue, closed));
        if thread.join().is_err() {
            tracing::error!("the storage writer panicked");
        }
    }
}

/// The thread's state.
struct Writing {
    engine: Arc<Engine>,
    damage: Damage,
    space: Arc<Space>,
    stats: Arc<StorageStats>,
    high_water: HighWater,
    journal: Journal,
    flusher: Flusher,
    garbage: Arc<Garbage>,
    backlog: Backlog,
    failed: Option<EngineError>,
}

impl Writing {
    fn run(mut self, mut waiting: mpsc::Receiver<Message>, beat: &Beat) -> Result<(), EngineError> {
        let mut messages = Vec::with_capacity(QUEUE_REQUESTS);
        while waiting.blocking_recv_many(&mut messages, QUEUE_REQUESTS) > 0 {
            crash::part("the storage writer");
            self.stats.set_busy(true);
            let mut group = Vec::with_capacity(messages.len());
            let mut size = GroupSize::default();
            for message in messages.drain(..) {
                match message {
                    Message::Write(request) => {
                        size.requests += 1;
                        for op in &request.ops {
                            size.entries += usize::from(op.is_entry());
                            size.bytes += op.bytes();
                        }
                        group.push(request);
                        if size.bytes >= MAX_GROUP_BYTES {
                            self.commit(std::mem::take(&mut group), std::mem::take(&mut size));
                        }
                    }
                    Message::Relocate(entries, done) => {
                        // What came before may delete or replace some of them.
                        self.commit(std::mem::take(&mut group), std::mem::take(&mut size));
                        self.relocate(entries, done);
                    }
                    Message::Rewrite(ops, done) => {
                        self.commit(std::mem::take(&mut group), std::mem::take(&mut size));
                        self.rewrite(ops, done);
                    }
                    Message::Rotate(done) => self.rotate(done),
                    Message::Stop => waiting.close(),
                }
            }
            beat.during(|| self.commit(group, size));
            self.stats.set_busy(false);
        }
        if let Some(error) = self.failed {
            return Err(error);
        }
        self.journal.sync().map_err(sync_failed)?;
        if let Err(error) = self.apply_backlog() {
            tracing::warn!(%error, "the last appends are only in the journal; the next start applies them");
        }
        Ok(())
    }

    fn relocate(&mut self, entries: Vec<Relocated>, done: Done) {
        let mut ops = Vec::with_capacity(entries.len());
        for Relocated { key, from, value } in entries {
            match self.engine.get(Family::Log, &key) {
                Ok(Some(present)) if present == place_record::encode(&key, from) => {
                    ops.push(Op::Put(Family::Log, key, value));
                }
                Ok(_) => {}
                Err(error) => return done(Err(error.into())),
            }
        }
        self.rewrite(ops, done);
    }

    /// Changes of the log are always synced, and others may be lost.
    fn rewrite(&mut self, ops: Vec<Op>, done: Done) {
        let size = GroupSize {
            requests: 1,
            entries: 0,
            bytes: ops.iter().map(Op::bytes).sum(),
        };
        let durability = Durability::Ordered;
        self.commit(
            vec![Request {
                ops,
                durability,
                done,
                applied: None,
            }],
            size,
        );
    }

    fn commit(&mut self, mut group: Vec<Request>, size: GroupSize) {
        if group.is_empty() {
            return;
        }
        let result = match &self.failed {
            Some(error) => Err(error.clone()),
            None => self.write(&mut group, size),
        };
        if let Err(error) = &result {
            self.failed(error, group.len());
        }
        for request in group {
            (request.done)(result.clone().map_err(WriteFailed::from));
        }
        // What is durable is acknowledged first: this may have to wait for a flush.
        if self.failed.is_none()
            && let Err(error) = self.make_room()
        {
            self.failed(&error, 1);
        }
    }

    fn failed(&mut self, error: &EngineError, requests: usize) {
        self.stats.failed(requests);
        if self.failed.is_none() {
            tracing::error!(%error, "a write failed: writing nothing more");
            self.failed = Some(error.clone());
        }
    }

    fn write(&mut self, group: &mut [Request], size: GroupSize) -> Result<(), EngineError> {
        let Some((number, places)) = self.record(group, size)? else {
            return self.apply_backlog();
        };
        if group.iter().all(|request| request.applied.is_some()) {
            let appends = group.iter_mut().filter_map(|request| {
                Some((std::mem::take(&mut request.ops), request.applied.take()?))
            });
            self.backlog.add(number, appends, places);
            return Ok(());
        }
        self.apply_backlog()?;
        let ops = || group.iter().flat_map(|request| &request.ops);
        self.recovering(|writing| {
            let apply = || writing.engine.apply(number, ops(), &places);
            writing.space.with_room(Writes::Group, apply)
        })?;
        self.garbage.applied(ops());
        let appends = group
            .iter_mut()
            .filter_map(|request| request.applied.take());
        appends.for_each(|applied| applied());
        Ok(())
    }

    /// Writes a group to the journal, and gives its number and where its values are; none if it is only barriers.
    fn record(
        &mut self,
        group: &[Request],
        size: GroupSize,
    ) -> Result<Option<(Group, Vec<Place>)>, EngineError> {
        let ops = || group.iter().flat_map(|request| &request.ops);
        // The collector takes what the database says of the log for durable.
        let synced = ops().any(Op::changes_log)
            || group
                .iter()
                .any(|request| request.durability == Durability::Synced);
        if !synced && ops().next().is_none() {
            return Ok(None);
        }
        let begin = Instant::now();
        let places = self.journal.places(ops());
        let append = || self.journal.append(ops()).map_err(journal_failed);
        let number = self.space.with_room(Writes::Group, append)?;
        if size.entries > 0 {
            crash::point(Point::LogAppendBeforeSync);
        }
        if synced {
            self.journal.sync().map_err(sync_failed)?;
            let note = || self.high_water.reached(number).map_err(high_water_failed);
            self.space.with_room(Writes::Group, note)?;
        }
        self.stats.wrote(size, synced.then(|| begin.elapsed()));
        if size.entries > 0 {
            crash::point(Point::LogAppendAfterSync);
        }
        Ok(Some((number, places)))
    }

    fn apply_backlog(&mut self) -> Result<(), EngineError> {
        self.recovering(|writing| {
            let apply = || writing.backlog.apply(&writing.engine);
            writing.space.with_room(Writes::Group, apply)
        })
    }

    /// Keeps the backlog and the journal from growing without bound.
    fn make_room(&mut self) -> Result<(), EngineError> {
        if self.backlog.is_full() || self.journal.is_full() {
            self.apply_backlog()?;
        }
        if let Some(flushed) = self.flusher.ended(self.journal.is_full()) {
            flushed.or_else(|error| self.flush_after(error))?;
            self.journal.release().map_err(journal_failed)?;
            self.garbage.look_again();
        }
        if self.journal.is_full() {
            self.journal.sync().map_err(sync_failed)?;
            let rotate = || self.journal.rotate().map_err(journal_failed);
            self.space.with_room(Writes::Group, rotate)?;
            self.space.check_marks();
            self.flusher.begin()?;
        }
        Ok(())
    }
}

fn journal_failed(error: io::Error) -> EngineError {
    if space::is_full(&error) {
        EngineError::Full(error.to_string())
    } else {
        EngineError::Journal(error.to_string())
    }
}

/// Whatever made a sync fail, another may succeed wrongly.
fn sync_failed(error: io::Error) -> EngineError {
    EngineError::Journal(error.to_string())
}

fn high_water_failed(error: io::Error) -> EngineError {
    if space::is_full(&error) {
        EngineError::Full(error.to_string())
    } else {
        EngineError::HighWater(error.to_string())
    }
}
