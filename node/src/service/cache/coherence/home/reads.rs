//! Reads of a replica's applied state, which take no line.
//!
//! They are linearizable, because:
//!
//! - A durable write is acknowledged or shown only once it is [visible](lockstep_model::cache::read_lease), and all lines of
//!   its key were recalled before. So it takes effect when it becomes visible.
//! - On the leader, the home exists before the read, so all entries of earlier terms are applied. The leader's lease reaches
//!   beyond the read's arrival, so no later term had begun by then. The lease holds after the read, or else the reader has
//!   waited for [`ShardHome::confirm`], and passes its result as `confirmed`.
//! - A follower has a read lease, and its agent has a lease of the same term. A later home waits for one of them to end.
//! - `back-local` acknowledges earlier. In a namespace that has ever had that policy, only the home's directory can tell whether
//!   a key may be dirty.
//! - An expired value or field is not reported as absent: its deletion has to be committed first.
//! - Nothing is read during a flush, which takes effect only at its end.
//!
//! Invariant: whatever cannot be answered at once and for sure is declined, and its reader takes a line or runs a program.

use std::sync::Arc;

use lockstep_model::{
    Millis, ShardTime,
    body::BodyRef,
    cache::{
        CacheStore,
        id::{CacheKey, CacheValue, Kind, NamespaceId, Term, Version},
        read_lease::Changed,
        store::{Definition, RowRef},
        view::{Entry, View},
    },
};

use super::ShardHome;
use crate::service::cache::coherence::now;

/// When a state was read, by the leader's expiry clock. A follower also has that in the leader's Unix milliseconds.
type Moment = (ShardTime, Option<u64>);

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

    /// True once all that is applied now may be shown.
    pub async fn await_visible(&self) -> bool {
        self.replica.read_leases.await_visible().await
    }

    /// True while this replica follows, and answers reads itself.
    #[must_use]
    pub fn holds_read_lease(&self) -> bool {
        self.replica.read_leases.is_held()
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
        let (found, (time, unix_ms)) =
            self.read_rows(namespace, names, confirmed, |row, time| {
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
        let unix_ms = unix_ms.unwrap_or_else(|| self.unix_ms(time));
        let mut view = View::new(namespace, &definition, slots, base, time, unix_ms);
        view.set_seed(rand::random());
        view.begin(&keys);
        Some(view)
    }

    /// What `read` makes of each key's row, or the default for a key without one.
    fn read_rows<T: Default>(
        self: &Arc<Self>,
        namespace: NamespaceId,
        names: &[&[u8]],
        confirmed: Option<Term>,
        read: impl Fn(RowRef<'_>, ShardTime) -> Option<T>,
    ) -> Option<(Vec<T>, Moment)> {
        let attempt = |are_clean: bool| {
            let keys = names.iter().map(|name| Changed::Key(namespace, name));
            self.read_leased(namespace, keys, confirmed, |store, definition, time| {
                let is_clean = are_clean || !definition.may_delay_writes();
                (definition.one_shard && is_clean).then_some(())?;
                let mut found = Vec::with_capacity(names.len());
                for row in store.rows_of(namespace, names) {
                    found.push(match row {
                        Some(row) => read(row, time)?,
                        None => T::default(),
                    });
                }
                Some((found, store.evicts(namespace)))
            })
        };
        let ((found, evicts), moment) = attempt(false).or_else(|| {
            let term = self.clean_in(namespace, names)?;
            attempt(true).filter(|_| self.term() == Some(term))
        })?;
        if evicts {
            self.note_reads(
                names
                    .iter()
                    .flat_map(|name| CacheKey::long(namespace, name)),
            );
        }
        Some((found, moment))
    }

    /// Keys of an evicting namespace were read.
    fn note_reads(self: &Arc<Self>, keys: impl Iterator<Item = CacheKey>) {
        if self.term().is_some() {
            return self.used(keys);
        }
        if let Some(lease) = self.agent.lease(self.shard()) {
            for key in keys {
                if lease.reports.add_used(key) == Some(1) {
                    self.agent.reports_due.notify_waiters();
                }
            }
        }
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
        let (namespace, floor) = (key.namespace(), self.store_unless_heavy(CacheStore::floor)?);
        // Before the state: whatever was acknowledged by now is applied, unless the key may be dirty.
        let (term, is_used, may_be_dirty) = match &*self.home.lock() {
            Some(home) => (
                Some(home.term()),
                home.is_used(key),
                home.may_be_dirty(now(), key),
            ),
            None => (None, true, true),
        };
        let read = |store: &CacheStore, definition: &Definition, time| {
            if definition.redis.is_some() || (may_be_dirty && definition.may_delay_writes()) {
                return None;
            }
            let found = match store.row(namespace, key.name()) {
                Some(row) => entry(row, time)?,
                // Whoever got the key before the floor rose writes versions below it.
                None if is_used || store.floor() != floor => return None,
                None => Entry {
                    version: floor,
                    ..Entry::default()
                },
            };
            Some((found, store.evicts(namespace)))
        };
        let ((found, evicts), _) = self.read_leased(namespace, [key.into()], confirmed, read)?;
        if evicts {
            self.note_reads(std::iter::once(key.clone()));
        }
        (self.term() == term).then_some(found)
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
        let read = |store: &CacheStore, _: &Definition, time| {
            let (mut keys, mut bytes) = (Vec::with_capacity(limit), 0);
            let rows = store.scan(namespace, prefix, after);
            for row in rows.filter(|it| it.has_value() && it.expires.is_none_or(|at| time < at)) {
                if keys.len() == limit || bytes > MAX_PAGE_BYTES {
                    return Some((keys, true));
                }
                bytes += row.name.len();
                keys.push((CacheKey::long(namespace, row.name).ok()?, row.kind));
            }
            Some((keys, false))
        };
        // Cursors are kept where the home is.
        self.term()?;
        let (page, _) = self.read_leased(namespace, [Changed::All], confirmed, read)?;
        Some(page)
    }

    /// A body that this replica has in its key's row. It need not lead: a committed body never changes.
    #[must_use]
    pub fn inline_value(&self, key: &CacheKey, body: BodyRef) -> Option<CacheValue> {
        self.replica.inline_value(key, body)
    }

    /// What `read` makes of the state, if this replica may show these keys.
    fn read_leased<'k, T>(
        &self,
        namespace: NamespaceId,
        keys: impl IntoIterator<Item = Changed<'k>>,
        confirmed: Option<Term>,
        read: impl FnOnce(&CacheStore, &Definition, ShardTime) -> Option<T>,
    ) -> Option<(T, Moment)> {
        let term = self.term();
        let found = self.store_unless_heavy(|store| {
            let definition = store.definition(namespace).ok();
            let definition = definition.filter(|_| !store.is_flushing(namespace))?;
            let moment = match term {
                Some(_) => (self.replica.read_leases.is_visible(keys))
                    .then(|| (self.replica.time.now(), None))?,
                None => self.covered(store, definition, keys)?,
            };
            Some((read(store, definition, moment.0)?, moment))
        })??;
        let leads = |term| {
            (confirmed == Some(term) || self.replica.leads()) && self.led_term() == Some(term)
        };
        term.is_none_or(leads).then_some(found)
    }

    /// The present moment, if this follower may show these keys. Otherwise it asks for the leases that this takes.
    fn covered<'k>(
        &self,
        store: &CacheStore,
        definition: &Definition,
        keys: impl IntoIterator<Item = Changed<'k>>,
    ) -> Option<Moment> {
        if definition.redis.is_some() || definition.may_delay_writes() {
            return None;
        }
        let leases = &self.replica.read_leases;
        let Some(covered) = leases.covers(keys) else {
            if leases.want() {
                self.agent.want_lease(self.shard());
                self.agent.read_lease_wanted.notify_waiters();
            }
            return None;
        };
        let (link, clock) = (
            self.agent.lease(self.shard())?.read().link.clone(),
            covered.clock,
        );
        let is_open = link.term() == store.term(covered.term) && link.is_open(clock.at);
        is_open.then_some((clock.time, Some(clock.unix_ms)))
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
