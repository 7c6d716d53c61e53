//! What the runner beside a home does: transactions that add 1 to every key, the next while one is committed.

use lockstep_model::{
    ShardTime,
    cache::{
        home::HomeEvent,
        id::{CacheKey, CacheValue, Kind, ReservationId, Version},
        operation::Ttl,
        store::Definition,
        view::{Finished, Value, View},
    },
};

use super::{Mark, World, Wrong, steps::spend};
use crate::cache::{Coherence, mistake::Mistake, setting::KEYS, store::NAMESPACE};

fn keys(model: &Coherence) -> Vec<CacheKey> {
    (0..KEYS).map(|key| model.key(key).clone()).collect()
}

impl World {
    /// One transaction at a time waits for its keys.
    pub(super) fn reserve(&mut self, model: &Coherence) -> Option<()> {
        if self.home.reserving.is_some() || self.home.is_down {
            return None;
        }
        spend(&mut self.left.transactions)?;
        let id = ReservationId(self.left.transactions.into());
        self.home.change(|site| site.reserving = Some(id));
        let event = HomeEvent::Reserve(id, keys(model));
        self.tell_home(model, self.home.home.term(), event)
    }

    /// A transaction has its keys. What a deposed leader proposes is never committed.
    pub(super) fn run_transaction(&mut self, model: &Coherence, id: ReservationId, base: Version) {
        if self.home.home.term() != base.term {
            return;
        }
        let keys = keys(model);
        let pending = self.home.transactions.last().map(|(_, it)| &it.written);
        let found = match pending {
            Some(written) => {
                self.marks.insert(Mark::Pipelined);
                written.clone()
            }
            None => {
                let found = |key: &CacheKey| (key.clone(), self.store.found(key));
                keys.iter().map(found).collect()
            }
        };
        let definition = Definition::default();
        let mut view = View::new(NAMESPACE, &definition, found, base, ShardTime(0), 0);
        view.begin(&keys);
        for key in &keys {
            let before = view.get(key.name()).ok().and_then(|it| it.value?.number());
            let sum = CacheValue::of_number(before.unwrap_or(0) + 1);
            let put = view.put(key.name(), Kind::Bytes, sum.as_bytes(), Ttl::Unchanged);
            if put.is_err() {
                self.wrongs.insert(Wrong::Refused);
            }
        }
        self.home.change(|site| {
            site.reserving = None;
            site.transactions.push((id, view.finish(|_| 0)));
        });
        if model.has(Mistake::UnreservesEarly) {
            self.tell_home(model, base.term, HomeEvent::Unreserve(id, keys));
        }
    }

    /// The oldest transaction is applied or lost, and the home hears of that.
    pub(super) fn commit_transaction(&mut self, model: &Coherence, is_lost: bool) -> Option<()> {
        if self.home.transactions.is_empty() || self.home.is_down {
            return None;
        }
        let (id, finished) = self.home.change(|site| site.transactions.remove(0));
        if is_lost {
            spend(&mut self.left.losses)?;
        } else {
            self.transact(model, finished);
        }
        let event = HomeEvent::Unreserve(id, keys(model));
        self.tell_home(model, self.home.home.term(), event)
    }

    /// A transaction is committed. The memory may refuse it only because an earlier one was lost.
    pub(super) fn transact(&mut self, model: &Coherence, mut finished: Finished) {
        if model.has(Mistake::IgnoresLoss) {
            for (key, step) in &mut finished.transaction.0 {
                let found = self.store.found(key);
                step.expected = found.value.map(|_| found.version);
            }
        }
        let written = finished.written.clone();
        if self.store.change(|store| store.transact(finished)).is_err() {
            if self.left.losses == model.setting.faults.losses {
                self.wrongs.insert(Wrong::Refused);
            }
            return;
        }
        self.transacted += 1;
        self.marks.insert(Mark::Transacted);
        for (counted, (_, found)) in self.counted.iter_mut().zip(written) {
            let number = match found.value {
                Some(Value::Loaded(value)) => value.number(),
                Some(Value::Stored(..) | Value::Patched(..) | Value::Collection(_)) | None => None,
            };
            let bit = number
                .and_then(|it| u32::try_from(it).ok())
                .map_or(0, |it| 1 << it);
            if *counted & bit != 0 {
                self.wrongs.insert(Wrong::Twice);
            }
            *counted |= bit;
        }
    }
}
