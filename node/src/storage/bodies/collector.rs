//! The thread that gives back the disk space of deleted log entries.
//!
//! It [counts](super::segment_use) what the database needs of each kept segment of the journal, retires those that hold
//! nothing, and has the writer copy the last entries out of sparse ones. It keeps no books on disk, so a crash leaves
//! nothing to repair. The thread also [trims](super::trim) entries that are mostly dead, and has
//! [stale tables](crate::storage::database::stale_tables) compacted. All of that is [paced](crate::storage::pace).
//!
//! Invariant: a segment is retired only when no place refers to it. Changes of the log are synced before the database
//! has them, so no crash brings such a place back.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use lockstep_model::ShardId;
use parking_lot::Mutex;

use super::{
    garbage::{Garbage, News},
    kept_entries::KeptEntries,
    segment_use::{SegmentUse, first_places},
    trim::Step,
};
use crate::{
    process::crash,
    storage::{
        commit::{
            journal::Generation,
            stats::StorageStats,
            writer::{MAX_BACKGROUND_OPS, Relocated, Relocator},
        },
        database::{
            family::Family, flush_timer::FlushTimer, records::Records, stale_tables::StaleTables,
        },
        pace::{Lag, Pace, Pacing, SPACE_TIME},
        volume::space::{Level, Space},
    },
};

/// The pause between two turns.
const PAUSE: Duration = Duration::from_millis(100);
/// A turn trims for about so long, without its rests. Only the next one frees any space.
const TRIM_TIME: Duration = Duration::from_millis(100);
/// The pause after a failure, so that one that lasts does not flood the log.
const RETRY: Duration = Duration::from_secs(10);
/// While the node is busy and there is ample space, so many segments' worth may be wasted: most entries die soon without being copied.
const SPARE_SEGMENTS: u64 = 4;
/// A segment of which less than this fraction is needed is emptied in any case, because that costs next to nothing.
const TINY_SHARE: u64 = 16;
/// Most segments that are emptied in a round. Their copies take space before any is freed.
const MAX_EMPTIED: usize = 4;
/// Entries are copied in pieces of about this size, so that appends do not wait long behind them.
const PIECE_BYTES: usize = 1 << 20;
/// Kept segments may waste this fraction of what is needed of them. Trimmed entries may waste a half, which makes twice
/// the live bytes in all.
const WASTE_SHARE: u64 = 3;
/// A node is quiet if it has written less than a fraction of a segment in this time.
const QUIET_TIME: Duration = Duration::from_secs(10);
const QUIET_SHARE: u64 = 4;
/// Stale tables of less than this fraction of a segment are not worth a compaction.
const COMPACTION_SHARE: u64 = 8;
/// Trimming takes space before it frees any, so it leaves so many segments free for copies and compactions. With less,
/// it takes one step in each [`QUIET_TIME`].
pub(in crate::storage) const TRIM_RESERVE_SEGMENTS: u64 = 3;
/// For so long after a replica that is catching up has asked for room, no waste is tolerated.
const HURRY_TIME: Duration = Duration::from_secs(10);

/// The kept entries of all shards.
#[derive(Debug, Default)]
pub(crate) struct Shards {
    /// Of each shard that was opened here.
    pub(crate) kept: Mutex<BTreeMap<ShardId, Arc<KeptEntries>>>,
    /// The shards whose damaged replicas were deleted, and have not been opened since.
    pub(crate) emptied: Mutex<BTreeSet<ShardId>>,
    /// When a replica last asked for room.
    hurried: Mutex<Option<Instant>>,
}

impl Shards {
    /// A replica that is catching up needs room: the collector is to free all that it can.
    pub(crate) fn hurry(&self) {
        *self.hurried.lock() = Some(Instant::now());
    }

    fn is_hurried(&self) -> bool {
        self.hurried
            .lock()
            .is_some_and(|at| at.elapsed() < HURRY_TIME)
    }
}

/// The handle to the thread. Dropping it ends the thread.
pub(crate) struct Collector {
    garbage: Arc<Garbage>,
    pacing: Arc<Pacing>,
    thread: Option<JoinHandle<()>>,
}

impl Collector {
    /// Starts the thread.
    pub(crate) fn start(
        records: Records,
        space: Arc<Space>,
        garbage: Arc<Garbage>,
        relocator: Relocator,
        stats: Arc<StorageStats>,
        shards: Arc<Shards>,
        pacing: Arc<Pacing>,
    ) -> io::Result<Self> {
        garbage.look_again();
        let collecting = Collecting {
            records,
            space,
            garbage: Arc::clone(&garbage),
            relocator,
            stats,
            shards,
            pace: pacing.begin(SPACE_TIME),
            pacing: Arc::clone(&pacing),
            usage: SegmentUse::new(),
            tables: StaleTables::default(),
            window: (Instant::now(), 0),
            is_quiet: false,
            has_trimmed: false,
            is_trimming: false,
            unflushed: 0,
            flush_timer: FlushTimer::new(Instant::now()),
            unreadable: BTreeSet::new(),
            untrimmable: BTreeSet::new(),
        };
        let thread = thread::Builder::new()
            .name("storage-collect".to_owned())
            .spawn(move || collecting.run())?;
        Ok(Self {
            garbage,
            pacing,
            thread: Some(thread),
        })
    }

    /// True if the thread has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.pacing.end();
        self.garbage.close();
        if self
            .thread
            .take()
            .is_some_and(|thread| thread.join().is_err())
        {
            tracing::error!("the storage's collector panicked");
        }
    }
}

/// Bytes of a kept segment.
#[derive(Clone, Copy, Debug)]
struct Usage {
    size: u64,
    needed: u64,
}

/// The thread's state.
struct Collecting {
    records: Records,
    space: Arc<Space>,
    garbage: Arc<Garbage>,
    relocator: Relocator,
    stats: Arc<StorageStats>,
    shards: Arc<Shards>,
    pacing: Arc<Pacing>,
    /// Begins anew whenever nothing is left to do.
    pace: Pace,
    usage: SegmentUse,
    tables: StaleTables,
    /// When the present [`QUIET_TIME`] began, and how many bytes were written until then.
    window: (Instant, u64),
    /// True if little was written in the last one.
    is_quiet: bool,
    /// True if something was trimmed in the present one.
    has_trimmed: bool,
    /// True if the last turn had too little time to trim everything.
    is_trimming: bool,
    /// Bytes in tables whose deletion may not be flushed yet.
    unflushed: u64,
    flush_timer: FlushTimer,
    /// Segments that could not be emptied. They stay until nothing in them is needed.
    unreadable: BTreeSet<Generation>,
    /// Shards whose entries could not be read, which is logged once.
    untrimmable: BTreeSet<ShardId>,
}

impl Collecting {
    fn run(mut self) {
        let (mut pause, mut level) = (PAUSE, Level::Ample);
        while self.garbage.pause(pause) {
            crash::part("the collector of the storage");
            let now = match self.shards.is_hurried() {
                true => self.space.level().max(Level::Low),
                false => self.space.level(),
            };
            let before = std::mem::replace(&mut level, now);
            if before != level {
                self.garbage.look_again();
            }
            pause = match self.turn(level) {
                Ok(()) => PAUSE,
                Err(error) => {
                    tracing::warn!(%error, "cannot free disk space: retrying in a few seconds");
                    self.garbage.look_again();
                    RETRY
                }
            };
        }
    }

    /// Does a part of each kind of work.
    fn turn(&mut self, level: Level) -> io::Result<()> {
        let is_hurried = self.shards.is_hurried();
        let _unpaced = is_hurried.then(|| self.pacing.suspend());
        self.pace.resume();
        let mut is_emptying = false;
        if let Some(news) = self.garbage.take() {
            self.note_stale(&news)?;
            is_emptying = self.round(level)?;
        }
        if level == Level::Full {
            return Ok(());
        }
        self.measure_load()?;
        if self.is_quiet && level == Level::Ample {
            let written = self.stats.read().bytes;
            if self.flush_timer.take_due(Instant::now(), written) {
                self.records.engine.flush()?;
            }
        }
        self.is_trimming = self.trim()?;
        if self.is_quiet || level == Level::Low {
            let least = self.space.budget().segment / COMPACTION_SHARE;
            self.tables
                .compact(&self.records.engine, least, is_hurried)?;
        }
        if !is_emptying && !self.is_trimming {
            self.pace = self.pacing.begin(SPACE_TIME);
        }
        Ok(())
    }

    fn measure_load(&mut self) -> io::Result<()> {
        let (began, before) = self.window;
        if began.elapsed() < QUIET_TIME {
            return Ok(());
        }
        let written = self.stats.read().bytes;
        let is_quiet = written - before < self.space.budget().segment / QUIET_SHARE;
        (self.window, self.has_trimmed) = ((Instant::now(), written), false);
        if is_quiet && !self.is_quiet {
            self.garbage.look_again();
        }
        self.is_quiet = is_quiet;
        // The writer releases a flushed segment only after a request, and none may come.
        match self.relocator.reserve() {
            Some(slot) if is_quiet && written > before => slot.submit(Vec::new())(),
            Some(_) | None => Ok(()),
        }
    }

    /// The shards take turns, because their entries share segments. True if time ran out.
    fn trim(&mut self) -> io::Result<bool> {
        let mut worked = Duration::ZERO;
        let reserve = TRIM_RESERVE_SEGMENTS * self.space.budget().segment;
        let mut busy = self.shards.kept.lock().clone();
        while !busy.is_empty() && worked < TRIM_TIME {
            for (shard, kept) in std::mem::take(&mut busy) {
                if self.has_trimmed && self.space.free() < reserve {
                    return Ok(false);
                }
                let began = Instant::now();
                if self.trim_shard(shard, &kept)? {
                    busy.insert(shard, kept);
                }
                worked += began.elapsed();
                self.pace.rest();
            }
        }
        Ok(!busy.is_empty())
    }

    /// Takes one step; true if there may be more to do.
    fn trim_shard(&mut self, shard: ShardId, kept: &KeptEntries) -> io::Result<bool> {
        let Some(slot) = self.relocator.reserve() else {
            return Ok(false);
        };
        let mut step = Step::default();
        let examined = kept.trim(&self.records, shard, &mut step);
        let is_busy = !step.is_idle() && examined.is_ok();
        if let Err(error) = examined
            && self.untrimmable.insert(shard)
        {
            tracing::error!(%error, %shard, "cannot read the log entries that are to be trimmed: check the disk");
        }
        if !step.ops.is_empty() {
            self.has_trimmed = true;
            for (family, bytes) in step.replaced {
                self.tables.add(family, bytes);
                self.unflushed += bytes;
            }
            kept.submit(step.ops, |ops| slot.submit(ops))()?;
            self.garbage.look_again();
        }
        Ok(is_busy)
    }

    fn note_stale(&mut self, news: &News) -> io::Result<()> {
        let engine = &self.records.engine;
        let mut note = |family, bytes| {
            self.tables.add(family, bytes);
            self.unflushed += bytes;
        };
        for (family, from, to) in &news.ranges {
            note(*family, engine.table_bytes(*family, from, to)?);
            if *family == Family::Log {
                note(Family::Place, engine.table_bytes(Family::Place, from, to)?);
            }
            self.pace.rest();
        }
        if news.entries > 0 {
            for family in [Family::Log, Family::Place] {
                note(family, engine.record_bytes(family, news.entries)?);
            }
        }
        Ok(())
    }

    /// Frees what it can of the journal. True if there were sparse segments.
    fn round(&mut self, level: Level) -> io::Result<bool> {
        let used = self.retire_unused()?;
        let segment = self.space.budget().segment;
        let waste = used.iter().map(|(_, usage)| usage.needed).sum::<u64>() / WASTE_SHARE;
        let sparse = match level {
            Level::Ample if self.is_quiet => sparse(used, waste, MAX_EMPTIED),
            Level::Ample => sparse(used, waste + SPARE_SEGMENTS * segment, MAX_EMPTIED),
            // Copies take space before they free any.
            Level::Low => sparse(used, 0, 1),
            Level::Full => return Ok(false),
        };
        if self.unflushed >= segment {
            self.records.engine.flush()?;
            self.unflushed = 0;
        }
        if sparse.is_empty() {
            return Ok(false);
        }
        // Trimming may yet take the entries out of them, so copying waits for it as long as there is time.
        if !self.is_trimming || self.pace.lag() == Lag::FULL {
            self.empty(&sparse)?;
        }
        self.garbage.look_again();
        Ok(true)
    }

    /// Gives the kept segments that remain, and can be read.
    fn retire_unused(&mut self) -> io::Result<Vec<(Generation, Usage)>> {
        // In this order: a segment that is kept later may have places that the count does not see.
        let kept = self.records.segments.kept()?;
        self.usage.update(&self.records.engine, &mut self.pace)?;
        let mut used = Vec::new();
        for (segment, size) in kept {
            let needed = self.usage.needed(segment);
            if needed == 0 {
                self.records.segments.retire(segment)?;
                self.unreadable.remove(&segment);
                self.pace.rest();
            } else if !self.unreadable.contains(&segment) {
                used.push((segment, Usage { size, needed }));
            }
        }
        Ok(used)
    }

    /// Has what is needed of these segments written again. Records keep their checksums, so damage stays visible.
    fn empty(&mut self, segments: &[Generation]) -> io::Result<()> {
        let pinned = self.records.segments.pin();
        let (mut piece, mut bytes) = (Vec::new(), 0);
        for block in self.usage.blocks_in(segments) {
            let mut places = first_places(&self.records.engine, block, block)?;
            places.retain(|(_, place)| segments.contains(&place.segment));
            for (key, from) in places {
                match pinned.read(from) {
                    Ok(value) => {
                        bytes += value.len();
                        let key = key.to_vec();
                        piece.push(Relocated { key, from, value });
                    }
                    Err(error) => {
                        if self.unreadable.insert(from.segment) {
                            tracing::error!(%error, segment = from.segment.number, "cannot read a log entry in the journal: check the disk");
                        }
                    }
                }
                if bytes >= PIECE_BYTES || piece.len() >= MAX_BACKGROUND_OPS {
                    self.relocator.relocate(std::mem::take(&mut piece))?;
                    bytes = 0;
                    self.pace.rest();
                }
            }
            self.pace.rest();
        }
        self.relocator.relocate(piece)
    }
}

/// At `most` so many segments that are worth emptying if `tolerated` bytes may be wasted, the cheapest first. More than
/// a quarter of each is waste, so copying writes at most three times as much as it frees.
fn sparse(mut used: Vec<(Generation, Usage)>, tolerated: u64, most: usize) -> Vec<Generation> {
    let mut wasted: u64 = used
        .iter()
        .map(|(_, usage)| usage.size.saturating_sub(usage.needed))
        .sum();
    used.retain(|(_, usage)| usage.needed + usage.needed / WASTE_SHARE < usage.size);
    used.sort_by_key(|(_, usage)| usage.needed);
    let mut chosen = Vec::new();
    for (segment, Usage { size, needed }) in used {
        if chosen.len() < most && (wasted > tolerated || needed < size / TINY_SHARE) {
            wasted -= size - needed;
            chosen.push(segment);
        }
    }
    chosen
}
