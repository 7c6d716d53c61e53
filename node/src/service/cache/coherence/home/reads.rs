//! Reads of the leader's applied state, which take no line.
//!
//! They are linearizable, because:
//!
//! - A durable write is acknowledged or shown only after the leader has applied it, and all other copies of its key were
//!   recalled before. So it takes effect when the leader applies it. A follower may apply it earlier or later.
//! - The home exists before the read, so all entries of earlier terms are applied. The leader's lease reaches beyond the
//!   read's arrival, so no later term had begun by then. The lease holds after the read, or else the reader has waited
//!   for [`ShardHome::confirm`], and passes its result as `confirmed`.
//! - `back-local` acknowledges earlier, and an agent may go by a newer or an older policy than the shard. So the directory
//!   decides whether a key may be dirty, not the policy. Only a namespace that was created with `one_shard` can never be `back-local`.
//! - An expired value or field is not reported as absent: its deletion has to be committed first.
//! - Nothing is read during a flush, which takes effect only at its end.
//!
//! Invariant: whatever cannot be answered at once and for sure is declined, and its reader takes a line or runs a program.

use std::sync::Arc;

use lockstep_model::{
    Millis, ShardTime,
    body::BodyRef,
    cache::{
        Memory,
        id::{CacheKey, CacheValue, Kind, NamespaceId, Term, Version},
        memory::{Definition, RowRef},
        view::{Entry, View},
    },
};

use super::ShardHome;
use crate::service::cache::coherence::now;

/// Bytes of keys after which a page ends: many pages share a message.
const MAX_PAGE_BYTES: usize = 256 << 10;

impl ShardHome {
    /// The term of the home, once the leader's lease reaches beyond this call: at once, or after at most a quorum round.
    /// If the replica still leads in that term afterwards, no later home had begun when this was called.
    pub async fn confirm(&self) -> Option<Term> {
        let term = self.term()?;
        let is_confirmed = self.replica.await_lease(self.slack()).await;
        is_confirmed.then_some(term)
    }

    /// What keys of a `one_shard` namespace hold at one moment, with the versions that a program would see.
    pub fn read_snapshot(
        self: &Arc<Self>,
        namespace: NamespaceId,
        names: &[&[u8]],
        confirmed: Option<Term>,
    ) -> Option<Vec<Entry>> {
        let (entries, _) = self.read_rows(namespace, names, confirmed, entry)?;
        Some(entries)
    }

    /// The same with their elements, for commands that only read. The view shares the collections, so the shard goes on
    /// applying entries while the commands run.
    pub fn read_view(
        self: &Arc<Self>,
        namespace: NamespaceId,
        names: &[&[u8]],
        confirmed: Option<Term>,
    ) -> Option<View> {
        let (found, time) = self.read_rows(namespace, names, confirmed, |row, time| {
            let found = (ttl(row, time) != Some(Millis(0))).then(|| row.found());
            found.filter(|found| found.expired_fields(time) == 0)
        })?;
        let keys = names
            .iter()
            .map(|name| CacheKey::long(namespace, name).ok());
        let keys: Vec<CacheKey> = keys.collect::<Option<_>>()?;
        // Only writes depend on the definition and the version.
        let (definition, base) = (Definition::default(), Version::NONE);
        let slots = keys.iter().cloned().zip(found);
        let mut view = View::new(
            namespace,
            &definition,
            slots,
            base,
            time,
            self.unix_ms(time),
        );
        view.set_seed(rand::random());
        view.begin(&keys);
        Some(view)
    }

    /// What `read` makes of each key's row, or the default for a key without one; and the shard's time.
    fn read_rows<T: Default>(
        self: &Arc<Self>,
        namespace: NamespaceId,
        names: &[&[u8]],
        confirmed: Option<Term>,
        read: impl Fn(RowRef<'_>, ShardTime) -> Option<T>,
    ) -> Option<(Vec<T>, ShardTime)> {
        let attempt = |are_clean: bool| {
            self.read_leased(namespace, confirmed, |memory, time| {
                let definition = memory.definition(namespace).ok();
                definition.filter(|it| it.requires_one_shard() || (it.one_shard && are_clean))?;
                let mut found = Vec::with_capacity(names.len());
                for row in memory.rows_of(namespace, names) {
                    found.push(match row {
                        Some(row) => read(row, time)?,
                        None => T::default(),
                    });
                }
                Some((found, time, memory.evicts(namespace)))
            })
        };
        // Redis databases, which are read most, need not ask the directory.
        let (found, time, evicts) = attempt(false).or_else(|| {
            let term = self.clean_in(namespace, names)?;
            attempt(true).filter(|_| self.term() == Some(term))
        })?;
        if evicts {
            self.used(
                names
                    .iter()
                    .flat_map(|name| CacheKey::long(namespace, name)),
            );
        }
        Some((found, time))
    }

    /// The home's term, if all that was acknowledged of these keys is applied.
    fn clean_in(&self, namespace: NamespaceId, names: &[&[u8]]) -> Option<Term> {
        let keys = names
            .iter()
            .map(|name| CacheKey::long(namespace, name).ok());
        let keys: Vec<CacheKey> = keys.collect::<Option<_>>()?;
        let (home, now) = (self.home.lock(), now());
        let home = home.as_ref()?;
        (!keys.iter().any(|key| home.may_be_dirty(now, key))).then(|| home.term())
    }

    /// What a key holds, with the version that its line would show.
    pub fn read_key(self: &Arc<Self>, key: &CacheKey, confirmed: Option<Term>) -> Option<Entry> {
        let (namespace, floor) = (key.namespace(), self.memory_unless_heavy(Memory::floor)?);
        // Before the state: whatever was acknowledged by now is applied, unless the key may be dirty.
        let (term, is_used, may_be_dirty) = {
            let home = self.home.lock();
            let home = home.as_ref()?;
            (
                home.term(),
                home.is_used(key),
                home.may_be_dirty(now(), key),
            )
        };
        let (found, evicts) = self.read_leased(namespace, confirmed, |memory, time| {
            let definition = memory.definition(namespace).ok()?;
            if definition.redis.is_some() || (may_be_dirty && !definition.requires_one_shard()) {
                return None;
            }
            let found = match memory.row(namespace, key.name()) {
                Some(row) => entry(row, time)?,
                // Whoever got the key before the floor rose writes versions below it.
                None if is_used || memory.floor() != floor => return None,
                None => Entry {
                    version: floor,
                    ..Entry::default()
                },
            };
            Some((found, memory.evicts(namespace)))
        })?;
        if evicts {
            self.used(std::iter::once(key.clone()));
        }
        (self.term() == Some(term)).then_some(found)
    }

    /// Up to `limit` keys that have a value, ascending, and whether more follow.
    #[must_use]
    pub fn read_page(
        &self,
        namespace: NamespaceId,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        confirmed: Option<Term>,
    ) -> Option<(Vec<(CacheKey, Kind)>, bool)> {
        self.read_leased(namespace, confirmed, |memory, time| {
            memory.definition(namespace).ok()?;
            let (mut keys, mut bytes) = (Vec::with_capacity(limit), 0);
            let rows = memory.scan(namespace, prefix, after);
            for row in rows.filter(|it| it.has_value() && it.expires.is_none_or(|at| time < at)) {
                if keys.len() == limit || bytes > MAX_PAGE_BYTES {
                    return Some((keys, true));
                }
                bytes += row.name.len();
                keys.push((CacheKey::long(namespace, row.name).ok()?, row.kind));
            }
            Some((keys, false))
        })
    }

    /// A body that this replica has in its key's row. It need not lead: a committed body never changes.
    #[must_use]
    pub fn inline_value(&self, key: &CacheKey, body: BodyRef) -> Option<CacheValue> {
        self.replica.inline_value(key, body)
    }

    fn read_leased<T>(
        &self,
        namespace: NamespaceId,
        confirmed: Option<Term>,
        read: impl FnOnce(&Memory, ShardTime) -> Option<T>,
    ) -> Option<T> {
        let (term, time) = (self.term()?, self.replica.time.now());
        let found = self.memory_unless_heavy(|memory| match memory.is_flushing(namespace) {
            true => None,
            false => read(memory, time),
        })??;
        let is_confirmed = confirmed == Some(term) || self.replica.leads();
        (is_confirmed && self.led_term() == Some(term)).then_some(found)
    }
}

/// The time that a value has left. Rounded down, as for a line: the present millisecond has begun.
fn ttl(row: RowRef<'_>, time: ShardTime) -> Option<Millis> {
    row.expires.map(|at| at.since(time.plus(Millis(1))))
}

/// None if the value has expired, or is only on the disk.
fn entry(row: RowRef<'_>, time: ShardTime) -> Option<Entry> {
    let ttl = ttl(row, time);
    let value = match row.body {
        Some(_) => Some(row.value()?),
        None => row
            .has_value()
            .then(|| CacheValue::default().with_kind(row.kind)),
    };
    (ttl != Some(Millis(0))).then_some(Entry {
        value,
        version: row.version,
        ttl,
    })
}
