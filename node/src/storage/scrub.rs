//! The scrub: reads all of a node's data again and again, slowly, to find damage before anybody needs the data and
//! while the other replicas are still good. What it finds goes to the list of damage, as if a reader had found it.
//!
//! Invariant: it changes nothing, and reads no faster than its rate, one record at a time.

use std::{
    io,
    ops::{ControlFlow, Range},
    sync::Arc,
    thread,
    time::Duration,
};

use lockstep_model::ShardId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    Storage,
    bodies::body_store::entry_in,
    commit::journal::{Generation, evict},
    database::{
        corrupt::RecordId,
        engine::EngineError,
        family::Family,
        record::Problem,
        records::{ReadError, Records, shard_range},
    },
    log::{log_entry, place_record},
};
use crate::{process::blocking::spawn_blocking, telemetry::metrics};

/// The scrub reads faster than its setting if a pass would take longer than this. Tables are compressed, so a pass over
/// them can take about twice as long.
const LONGEST_PASS: Duration = Duration::from_secs(12 * 60 * 60);
/// Between two passes it rests for as long as reading so many bytes takes, so that a node with little data is mostly idle.
const REST_BYTES: u64 = 32 << 20;
/// It pauses after reading this fraction of a second's bytes.
const PAUSES_PER_SECOND: u64 = 16;
/// Places that are listed at a time. An iterator that stayed open would keep deleted tables on the disk.
const PLACES_AT_A_TIME: usize = 64;
/// The device is read in pages, and only whole ones leave the page cache.
const PAGE_BYTES: u64 = 4 << 10;
/// An entry counts as at least so many bytes, because finding it takes more time than reading a small one.
const MIN_ENTRY_BYTES: usize = 1 << 10;

/// Keeps reads to a rate.
struct Pace {
    bytes_per_second: u64,
    unpaid: u64,
    stop: CancellationToken,
}

impl Pace {
    /// Blocks for as long as reading these bytes is to take; breaks once the node stops.
    fn read(&mut self, bytes: usize) -> ControlFlow<()> {
        metrics::get().damage.scrubbed_bytes.inc_by(bytes as u64);
        self.unpaid += bytes as u64;
        let step = (self.bytes_per_second / PAUSES_PER_SECOND).max(1);
        while self.unpaid >= step {
            if self.stop.is_cancelled() {
                return ControlFlow::Break(());
            }
            self.unpaid -= step;
            thread::sleep(Duration::from_micros(1_000_000 / PAUSES_PER_SECOND));
        }
        ControlFlow::Continue(())
    }
}

impl Storage {
    /// Scrubs until cancelled.
    pub async fn scrub(self: Arc<Self>, bytes_per_second: u64, stop: CancellationToken) {
        let rest = Duration::from_millis(REST_BYTES * 1_000 / bytes_per_second.max(1));
        while stop.run_until_cancelled(sleep(rest)).await.is_some() {
            let (storage, stop) = (Arc::clone(&self), stop.clone());
            let pass = spawn_blocking(move || storage.scrub_once(bytes_per_second, stop));
            match pass.await {
                Ok(Ok(())) => drop(metrics::get().damage.scrub_passes.inc()),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the scrub has not read everything: it begins again");
                }
                // It has panicked, and the node stops.
                Err(_) => return,
            }
        }
    }

    /// One pass. Damage is no error. Blocks.
    pub(super) fn scrub_once(
        &self,
        bytes_per_second: u64,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let records = &self.shared.records;
        let mut pace = Pace {
            bytes_per_second: bytes_per_second.max(stored_bytes(records)? / LONGEST_PASS.as_secs()),
            unpaid: 0,
            stop,
        };
        let tables = scrub_tables(records, &mut pace);
        let entries = scrub_entries(records, &mut pace);
        tables.and(entries).and(scrub_journal(records, &mut pace))
    }
}

fn stored_bytes(records: &Records) -> io::Result<u64> {
    let mut bytes = records
        .segments
        .kept()
        .map_or(0, |kept| kept.iter().map(|(_, size)| size).sum());
    for family in Family::ALL {
        bytes += records.engine.table_bytes(family, &[], &[0xff; 32])?;
    }
    Ok(bytes)
}

/// Places, snapshots and all other records.
fn scrub_tables(records: &Records, pace: &mut Pace) -> io::Result<()> {
    let (mut outcome, mut is_manifest_damaged) = (Ok(()), false);
    records.engine.scrub(
        |bytes| pace.read(bytes),
        |error, suspects| {
            if !suspects.is_empty() {
                for name in suspects {
                    records.corrupt(RecordId::Table { name }, Problem::Engine(error.to_string()));
                }
            } else if error.is_corruption() {
                is_manifest_damaged = true;
                records.corrupt(RecordId::Manifest, Problem::Engine(error.to_string()));
            } else {
                outcome = Err(error.into());
            }
        },
    );
    if outcome.is_ok() && !is_manifest_damaged {
        // RocksDB begins a new one now and then.
        records.damage.repaired(&RecordId::Manifest);
    }
    outcome
}

/// The entries in the journal.
fn scrub_entries(records: &Records, pace: &mut Pace) -> io::Result<()> {
    let (mut next, mut evicted) = (Vec::new(), None);
    loop {
        let keys = placed_from(records, next)?;
        let Some(last) = keys.last() else {
            return Ok(());
        };
        next = [last.as_slice(), &[0]].concat();
        for key in &keys {
            let from_device = evict_entry(records, key, &mut evicted);
            let bytes = match scrub_entry(records, key) {
                Ok(bytes) => bytes,
                Err(ReadError::Corrupt(_)) => 0,
                Err(error @ ReadError::Engine(_)) => return Err(error.into()),
            };
            if pace
                .read(bytes.max(from_device).max(MIN_ENTRY_BYTES))
                .is_break()
            {
                return Ok(());
            }
        }
    }
}

fn placed_from(records: &Records, from: Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
    let db = records.engine.read()?;
    let mut places = db.iterate(Family::Place, from, shard_range(ShardId(u32::MAX)).1)?;
    places.seek_to_first();
    let mut keys = Vec::new();
    while let Some(key) = places.key().filter(|_| keys.len() < PLACES_AT_A_TIME) {
        keys.push(key.to_vec());
        places.next();
    }
    match places.status().map_err(EngineError::from) {
        // The entries behind the damage are read in the pass after its repair.
        Err(error) if error.is_corruption() => records.damage.report_table(&error),
        status => status?,
    }
    Ok(keys)
}

/// Drops an entry's pages from the page cache, and gives their bytes. Those that were dropped for the `last` entry have
/// just come from the device.
fn evict_entry(
    records: &Records,
    key: &[u8],
    last: &mut Option<(Generation, Range<u64>)>,
) -> usize {
    let pinned = records.segments.pin();
    let place = records.engine.get(Family::Place, key).ok().flatten();
    let Some(place) = place.and_then(|place| place_record::decode(key, &place).ok()) else {
        return 0;
    };
    let end = (place.offset + u64::from(place.length)).next_multiple_of(PAGE_BYTES);
    let pages = place.offset - place.offset % PAGE_BYTES..end;
    let begin = match last.replace((place.segment, pages.clone())) {
        Some((segment, read)) if segment == place.segment && read.contains(&pages.start) => {
            read.end.min(end)
        }
        Some(_) | None => pages.start,
    };
    if begin < end
        && let Ok(file) = pinned.open(place)
    {
        evict(&file, begin, end - begin);
    }
    (end - begin) as usize
}

/// Reads an entry, and gives its size.
fn scrub_entry(records: &Records, key: &[u8]) -> Result<usize, ReadError> {
    let (Some(shard), Ok(index)) = (key.first_chunk(), log_entry::index_of(key)) else {
        return Ok(0);
    };
    let entry = entry_in(
        records,
        Family::Log,
        ShardId(u32::from_be_bytes(*shard)),
        index,
    )?;
    Ok(entry.as_ref().map_or(0, log_entry::size_in_memory))
}

fn scrub_journal(records: &Records, pace: &mut Pace) -> io::Result<()> {
    let written = records.engine.applied();
    match records.segments.scrub(written, |bytes| pace.read(bytes)) {
        Ok(Some(at)) => {
            let problem = Problem::Content(format!("the frame at byte {at} has changed"));
            records.corrupt(RecordId::Journal, problem);
            Ok(())
        }
        // The segment was released just now.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        scrubbed => scrubbed.map(drop),
    }
}
