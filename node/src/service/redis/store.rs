//! The keys as a command sees them.
//!
//! Invariant: a command that hits a limit which Redis lacks sets [`Store::overflow`], so that its whole transaction or
//! script is discarded. A key that cannot exist reads as absent.

use std::{
    cell::Cell,
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::{
    Millis, ShardTime,
    cache::{
        collection::{Collection, Edit, stream::StreamEdit},
        id::{CacheValue, Kind, MAX_LONG_KEY_BYTES, MAX_VALUE_BYTES},
        operation::Ttl,
        view::{Entry, Undeclared, View, WriteError},
    },
};
use rustix::time::{ClockId, clock_gettime};

use super::{commands::scan::Cursors, publish::Outbox, reply::Error, reply_charge::ReplyCharge};
use crate::process::clock;

/// Most CPU time of a program, for which its database waits.
const MAX_CPU_TIME: Duration = Duration::from_secs(1);
/// Reading the CPU clock is a system call, so these share one.
const VISITS_PER_TIME_CHECK: usize = 4_096;
/// For so long a thread's programs share one reading too. The limits are a thousand times as long.
const CPU_TIME_RESOLUTION: Duration = Duration::from_millis(1);
/// Most elements that a program visits. It stops work that is announced in one piece.
const MAX_VISITS: usize = 1 << 24;
/// Most elements that it visits on a worker of the runtime: a few milliseconds.
const MAX_WORKER_VISITS: usize = 1 << 15;
/// Hashing or copying so many bytes takes about as long as visiting an element.
const BYTES_PER_VISIT: usize = 512;

enum Source<'a> {
    /// The one key of a command that only reads.
    Hit(Entry),
    View(&'a mut View),
}

pub(crate) struct Store<'a> {
    source: Source<'a>,
    visits: usize,
    /// In the thread's CPU time.
    timed_since: Option<Duration>,
    /// True if the view has denied it a key.
    lacks_keys: bool,
    /// The first limit that the program has hit. Such a run must be discarded.
    pub(crate) overflow: Option<Error>,
    pub(crate) outbox: Outbox,
    pub(crate) room: ReplyCharge<'a>,
    /// Makes long commands stop early: see [`Self::needs_thread`].
    pub(crate) is_on_worker: bool,
    /// Only the node that leads the shard has them.
    pub(crate) cursors: Option<&'a Cursors>,
}

thread_local! {
    /// When this thread last read its CPU clock, and what that showed.
    static CPU_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// What this thread has used, less at most [`CPU_TIME_RESOLUTION`].
pub(crate) fn cpu_time() -> Duration {
    cpu_time_at(Instant::now())
}

fn cpu_time_at(now: Instant) -> Duration {
    if let Some((read_at, used)) = CPU_READING.get()
        && now.saturating_duration_since(read_at) < CPU_TIME_RESOLUTION
    {
        return used;
    }
    let used = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    CPU_READING.set(Some((now, used)));
    used
}

/// False for a name that no key can have.
pub(crate) fn is_key(name: &[u8]) -> bool {
    (1..=MAX_LONG_KEY_BYTES).contains(&name.len())
}

impl<'a> Store<'a> {
    const fn new(source: Source<'a>, room: ReplyCharge<'a>) -> Self {
        Self {
            source,
            visits: 0,
            timed_since: None,
            lacks_keys: false,
            overflow: None,
            outbox: Outbox::EMPTY,
            room,
            is_on_worker: false,
            cursors: None,
        }
    }

    pub(crate) const fn of_hit(entry: Entry, room: ReplyCharge<'a>) -> Self {
        Self::new(Source::Hit(entry), room)
    }

    pub(crate) const fn of_view(view: &'a mut View, room: ReplyCharge<'a>) -> Self {
        Self::new(Source::View(view), room)
    }

    pub(crate) fn view(&mut self) -> Option<&mut View> {
        match &mut self.source {
            Source::Hit(_) => None,
            Source::View(view) => Some(view),
        }
    }

    /// The undeclared keys that read as absent and took no write, as in a namespace with several shards. If there are any,
    /// the run must be discarded.
    pub(crate) fn missing(&self) -> Vec<Bytes> {
        match &self.source {
            Source::View(view) if self.lacks_keys => {
                let keys = view.undeclared().iter();
                keys.map(|key| Bytes::copy_from_slice(key.name())).collect()
            }
            Source::View(_) | Source::Hit(_) => Vec::new(),
        }
    }

    /// Fails the whole transaction or script with this error.
    pub(crate) fn abort(&mut self, error: Error) -> Error {
        self.overflow.get_or_insert(error).clone()
    }

    /// Accounts for work that the length of the command does not bound.
    pub(crate) fn visit(&mut self, elements: usize) -> Result<(), Error> {
        let checks = self.visits / VISITS_PER_TIME_CHECK;
        self.visits = self.visits.saturating_add(elements);
        if self.visits > MAX_VISITS || self.needs_thread() {
            return Err(self.abort(Error::new(format_args!(
                "a command, transaction or script may visit {MAX_VISITS} elements: work in batches"
            ))));
        }
        if self.visits / VISITS_PER_TIME_CHECK > checks {
            self.check_time()?;
        }
        Ok(())
    }

    /// Counts from its first call.
    pub(crate) fn check_time(&mut self) -> Result<(), Error> {
        let now = cpu_time();
        if now.saturating_sub(*self.timed_since.get_or_insert(now)) > MAX_CPU_TIME {
            let limit = MAX_CPU_TIME.as_millis();
            return Err(self.abort(Error::new(format_args!(
                "a command or a transaction may use {limit} ms of CPU time: split it"
            ))));
        }
        Ok(())
    }

    /// As [`Self::visit`], for one element of this length.
    pub(crate) fn visit_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.visit(1 + bytes / BYTES_PER_VISIT)
    }

    /// Stops a program on a worker of the runtime, so that it runs again on a thread of its own.
    pub(crate) fn leave_worker(&mut self) -> Result<(), Error> {
        match self.is_on_worker {
            true => self.visit(MAX_WORKER_VISITS + 1),
            false => Ok(()),
        }
    }

    /// True if the program was stopped only because it must run on a thread of its own.
    pub(crate) const fn needs_thread(&self) -> bool {
        self.is_on_worker && self.visits > MAX_WORKER_VISITS
    }

    /// The time in milliseconds since 1970.
    pub(crate) fn unix_ms(&self) -> i64 {
        let now = match &self.source {
            Source::Hit(_) => clock::now().0,
            Source::View(view) => view.unix_ms(),
        };
        i64::try_from(now).unwrap_or(i64::MAX)
    }

    /// The time by which fields expire. A command on one cached key sees none.
    pub(crate) fn now(&self) -> ShardTime {
        match &self.source {
            Source::Hit(_) => ShardTime::default(),
            Source::View(view) => view.now(),
        }
    }

    /// Each run of a program draws the same numbers.
    pub(crate) fn random(&mut self) -> u64 {
        self.view().map_or(0, View::random)
    }

    pub(crate) fn random_below(&mut self, bound: usize) -> usize {
        (self.random() as usize).checked_rem(bound).unwrap_or(0)
    }

    pub(crate) fn entry(&mut self, key: &[u8]) -> Entry {
        match &self.source {
            Source::Hit(entry) => entry.clone(),
            Source::View(_) => self.read(key, View::get),
        }
    }

    /// As [`Self::entry`], but its value may be empty, and is never read from the disk.
    pub(crate) fn entry_without_value(&mut self, key: &[u8]) -> Entry {
        match &self.source {
            Source::Hit(entry) => entry.clone(),
            Source::View(_) => self.read(key, View::get_without_value),
        }
    }

    pub(crate) fn exists(&mut self, key: &[u8]) -> bool {
        self.kind(key).is_some()
    }

    /// Unlike [`Self::entry`], it never reads the value from the disk.
    pub(crate) fn kind(&mut self, key: &[u8]) -> Option<Kind> {
        match &self.source {
            Source::Hit(entry) => entry.value.as_ref().map(CacheValue::kind),
            Source::View(_) => self.read(key, View::kind),
        }
    }

    /// None if the key has no TTL.
    pub(crate) fn ttl(&mut self, key: &[u8]) -> Option<Millis> {
        match &self.source {
            Source::Hit(entry) => entry.ttl,
            Source::View(_) => self.read(key, View::ttl),
        }
    }

    pub(crate) fn string(&mut self, key: &[u8]) -> Result<Option<CacheValue>, Error> {
        match self.entry(key).value {
            Some(value) if value.kind() != Kind::Bytes => Err(Error::WRONG_TYPE),
            value => Ok(value),
        }
    }

    /// Unlike [`Self::string`], it never reads the value from the disk.
    pub(crate) fn string_length(&mut self, key: &[u8]) -> Result<usize, Error> {
        match &self.source {
            Source::Hit(_) => Ok(self.string(key)?.map_or(0, |it| it.as_bytes().len())),
            Source::View(_) => self.with_view(key, |view| view.string_length(key)),
        }
    }

    /// Bytes of a string, with zeros beyond its end.
    pub(crate) fn read_range(&mut self, key: &[u8], range: Range<usize>) -> Result<Vec<u8>, Error> {
        let length = range.len();
        let mut bytes = match &self.source {
            Source::Hit(_) => {
                let value = self.string(key)?;
                let all = value.as_ref().map(CacheValue::as_bytes).unwrap_or_default();
                let part = all.get(range.start..range.end.min(all.len()));
                part.unwrap_or_default().to_vec()
            }
            Source::View(_) => self.with_view(key, |view| view.read_range(key, range))?,
        };
        bytes.resize(length, 0);
        Ok(bytes)
    }

    /// Overwrites part of a string, which is created or padded if need be. Returns its length.
    pub(crate) fn write_range(
        &mut self,
        key: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> Result<usize, Error> {
        if offset.saturating_add(bytes.len()) > MAX_VALUE_BYTES {
            let words = format!("string exceeds maximum allowed size ({MAX_VALUE_BYTES} bytes)");
            return Err(self.abort(Error::new(words)));
        }
        self.check_new_key(key)?;
        self.with_view(key, |view| view.write_range(key, offset, bytes))
    }

    /// Empty if there is no such key. An edit is cheaper once it is dropped.
    pub(crate) fn collection(&mut self, key: &[u8], kind: Kind) -> Result<Collection, Error> {
        let found = self.with_view(key, |view| view.collection(key, kind).map(Some))?;
        Ok(found.unwrap_or_else(|| Collection::new(kind)))
    }

    /// Returns how many elements were added or removed.
    pub(crate) fn edit(&mut self, key: &[u8], kind: Kind, edit: Edit<'_>) -> Result<usize, Error> {
        if !matches!(
            edit,
            Edit::Remove { .. } | Edit::RemoveRange { .. } | Edit::RemoveEqual { .. }
        ) {
            self.check_new_key(key)?;
        }
        self.with_view(key, |view| view.edit(key, kind, edit))
    }

    /// See [`View::record_delivery`].
    pub(crate) fn record_delivery(
        &mut self,
        key: &[u8],
        edit: StreamEdit<'_>,
    ) -> Result<(), Error> {
        self.with_view(key, |view| view.record_delivery(key, edit).map(drop))
    }

    /// As [`Self::edit`], for several.
    pub(crate) fn edit_all<'e>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edits: impl ExactSizeIterator<Item = Edit<'e>>,
    ) -> Result<usize, Error> {
        self.visit(edits.len())?;
        edits.map(|edit| self.edit(key, kind, edit)).sum()
    }

    /// Replaces whatever the key holds with a new collection, and returns its length.
    pub(crate) fn replace<'e>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edits: impl ExactSizeIterator<Item = Edit<'e>>,
    ) -> Result<usize, Error> {
        self.delete(key)?;
        self.edit_all(key, kind, edits)
    }

    pub(crate) fn put(&mut self, key: &[u8], bytes: &[u8], ttl: Ttl) -> Result<(), Error> {
        self.check_new_key(key)?;
        self.with_view(key, |view| view.put(key, Kind::Bytes, bytes, ttl))
    }

    pub(crate) fn set_ttl(&mut self, key: &[u8], ttl: Ttl) -> Result<(), Error> {
        self.with_view(key, |view| view.set_ttl(key, ttl))
    }

    /// True if the key had a value.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        self.with_view(key, |view| view.delete(key))
    }

    pub(crate) fn copy(&mut self, from: &[u8], to: &[u8]) -> Result<bool, Error> {
        self.check_new_key(to)?;
        self.with_view(to, |view| view.copy(from, to))
    }

    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<bool, Error> {
        self.check_new_key(to)?;
        self.with_view(to, |view| view.rename(from, to))
    }

    fn check_new_key(&mut self, key: &[u8]) -> Result<(), Error> {
        if is_key(key) {
            return Ok(());
        }
        Err(self.abort(Error::new(format_args!(
            "a key must have 1 to {MAX_LONG_KEY_BYTES} bytes"
        ))))
    }

    fn read<T: Default>(
        &mut self,
        key: &[u8],
        read: impl FnOnce(&mut View, &[u8]) -> Result<T, Undeclared>,
    ) -> T {
        self.with_view(key, |view| Ok(read(view, key)?))
            .unwrap_or_default()
    }

    fn with_view<T: Default>(
        &mut self,
        key: &[u8],
        access: impl FnOnce(&mut View) -> Result<T, WriteError>,
    ) -> Result<T, Error> {
        let elsewhere = Error::fixed("ERR the command must run on the shard's leader");
        match access(self.view().ok_or(elsewhere)?) {
            Ok(result) => Ok(result),
            Err(WriteError::Undeclared) => {
                self.lacks_keys |= is_key(key);
                Ok(T::default())
            }
            Err(WriteError::WrongKind) => Err(Error::WRONG_TYPE),
            Err(limit) => Err(self.abort(Error::new(limit))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_of_the_cpu_clock_is_shared_only_within_its_resolution() {
        let (now, made_up) = (Instant::now(), Duration::MAX);
        CPU_READING.set(Some((now, made_up)));
        assert_eq!(cpu_time_at(now + CPU_TIME_RESOLUTION / 2), made_up);
        let later = now + CPU_TIME_RESOLUTION;
        let used = cpu_time_at(later);
        assert!(used < made_up);
        assert_eq!(CPU_READING.get(), Some((later, used)));
    }
}
