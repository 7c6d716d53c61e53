//! How everything comes to rest when nothing disturbs it.
//!
//! Invariant: it takes the same steps as always; only their order is chosen.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{Mutex, PoisonError},
};

use super::{
    Coherence,
    action::Action,
    setting::{Faults, KEYS, Policy},
    world::{Mark, World},
};

/// Most times that time passes, and most rounds without that: far more than is needed.
const ENOUGH: usize = 40;

/// States that come to rest, by their hashes.
pub(super) type Calm = Mutex<HashSet<u64>>;

impl World {
    /// True if all clients are answered after a while, and every addition was made.
    ///
    /// It looks only at states in which nothing is on its way: from all others, those are reached.
    #[must_use]
    pub fn comes_to_rest(&self, model: &Coherence) -> bool {
        let is_on_its_way = self.sent.iter().any(|message| !model.is_unheard(message))
            || !((self.home.pending.is_empty() && self.home.transactions.is_empty())
                || self.home.is_down);
        if is_on_its_way || !self.is_busy() {
            return true;
        }
        let model = &model.quick();
        let mut calm = self.clone();
        calm.left = Faults {
            passes: u8::MAX,
            ..Faults::default()
        };
        let mut seen = Vec::new();
        for _ in 0..ENOUGH {
            calm.settle(model);
            if !calm.is_busy() {
                if !calm.has_all(model) {
                    return false;
                }
                break;
            }
            calm.left.passes = u8::MAX;
            let hash = hash(&calm);
            if lock(&model.calm).contains(&hash) {
                break;
            }
            seen.push(hash);
            let Some(later) = calm.next(model, &Action::Pass) else {
                return false;
            };
            calm = later;
        }
        let comes = seen.len() < ENOUGH;
        if comes {
            lock(&model.calm).extend(seen);
        }
        comes
    }

    /// Does all that can be done at once.
    pub(super) fn settle(&mut self, model: &Coherence) {
        for _ in 0..ENOUGH {
            let before = self.clone();
            if self.home.is_down {
                self.go(model, &Action::Elect(true));
            }
            for at in 0..self.agents.len() {
                self.go(model, &Action::Join(at));
                self.go(model, &Action::Renew(at));
                self.go(model, &Action::Flush(at));
            }
            for at in 0..self.clients.len() {
                self.go(model, &Action::Repeat(at));
            }
            while let Some(proposal) = self.home.pending.first().cloned() {
                self.go(model, &Action::Apply(proposal, false));
            }
            for _ in 0..self.home.transactions.len() {
                self.go(model, &Action::Commit(false));
            }
            let letters: Vec<_> = self.next_letters(model).cloned().collect();
            for message in letters {
                self.go(model, &Action::Deliver(message, false));
            }
            if *self == before {
                return;
            }
        }
    }

    fn go(&mut self, model: &Coherence, action: &Action) {
        if let Some(next) = self.next(model, action) {
            *self = next;
        }
    }

    /// Every addition that was begun is in the memory, unless it was lost with its owner.
    fn has_all(&self, model: &Coherence) -> bool {
        let may_differ = self.marks.contains(&Mark::Expired)
            || (model.setting.policy == Policy::BackLocal && self.marks.contains(&Mark::LocalLost));
        let has_all = |key| self.store.count(model.key(key)).number == self.begun(model, key);
        may_differ || (0..KEYS).all(has_all)
    }
}

fn hash(world: &World) -> u64 {
    let mut hasher = DefaultHasher::new();
    world.hash(&mut hasher);
    hasher.finish()
}

fn lock(calm: &Calm) -> std::sync::MutexGuard<'_, HashSet<u64>> {
    calm.lock().unwrap_or_else(PoisonError::into_inner)
}
