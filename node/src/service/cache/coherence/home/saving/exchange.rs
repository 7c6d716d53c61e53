//! What a home reads and writes over its connection with Redis.
//!
//! Invariant: what Redis refuses stops nothing else. One that takes no writes is still read, and a full one gets the
//! deletions, ahead of their turn. Reading needs no fence: it concerns only keys that have left the memory's list.

use std::convert::Infallible;

use bytes::Bytes;
use lockstep_model::cache::{
    flush::Flush,
    id::Change as ChangeNumber,
    store::{CacheStore, saving::Unsaved},
};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout_at},
};

use super::{
    CHECK, DELAY, Health, MAX_BYTES, MAX_KEYS, MAX_LOOKED_AT, RECONNECT, Read, Work,
    releasing::Releasing,
};
use crate::service::cache::coherence::{
    now,
    redis::{Change, Durability, Fence, RedisError, Session},
};

/// Rounds of [`CHECK`] for which a fence must stand after it was another's. Two clusters take it from each other in
/// fewer.
const UNDISPUTED: u32 = 3;

/// What outlasts a connection.
struct Demands {
    reads: mpsc::Receiver<Read>,
    releasing: Releasing,
}

/// How far the writing has come over one connection.
#[derive(Default)]
struct Writing {
    flush: Flush,
    /// While Redis is full: up to which change it has the deletions.
    deleted: Option<ChangeNumber>,
}

impl Work {
    /// Serves the namespace until that is cancelled.
    pub(super) async fn run(self, reads: mpsc::Receiver<Read>) {
        let releasing = Releasing::new();
        let mut demands = Demands { reads, releasing };
        loop {
            if let Err(error) = self.serve(&mut demands).await {
                self.report(Health::Unreadable(error.into()));
                // They are asked for again.
                while demands.reads.try_recv().is_ok() {}
                sleep(RECONNECT).await;
            }
        }
    }

    /// Serves it over one connection. After a refusal that ends soon: the address may lead to a new primary by then.
    async fn serve(&self, demands: &mut Demands) -> Result<(), RedisError> {
        let mut session = Session::open(&self.redis).await?;
        let Err(error) = self.serve_fenced(&mut session, demands).await;
        if !error.is_refusal() {
            return Err(error);
        }
        session.check_reading().await?;
        self.report(match matches!(error, RedisError::FencedOff { .. }) {
            true => Health::Disputed(error.into()),
            false => Health::Unwritable(error.into()),
        });
        demands.releasing.go_on(self, true);
        let end = Instant::now() + CHECK;
        while Instant::now() < end {
            if let Ok(Some(first)) = timeout_at(end, demands.reads.recv()).await {
                self.read(&mut session, &mut demands.reads, first).await?;
            }
            demands.releasing.go_on(self, false);
        }
        Ok(())
    }

    async fn serve_fenced(
        &self,
        session: &mut Session,
        demands: &mut Demands,
    ) -> Result<Infallible, RedisError> {
        let fence = self.fence();
        let written = session.put_up(&fence).await?;
        // Whoever was elected meanwhile puts its fence up after this one.
        let confirmed = self.home.replica.confirm_leadership().await;
        confirmed.map_err(|error| RedisError::Here(error.to_string()))?;
        if !self.home.leads(self.term) {
            return Err(RedisError::Here("another node leads the shard".to_owned()));
        }
        // What Redis has is not written again: others may have changed those keys since. It knows of more changes than
        // the memory only if the nodes were started from old copies of their disks.
        let mut writing = Writing::default();
        if Some(written) <= self.home.store(CacheStore::last_change) {
            writing.flush.wrote(now(), written);
        }
        self.progress.lock().written = writing.flush.written();
        let durability = Durability::of(session);
        tokio::select! {
            ended = self.exchange(session, &fence, writing, demands) => ended,
            never = self.confirm(durability, &fence) => match never {},
        }
    }

    fn fence(&self) -> Fence {
        let cluster = u128::from_be_bytes(self.home.directory.cluster.0);
        // A restore or a recovery goes on from an earlier change, and raises this.
        let first_term = self.home.store(|store| store.term(0));
        let first_term = first_term.unwrap_or_default();
        let history = format!("{cluster:032x} {} {}", self.namespace.0, first_term.0);
        Fence::new(&self.redis, self.home.replica.shard.0, &history)
    }

    /// Reads and writes behind a fence that stands.
    async fn exchange(
        &self,
        session: &mut Session,
        fence: &Fence,
        mut writing: Writing,
        demands: &mut Demands,
    ) -> Result<Infallible, RedisError> {
        let (mut due, mut rounds) = (Instant::now(), 0_u32);
        let mut ticks = interval(DELAY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(first) = demands.reads.recv() => {
                    self.read(session, &mut demands.reads, first).await?;
                    continue;
                }
                _ = ticks.tick() => {}
            }
            let (asked, is_due) = (now(), Instant::now() >= due);
            if is_due {
                session.check_reading().await?;
            }
            if self.save(session, fence, &mut writing, is_due).await? {
                ticks.reset_immediately();
            }
            if is_due {
                (due, rounds) = (Instant::now() + CHECK, rounds.saturating_add(1));
                let was_disputed = matches!(self.progress.lock().health, Health::Disputed(_));
                if writing.deleted.is_none() && (!was_disputed || rounds > UNDISPUTED) {
                    self.report(Health::Usable);
                }
                if let Some(kept) = writing.flush.kept(asked) {
                    self.kept(kept).await?;
                }
            }
            demands.releasing.go_on(self, is_due);
        }
    }

    /// Reads what is wanted now.
    async fn read(
        &self,
        session: &mut Session,
        reads: &mut mpsc::Receiver<Read>,
        first: Read,
    ) -> Result<(), RedisError> {
        let mut wanted = vec![first];
        while wanted.len() < MAX_KEYS
            && let Ok(next) = reads.try_recv()
        {
            wanted.push(next);
        }
        let names: Vec<_> = wanted.iter().map(|read| read.name.clone()).collect();
        let found = session.read(&names).await?;
        for (read, found) in wanted.into_iter().zip(found) {
            // Who does not wait any more asks again.
            let _ = read.answer.send(found);
        }
        Ok(())
    }

    /// Sends what Redis takes now; a full one is tried again when that `is_due`. True if more waits.
    async fn save(
        &self,
        session: &mut Session,
        fence: &Fence,
        writing: &mut Writing,
        is_due: bool,
    ) -> Result<bool, RedisError> {
        if is_due || writing.deleted.is_none() {
            match self.write(session, fence, &mut writing.flush, is_due).await {
                Err(full @ RedisError::Full { .. }) => self.report(Health::Unwritable(full.into())),
                written => {
                    writing.deleted = None;
                    return written;
                }
            }
        }
        let after = writing.deleted.unwrap_or(writing.flush.written());
        let (mut deletions, mut last, mut looked_at) = (Vec::new(), after, 0);
        for one in self.unsaved(after, MAX_LOOKED_AT) {
            if deletions.len() == MAX_KEYS {
                break;
            }
            (last, looked_at) = (one.change, looked_at + 1);
            if one.body.is_none() {
                let name = Bytes::copy_from_slice(one.key.name());
                deletions.push(Change { name, value: None });
            }
        }
        if !deletions.is_empty() {
            session.write(fence, &deletions, None).await?;
        }
        writing.deleted = Some(last);
        Ok(looked_at >= MAX_KEYS)
    }

    fn unsaved(&self, after: ChangeNumber, limit: usize) -> Vec<Unsaved> {
        let unsaved = self.home.store(|store| {
            let unsaved = store.unsaved_after(self.namespace, after);
            unsaved.take(limit).collect()
        });
        unsaved.unwrap_or_default()
    }

    /// Writes the next changes; if that `is_due`, an empty batch too. True if more wait than are written at once.
    async fn write(
        &self,
        session: &mut Session,
        fence: &Fence,
        flush: &mut Flush,
        is_due: bool,
    ) -> Result<bool, RedisError> {
        let after = flush.written();
        let unsaved = self.unsaved(after, MAX_KEYS);
        let (mut changes, mut bytes, mut last) = (Vec::new(), 0, after);
        let mut has_more = unsaved.len() == MAX_KEYS;
        for one in unsaved {
            let length = one.body.map_or(0, |body| body.length as usize);
            if bytes + length > MAX_BYTES && !changes.is_empty() {
                has_more = true;
                break;
            }
            bytes += length;
            last = one.change;
            changes.extend(self.change(one).await?);
        }
        if last != after || is_due {
            let keys = session.write(fence, &changes, Some(last)).await?;
            if keys > 0 {
                let (shard, prefix) = (self.home.replica.shard, self.redis.prefix.as_str());
                tracing::warn!(%shard, prefix, keys, "changes are not written to Redis: another program has given their keys another type, or a longer string than the cache holds");
            }
        }
        flush.wrote(now(), last);
        let mut progress = self.progress.lock();
        progress.written = last;
        progress.behind_since = progress.behind_since.filter(|_| has_more);
        Ok(has_more)
    }

    /// What is to be written of a key; nothing if it has changed again, for then its turn is yet to come.
    async fn change(&self, of: Unsaved) -> Result<Option<Change>, RedisError> {
        let name = Bytes::copy_from_slice(of.key.name());
        let Some(body) = of.body else {
            return Ok(Some(Change { name, value: None }));
        };
        let error = match self.home.value(&of.key, &body).await {
            Ok(value) => {
                let now = self.home.replica.time.now();
                let value = Some((value, of.expires.map(|at| at.since(now))));
                return Ok(Some(Change { name, value }));
            }
            Err(error) => error,
        };
        let has_value = self.home.store(|store| {
            let is_last = store.is_last_change(&of.key, of.change);
            is_last.then(|| store.get(&of.key).body.is_some())
        });
        match has_value.flatten() {
            Some(true) => Err(RedisError::Here(error)),
            // It has expired meanwhile.
            Some(false) => Ok(Some(Change { name, value: None })),
            None => Ok(None),
        }
    }
}
