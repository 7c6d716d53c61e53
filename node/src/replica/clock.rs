//! The clock of a home's leader over its sessions.
//!
//! Keep-alives are not Raft entries: the leader keeps deadlines in memory, and only expiry is
//! proposed. Invariant: no session ends before its TTL has passed since its last confirmed
//! keep-alive, not counting time in which this process did not run, nobody led, or a heavy entry held
//! the shard. And elections do not give a session endless life, because the remaining time of silent
//! ones is written to the log now and then (etcd issues 9395 and 15247 show what happens otherwise).
//!
//! Checkpoints and their reversals are proposed in the order in which the clock decides them, under
//! its lock, so the log's last word on a session is the clock's. A tick costs what is due, not what
//! is watched: each session is on the agenda once, at the earliest time when something may be due.
//! A keep-alive leaves it there, and it is postponed when that time comes.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use lockstep_model::{Millis, SessionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::process::boot_time::BootTime;

/// A session is checkpointed again when its remaining time has shrunk by an eighth of its TTL,
/// within these bounds.
const CHECKPOINT_STEP: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// A session is checkpointed once it has been silent for half its TTL, or for this long if that is
/// less. Clients send a keep-alive at least every ten seconds; one that does not costs some log
/// entries.
const SILENCE: Duration = Duration::from_secs(30);
/// Most sessions that are checkpointed in one tick.
const MAX_PER_TICK: usize = 8_000;
/// Most sessions whose expiry is under way: half as many as a leader queues commands, so that those of callers
/// find room while the log is slow. A cluster's only lock shard thus ends up to 20,000 a second.
const MAX_ENDING: usize = 4_000;
/// A longer gap between two ticks means that the process did not run: sessions get that time back.
const OUTAGE: Duration = Duration::from_millis(1_000);
/// A shorter stall of the shard gives sessions no time back: that would look at each of them.
const MIN_STALL: Duration = Duration::from_millis(100);

/// The result of a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepAlive<T> {
    /// The session lives for this long from now.
    Alive(Millis),
    /// The same, but the log says that it has less. That must be corrected before the keep-alive is
    /// confirmed, because the next leader goes by the log. Call [`SessionClock::revived`]
    /// afterwards.
    Revived {
        /// How long.
        ttl: Millis,
        /// What the proposal gave.
        proposed: T,
    },
    /// There is no such session, or it is being ended.
    Gone,
    /// This replica does not lead, or has only just begun to.
    NotReady,
}

/// A session that the leader starts to watch.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// The session.
    pub session: SessionId,
    /// Its TTL.
    pub ttl: Millis,
    /// Its remaining time at the last checkpoint.
    pub left: Option<Millis>,
    /// True if it gets no more time.
    pub revoked: bool,
}

struct Watched {
    ttl: Duration,
    deadline: BootTime,
    /// The remaining time by the log's latest entry, including proposed ones; the TTL if it was
    /// never checkpointed.
    written: Duration,
    /// What stalls have added since its last keep-alive.
    credited: Duration,
    /// Pending proposals that undo a checkpoint.
    revivals: usize,
    /// It gets no more time.
    revoked: bool,
    /// Its expiry has been proposed.
    ending: bool,
    /// Its place on the agenda; none while it is being ended.
    look: Option<BootTime>,
}

impl Watched {
    fn new(ttl: Duration, left: Duration, now: BootTime) -> Self {
        Self {
            ttl,
            deadline: now + left,
            written: left,
            credited: Duration::ZERO,
            revivals: 0,
            revoked: false,
            ending: false,
            look: None,
        }
    }

    /// Its client was heard of.
    fn renew(&mut self, now: BootTime) {
        (self.deadline, self.credited) = (now + self.ttl, Duration::ZERO);
    }

    /// The remaining time at which it is next checkpointed; `None` if it will not be.
    fn next_checkpoint(&self) -> Option<Duration> {
        let (least, most) = CHECKPOINT_STEP;
        let below = self
            .written
            .checked_sub((self.ttl / 8).clamp(least, most))?;
        let silent = self.ttl - (self.ttl / 2).min(SILENCE);
        Some(below.min(silent)).filter(|left| !left.is_zero())
    }

    /// When it next needs attention.
    fn due(&self) -> BootTime {
        let left = self.next_checkpoint().unwrap_or_default();
        self.deadline - left
    }
}

struct Watch {
    term: u64,
    sessions: HashMap<SessionId, Watched>,
    agenda: BTreeSet<(BootTime, SessionId)>,
    last_look: BootTime,
}

impl Watch {
    /// Gives sessions back the time in which the process did not run. Call this before any deadline
    /// is set or compared, because one that is set after the gap must not get it.
    fn look(&mut self, now: BootTime) {
        let gap = now - self.last_look;
        self.last_look = self.last_look.max(now);
        if gap > OUTAGE {
            for watched in self.sessions.values_mut() {
                watched.deadline += gap;
            }
        }
    }

    /// Puts a session on the agenda, or moves it there.
    fn schedule(&mut self, session: SessionId) {
        if let Some(watched) = self.sessions.get_mut(&session) {
            let at = watched.due();
            if let Some(before) = watched.look.replace(at) {
                self.agenda.remove(&(before, session));
            }
            self.agenda.insert((at, session));
        }
    }

    /// How many are being ended: those are not on the agenda.
    fn ending(&self) -> usize {
        self.sessions.len().saturating_sub(self.agenda.len())
    }

    fn watch(&mut self, session: SessionId, watched: Watched) {
        self.forget(session);
        self.sessions.insert(session, watched);
        self.schedule(session);
    }

    fn forget(&mut self, session: SessionId) {
        let before = self.sessions.remove(&session);
        if let Some(at) = before.and_then(|watched| watched.look) {
            self.agenda.remove(&(at, session));
        }
    }
}

/// Deadlines of the sessions whose home this shard is; empty unless it leads.
#[derive(Default)]
pub struct SessionClock {
    watch: Mutex<Option<Watch>>,
    /// Woken when the earliest deadline of a wait changes or a session ends.
    pub changed: Notify,
}

impl SessionClock {
    /// Starts the clock: this replica leads in a term, and these are its sessions.
    pub fn start(&self, term: u64, sessions: impl Iterator<Item = Start>, now: BootTime) {
        let mut watch = Watch {
            term,
            sessions: HashMap::new(),
            agenda: BTreeSet::new(),
            last_look: now,
        };
        for start in sessions {
            let ttl = Duration::from_millis(start.ttl.0);
            let left = start.left.map(|left| Duration::from_millis(left.0));
            let mut watched = Watched::new(ttl, left.map_or(ttl, |left| left.min(ttl)), now);
            watched.revoked = start.revoked;
            watch.watch(start.session, watched);
        }
        *self.watch.lock() = Some(watch);
    }

    /// Stops the clock: leadership is lost.
    pub fn stop(&self) {
        *self.watch.lock() = None;
    }

    /// True if the clock was started in this term, when the replica had everything that earlier leaders committed. The
    /// clock of an earlier term may not be stopped yet, and knows nothing of what other leaders did since.
    #[must_use]
    pub fn runs_in(&self, term: u64) -> bool {
        self.watch.lock().as_ref().is_some_and(|it| it.term == term)
    }

    /// Extends a session. `revive` proposes that the log gives it its whole TTL again; it must not wait.
    pub fn keep_alive<T>(
        &self,
        session: SessionId,
        now: BootTime,
        revive: impl FnOnce() -> T,
    ) -> KeepAlive<T> {
        let mut watch = self.watch.lock();
        let Some(watch) = watch.as_mut() else {
            return KeepAlive::NotReady;
        };
        watch.look(now);
        match watch.sessions.get_mut(&session) {
            Some(watched) if !watched.revoked && !watched.ending => {
                watched.renew(now);
                let ttl = millis(watched.ttl);
                if watched.written < watched.ttl || watched.revivals > 0 {
                    watched.written = watched.ttl;
                    watched.revivals += 1;
                    let proposed = revive();
                    KeepAlive::Revived { ttl, proposed }
                } else {
                    KeepAlive::Alive(ttl)
                }
            }
            Some(_) | None => KeepAlive::Gone,
        }
    }

    /// The proposal of a [`KeepAlive::Revived`] has ended; `done` if the log has it. Otherwise the
    /// next keep-alive proposes it again.
    pub fn revived(&self, session: SessionId, done: bool) {
        if let Some(watch) = self.watch.lock().as_mut()
            && let Some(watched) = watch.sessions.get_mut(&session)
        {
            watched.revivals = watched.revivals.saturating_sub(1);
            if !done {
                watched.written = Duration::ZERO;
            }
        }
    }

    /// Gives a session that is about to be resumed its whole TTL, so that it does not expire before the log
    /// has that. False if its expiry is under way: the log may have it first, or right after.
    pub fn postpone(&self, session: SessionId, now: BootTime) -> bool {
        let mut watch = self.watch.lock();
        let Some(watch) = watch.as_mut() else {
            return true;
        };
        watch.look(now);
        match watch.sessions.get_mut(&session) {
            // The log knows why it gets no more time.
            Some(watched) if watched.revoked => true,
            Some(watched) if watched.ending => false,
            Some(watched) => {
                watched.renew(now);
                true
            }
            None => true,
        }
    }

    /// Gives sessions back the time for which an entry has held the shard: their keep-alives may have waited for it. Between
    /// two keep-alives a session gets at most one TTL, so that a shard which stalls all the time still ends the dead ones.
    pub fn stalled(&self, since: BootTime, now: BootTime) {
        let mut watch = self.watch.lock();
        let Some(watch) = watch.as_mut().filter(|_| now - since >= MIN_STALL) else {
            return;
        };
        // The time since the last look is given back anyway if it is an outage.
        let is_outage = now - watch.last_look > OUTAGE;
        let stall = if is_outage { watch.last_look } else { now } - since;
        watch.look(now);
        for watched in watch.sessions.values_mut().filter(|it| !it.revoked) {
            let spent = watched.ttl.saturating_sub(watched.deadline - now);
            let credit = stall.min(spent).min(watched.ttl - watched.credited);
            watched.deadline += credit;
            watched.credited += credit;
        }
    }

    /// True while the expiry of a session is under way, and nothing has given it more time.
    #[must_use]
    pub fn is_ending(&self, session: SessionId) -> bool {
        let watch = self.watch.lock();
        let watched = watch
            .as_ref()
            .and_then(|watch| watch.sessions.get(&session));
        watched.is_some_and(|watched| watched.ending)
    }

    /// A session was opened or resumed.
    pub fn alive(&self, session: SessionId, ttl: Millis, now: BootTime) {
        if let Some(watch) = self.watch.lock().as_mut() {
            watch.look(now);
            let ttl = Duration::from_millis(ttl.0);
            let mut watched = Watched::new(ttl, ttl, now);
            // A checkpoint may still be pending behind the command that opened or resumed it.
            if let Some(before) = watch.sessions.get(&session) {
                watched.written = before.written.min(ttl);
                watched.revivals = before.revivals;
            }
            watch.watch(session, watched);
        }
    }

    /// A session gets no more time.
    pub fn revoke(&self, session: SessionId) {
        if let Some(watch) = self.watch.lock().as_mut()
            && let Some(watched) = watch.sessions.get_mut(&session)
        {
            watched.revoked = true;
        }
    }

    /// A session has ended.
    pub fn ended(&self, session: SessionId) {
        if let Some(watch) = self.watch.lock().as_mut() {
            watch.forget(session);
        }
        self.changed.notify_one();
    }

    /// The expiry of these was not committed, so it may be proposed again. It may still be, which only the log
    /// knows: the next keep-alive asks it.
    pub fn not_expired(&self, sessions: &[SessionId]) {
        if let Some(watch) = self.watch.lock().as_mut() {
            for session in sessions {
                if let Some(watched) = watch.sessions.get_mut(session)
                    && std::mem::take(&mut watched.ending)
                {
                    watched.written = Duration::ZERO;
                    watch.schedule(*session);
                }
            }
        }
    }

    /// Handles what is due at `now`: returns the expired sessions, which accept no more
    /// keep-alives, and lets `write_down` propose the checkpoints of silent ones, if there are any;
    /// it must not wait.
    pub fn tick(
        &self,
        now: BootTime,
        write_down: impl FnOnce(Vec<(SessionId, Millis)>),
    ) -> Vec<SessionId> {
        let mut watch = self.watch.lock();
        let Some(watch) = watch.as_mut() else {
            return Vec::new();
        };
        watch.look(now);
        let (mut expired, mut silent) = (Vec::new(), Vec::new());
        while watch.ending() < MAX_ENDING
            && silent.len() < MAX_PER_TICK
            && let Some(&(at, session)) = watch.agenda.first()
            && at <= now
        {
            watch.agenda.pop_first();
            let Some(watched) = watch.sessions.get_mut(&session) else {
                continue;
            };
            watched.look = None;
            let left = watched.deadline - now;
            if left.is_zero() {
                watched.ending = true;
                expired.push(session);
                continue;
            }
            if watched.next_checkpoint().is_some_and(|due| left <= due) {
                watched.written = left;
                silent.push((session, millis(left)));
            }
            watch.schedule(session);
        }
        if !silent.is_empty() {
            write_down(silent);
        }
        expired
    }
}

fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
