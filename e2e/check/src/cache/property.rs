//! What has to hold in every state.

use lockstep_model::cache::{id::Version, line::Mesi, message::Mode};

use super::{
    Coherence,
    mistake::Mistake,
    setting::{KEYS, Policy},
    store::{Count, Store},
    world::{Agent, Mark, Site, World, Wrong},
};

/// Across all agents and homes.
pub const ONE_WRITER: &str = "a key has one writer or many readers";
/// Reads without the network are as good as any.
pub const LATEST: &str = "who may read has what is committed";
/// Reads that do not wait for a write under way agree with scans, and with all that was acknowledged.
pub const APPLIED: &str = "a read beside a write has what is committed";
/// Reads that take no line are as good as any.
pub const DIRECT: &str = "a direct read has all that was committed or acknowledged";
/// The home recalls a line from everybody who has it.
pub const DIRECTORY: &str = "a home knows who has a line";
/// With the one above and below: operations on a key are linearizable.
pub const IN_ORDER: &str = "no answer is older than what was there when it was asked for";
/// Whoever is told something can rely on it.
pub const COMMITTED: &str = "nobody is told of what is not committed";
/// Whatever fails.
pub const NOT_LOST: &str = "what was acknowledged is there";
/// However often it is sent.
pub const ONCE: &str = "an operation takes effect once";
/// The memory's own guard is never needed.
pub const ACCEPTED: &str = "the memory accepts what a home proposes";
/// A newer value stays.
pub const DUE: &str = "only a value that was due expires";
/// Once nothing is disturbed any more.
pub const ENDS: &str = "every operation ends if nothing disturbs";

/// What a home answers from its own replica, unless it declines: `node/src/service/cache/coherence/home/reads.rs` in small.
fn direct_read(
    model: &Coherence,
    site: &Site,
    store: &Store,
    now: u64,
    key: usize,
) -> Option<Count> {
    let (key, now) = (model.key(key), site.time(model, now));
    // Under the other policies it is as in a `one_shard` namespace, where the directory is not asked.
    let may_be_dirty =
        model.setting.policy == Policy::BackLocal && site.home.may_be_dirty(now, key);
    let ignores_that = model.has(Mistake::ReadsDirtyKey)
        || (model.has(Mistake::ReadsWhileWaiting) && site.home.is_waiting(now));
    (!site.is_down && (!may_be_dirty || ignores_that)).then(|| store.count(key))
}

impl World {
    /// What direct reads of a key would be told now. A deposed home declines: Raft elects no successor while its lease
    /// lasts, and no majority confirms it afterwards.
    pub fn direct_reads(&self, model: &Coherence, key: usize) -> impl Iterator<Item = Count> {
        let present = direct_read(model, &self.home, &self.store, self.now, key);
        let deposed = self.deposed.as_ref();
        let deposed = deposed
            .filter(|_| model.has(Mistake::ReadsWithoutLease))
            .and_then(|(site, store)| direct_read(model, site, store, self.now, key));
        present.into_iter().chain(deposed)
    }

    /// A direct read changes nothing, so it is judged in every state instead of being a step.
    #[must_use]
    pub fn reads_directly_what_is_latest(&self, model: &Coherence) -> bool {
        self.shown.iter().enumerate().all(|(key, shown)| {
            let latest = self.store.count(model.key(key)).max(*shown);
            let mut reads = self.direct_reads(model, key);
            reads.all(|read| read.version >= latest.version)
        })
    }

    /// At most one agent may write a key, and then nobody else may read it.
    #[must_use]
    pub fn has_one_writer(&self, model: &Coherence) -> bool {
        (0..KEYS).all(|key| {
            let states = self.agents.iter().map(|it| it.mesi(model, self.now, key));
            let usable: Vec<Mesi> = states.filter(|mesi| *mesi != Mesi::Invalid).collect();
            usable.len() <= 1 || usable.iter().all(|mesi| *mesi == Mesi::Shared)
        })
    }

    /// What is read without the network is what is committed.
    #[must_use]
    pub fn is_up_to_date(&self, model: &Coherence) -> bool {
        (0..KEYS).all(|key| {
            let committed = self.store.content(model.key(key));
            let hits = self.agents.iter().filter_map(|agent| {
                let time = agent.read_time(model, self.now);
                agent.lines.get(key)?.hit(time, &agent.link)
            });
            hits.into_iter()
                .all(|hit| (hit.version, &hit.value) == (committed.version, &committed.value))
        })
    }

    /// What the agent beside the present home shows of a line with writes under way is what a scan shows, and nobody
    /// was shown more.
    #[must_use]
    pub fn shows_what_is_applied(&self, model: &Coherence) -> bool {
        let term = self.home.home.term();
        let agent = self.agents.get(model.leader(term));
        let Some(agent) = agent.filter(|agent| agent.link.term() == term) else {
            return true;
        };
        let time = agent.read_time(model, self.now);
        let mut keys = agent.lines.iter().zip(self.shown).enumerate();
        keys.all(|(key, (line, shown))| {
            let committed = self.store.content(model.key(key));
            let version = match model.has(Mistake::ReadsOvertaken) {
                true => Version::NONE,
                false => committed.version,
            };
            line.applied_value(time, &agent.link, version)
                .is_none_or(|value| *value == committed.value && shown.version <= version)
        })
    }

    /// The present home knows all who may use a line, and has granted none while others may use what an earlier
    /// home granted.
    #[must_use]
    pub fn has_true_directory(&self, model: &Coherence) -> bool {
        let home = &self.home.home;
        let now = self.home.time(model, self.now);
        let is_known = |agent: &Agent, key: usize| {
            let mesi = agent.mesi(model, self.now, key);
            if mesi == Mesi::Invalid || self.home.is_down {
                return true;
            }
            let mut holders = home.holders(now, model.key(key));
            if agent.link.term() < home.term() {
                return holders.next().is_none();
            }
            let grant = agent.lines.get(key).and_then(|line| line.grant());
            holders.any(|holder| {
                holder.agent == agent.id
                    && Some(holder.grant) == grant
                    && (mesi == Mesi::Shared || holder.mode == Mode::Exclusive)
            })
        };
        let mut agents = self.agents.iter();
        agents.all(|agent| (0..KEYS).all(|key| is_known(agent, key)))
    }

    /// Every number that somebody has counted to is below what is committed.
    #[must_use]
    pub fn has_lost_nothing(&self, model: &Coherence) -> bool {
        if model.setting.policy == Policy::BackLocal {
            return !self.wrongs.contains(&Wrong::Lost);
        }
        self.marks.contains(&Mark::Expired)
            || self.counted.iter().enumerate().all(|(key, counted)| {
                let number = self.store.count(model.key(key)).number;
                u32::try_from(number).is_ok_and(|number| counted >> number <= 1)
            })
    }

    /// No more was added than was asked for, and nobody came to another's number.
    #[must_use]
    pub fn does_all_once(&self, model: &Coherence) -> bool {
        let is_plausible = |key| self.store.count(model.key(key)).number <= self.begun(model, key);
        let wrongs = [Wrong::Twice, Wrong::Unknown];
        (0..KEYS).all(is_plausible) && wrongs.iter().all(|wrong| !self.wrongs.contains(wrong))
    }
}
