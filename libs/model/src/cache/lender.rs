//! What an agent has lent to its *children*: near caches in the processes of clients.
//!
//! Invariant: a child can read a copy only while the agent holds the line unchanged, under a lease that its home
//! still honours.
//!
//! A child has one short lease for all its copies, and applies [`News`] in order. So it has seen every earlier recall
//! when it sees a renewal: a recall waits only for the lease that the child had then, renewals are never refused, and
//! copies survive a lapse. These are the volume leases with delayed invalidations of Yin, Alvisi, Dahlin and Lin
//! ("Volume Leases for Consistency in Large-Scale Systems", IEEE TKDE 1999).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    id::{BootTime, CacheKey, CacheValue, ChildId, LeaseNumber, LoanNumber, Version},
    lease::{Link, Timing},
    line::{Access, Line, LineEffect},
};
use crate::types::id::{Millis, ShardId};

/// A child's lease. With its margin it is below a home's patience, so no child can cost its agent a lease.
pub const CHILD_LEASE: Millis = Millis(400);
/// How often a child renews: two renewals may be late.
pub const CHILD_RENEWAL: Millis = Millis(125);
/// Largest value that is lent: recalls and renewals queue behind values.
pub const MAX_LENT_BYTES: usize = 256 << 10;
/// Most keys that a child borrows in one message, and most that it returns: bounds what waits for its connection.
pub const MAX_KEYS_AT_ONCE: usize = 256;
/// Most copies that an agent has out: it keeps about 128 bytes for each.
const MAX_LOANS: usize = 1 << 20;
/// Most children of an agent: each renews eight times a second.
const MAX_CHILDREN: usize = 4_096;

/// What a child is told.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum News {
    /// It may keep this copy.
    Lent(CacheKey, LoanNumber, Option<CacheValue>, Version),
    /// It has to drop a copy, and return it.
    Recalled(CacheKey, LoanNumber),
    /// Its lease lasts until then, by its own clock.
    Leased(BootTime),
}

/// A child may still read a recalled copy. Try again when one is returned, or at this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StillLent(pub BootTime);

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lender {
    /// When the lease of each is surely over.
    children: BTreeMap<ChildId, BootTime>,
    shards: BTreeMap<ShardId, Loans>,
    /// Loans of values with a TTL, by their deadline.
    expiring: BTreeSet<(BootTime, ShardId, CacheKey, ChildId)>,
    /// Loans in all shards.
    count: usize,
    news: Vec<(ChildId, News)>,
    last_child: ChildId,
    last_loan: LoanNumber,
    is_closed: bool,
}

/// The loans of one shard's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Loans {
    /// The agent's lease that they were made under.
    lease: LeaseNumber,
    out: BTreeMap<(CacheKey, ChildId), Loan>,
    /// Once all are recalled: when the last one ends. Every renewal asks, and must not walk them each time.
    all_due: Option<StillLent>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Loan {
    number: LoanNumber,
    /// Once it is recalled: when it ends even without an answer.
    due: Option<BootTime>,
    /// When the value expires.
    expires: Option<BootTime>,
}

impl Lender {
    /// What to tell the children since the last call, in order.
    pub fn news(&mut self) -> impl Iterator<Item = (ChildId, News)> + use<> {
        std::mem::take(&mut self.news).into_iter()
    }

    /// How many copies are out.
    #[must_use]
    pub const fn loans(&self) -> usize {
        self.count
    }

    /// A new child, without a lease. None if there are too many.
    pub fn adopt(&mut self) -> Option<ChildId> {
        (self.children.len() < MAX_CHILDREN).then(|| {
            self.last_child = self.last_child.next();
            self.children.insert(self.last_child, BootTime(0));
            self.last_child
        })
    }

    /// Forgets a child whose stream has ended.
    ///
    /// # Errors
    /// While its lease lasts: it may not know that the stream has ended.
    pub fn forget(&mut self, now: BootTime, child: ChildId) -> Result<(), StillLent> {
        if let Some(until) = self.children.get(&child).filter(|until| now < **until) {
            return Err(StillLent(*until));
        }
        self.children.remove(&child);
        for loans in self.shards.values_mut() {
            loans.out.retain(|(_, holder), _| *holder != child);
        }
        self.expiring.retain(|(.., holder)| *holder != child);
        self.count = self.shards.values().map(|loans| loans.out.len()).sum();
        Ok(())
    }

    /// Renews the lease that a child asked for at `sent`, by its clock. First recalls the keys of each shard in which
    /// the agent's own lease would end earlier, and the values that would expire earlier.
    pub fn renew(
        &mut self,
        now: BootTime,
        child: ChildId,
        sent: BootTime,
        links: &BTreeMap<ShardId, Link>,
    ) {
        let until = now.plus(Timing::surely(CHILD_LEASE));
        let covers = |shard: &ShardId| links.get(shard).is_some_and(|link| link.is_open(until));
        let short = self.shards.keys().copied().filter(|shard| !covers(shard));
        for shard in short.collect::<Vec<_>>() {
            self.recall(now, shard, None);
        }
        while self
            .expiring
            .first()
            .is_some_and(|(expires, ..)| *expires <= until)
            && let Some((_, shard, key, _)) = self.expiring.pop_first()
        {
            self.recall(now, shard, Some(&key));
        }
        if let Some(end) = self.children.get_mut(&child) {
            *end = until.max(*end);
            self.news
                .push((child, News::Leased(sent.plus(CHILD_LEASE))));
        }
    }

    /// Lends a copy of a line, if the line is readable until the child's lease is over and nothing waits for it.
    pub fn lend(
        &mut self,
        now: BootTime,
        child: ChildId,
        (shard, key): (ShardId, &CacheKey),
        line: &mut Line,
        link: &Link,
    ) {
        if self.is_closed || self.count >= MAX_LOANS || line.wants_back() {
            return;
        }
        let until = self.children.get(&child);
        let Some(content) = until.and_then(|until| line.hit(now.max(*until), link)) else {
            return;
        };
        let value = content.value.clone();
        let bytes = value.as_ref().map_or(0, |value| value.as_bytes().len());
        let loans = self.shards.entry(shard).or_default();
        let place = (key.clone(), child);
        if bytes > MAX_LENT_BYTES || loans.out.contains_key(&place) {
            return;
        }
        let number = self.last_loan.next();
        self.last_loan = number;
        self.count += 1;
        loans.all_due = None;
        loans.lease = link.lease();
        let (due, expires) = (None, line.expires());
        loans.out.insert(
            place,
            Loan {
                number,
                due,
                expires,
            },
        );
        self.expiring
            .extend(expires.map(|expires| (expires, shard, key.clone(), child)));
        let lent = News::Lent(key.clone(), number, value, content.version);
        self.news.push((child, lent));
        line.lend();
    }

    /// A child has dropped a copy. That says nothing of a later one, which may be on its way.
    pub fn returned(
        &mut self,
        child: ChildId,
        (shard, key): (ShardId, &CacheKey),
        number: LoanNumber,
    ) {
        let place = (key.clone(), child);
        if let Some(loans) = self.shards.get_mut(&shard)
            && loans.out.get(&place).is_some_and(|it| it.number == number)
        {
            if let Some(expires) = loans.out.remove(&place).and_then(|loan| loan.expires) {
                self.expiring.remove(&(expires, shard, place.0, child));
            }
            self.count -= 1;
        }
    }

    /// Recalls the copies of a line that [`Line::wants_back`], and lets it go on.
    ///
    /// # Errors
    /// While one may be read.
    pub fn reclaim(
        &mut self,
        (shard, key): (ShardId, &CacheKey),
        line: &mut Line,
        access: &mut Access<'_>,
    ) -> Result<Vec<LineEffect>, StillLent> {
        match self.recall(access.now, shard, Some(key)) {
            Some(still) => Err(still),
            None => Ok(line.take_back(access)),
        }
    }

    /// Recalls what was lent under an earlier lease than this. It has to succeed before the agent asks for the lease:
    /// that request tells the home that nothing of earlier ones is used any more.
    ///
    /// # Errors
    /// While a copy may be read.
    pub fn clear_for(
        &mut self,
        now: BootTime,
        shard: ShardId,
        lease: LeaseNumber,
    ) -> Result<(), StillLent> {
        if self.shards.get(&shard).is_none_or(|it| it.lease >= lease) {
            return Ok(());
        }
        self.recall(now, shard, None).map_or(Ok(()), Err)
    }

    /// Recalls everything, and lends no more. It has to succeed before the agent tells the homes that it is gone.
    ///
    /// # Errors
    /// While a copy may be read.
    pub fn close(&mut self, now: BootTime) -> Result<(), StillLent> {
        self.is_closed = true;
        let shards: Vec<_> = self.shards.keys().copied().collect();
        let still = shards
            .into_iter()
            .filter_map(|shard| self.recall(now, shard, None));
        still.max().map_or(Ok(()), Err)
    }

    /// Recalls the copies of a key, or of a whole shard, each once; and ends the loans that are due.
    fn recall(
        &mut self,
        now: BootTime,
        shard: ShardId,
        key: Option<&CacheKey>,
    ) -> Option<StillLent> {
        let Loans { out, all_due, .. } = self.shards.get_mut(&shard)?;
        if key.is_none() && !out.is_empty() && all_due.is_some_and(|due| now < due.0) {
            return *all_due;
        }
        let loans = match key {
            Some(key) => out.range_mut((key.clone(), ChildId(0))..=(key.clone(), self.last_child)),
            None => out.range_mut(..),
        };
        let (mut still, mut over) = (None, Vec::new());
        for ((key, child), loan) in loans {
            let due = *loan.due.get_or_insert_with(|| {
                self.news
                    .push((*child, News::Recalled(key.clone(), loan.number)));
                self.children.get(child).copied().unwrap_or(now)
            });
            if now < due {
                still = still.max(Some(StillLent(due)));
            } else {
                over.push((key.clone(), *child));
            }
        }
        self.count -= over.len();
        for place in over {
            if let Some(expires) = out.remove(&place).and_then(|loan| loan.expires) {
                self.expiring.remove(&(expires, shard, place.0, place.1));
            }
        }
        if key.is_none() {
            *all_due = still;
        }
        still
    }
}
