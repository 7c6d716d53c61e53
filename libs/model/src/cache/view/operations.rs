//! The operations of the native API, carried out on a view.
//!
//! Invariant: a call comes to what it would on a line, and leaves the same answer. So its client may repeat it either way.

use super::{Change as SlotChange, Entry, View, WriteError};
use crate::cache::{
    content::{Answers, KeptAnswer, Told},
    id::{CacheKey, Version},
    operation::{Call, CallReply, Change, KeyState, Operation, Outcome, Store},
    store::footprint,
};

impl View {
    /// Carries out an operation that nobody repeats.
    ///
    /// # Errors
    /// If the key is not declared, or a bound would be exceeded.
    pub fn execute(&mut self, key: &[u8], operation: &Operation) -> Result<CallReply, WriteError> {
        let (entry, is_loading) = self.read_for(key, operation)?;
        match operation.evaluate(state(&entry, is_loading)) {
            Outcome::Answered(reply) => Ok(reply),
            Outcome::Changes(change) => Ok(self.change(key, change)?.reply(self.version)),
        }
    }

    /// Carries out a write at most once, with a version of its own. None if it has to come again, because another attempt
    /// is being committed.
    ///
    /// # Errors
    /// As [`Self::execute`].
    pub fn call(&mut self, key: &CacheKey, call: &Call) -> Result<Option<CallReply>, WriteError> {
        self.version.sequence += 1;
        let (at, name) = (self.declared(key.name())?, key.name());
        let (mut entry, is_loading) = self.read_for(name, &call.operation)?;
        let keyspace = self.keyspace.as_ref();
        let Some(mut answers) =
            keyspace.map_or(Some(Answers::default()), |it| it.answers(key, call))
        else {
            return Ok(None);
        };
        if let Some(keyspace) = keyspace.filter(|_| entry.version == Version::NONE) {
            // The floor may be the version of a key that was reserved later.
            entry.version = keyspace.floor().min(Version {
                sequence: 0,
                ..self.version
            });
        }
        if let Some(own) = &self.slot(at)?.state.answers {
            answers.merge(own);
        }
        let change = match call.evaluate(state(&entry, is_loading), &answers) {
            Outcome::Answered(reply) => return Ok(Some(reply)),
            Outcome::Changes(_) if call.is_late(call.age, &answers) => {
                return Ok(Some(CallReply::NotDone));
            }
            Outcome::Changes(change) => change,
        };
        // A deletion must pass on a full node.
        if change.store != Store::Remove && change.told != Told::Unchanged {
            self.cost.answers += footprint::of_packed_answer(name);
        }
        let answer = KeptAnswer {
            client: call.client,
            serial: call.serial,
            version: self.version,
            told: self.change(name, change)?,
        };
        // The calls of a program come from any callers, so one's deletion earns the next no reserve.
        self.cost.removes_first = false;
        let kept = &mut self.slot(at)?.state.answers;
        kept.get_or_insert_default().keep(answer);
        Ok(Some(answer.reply()))
    }

    /// What a key holds, and whether it is being loaded. A value that the operation ignores stays on the disk.
    fn read_for(&mut self, key: &[u8], operation: &Operation) -> Result<(Entry, bool), WriteError> {
        let entry = match operation.reads_value() {
            true => self.get(key)?,
            false => self.get_without_value(key)?,
        };
        Ok((entry, self.found(key)?.is_loading))
    }

    fn change(&mut self, key: &[u8], change: Change) -> Result<Told, WriteError> {
        let at = self.declared(key)?;
        let expires = self.expiry(at, change.ttl)?;
        match change.store {
            Store::Put(value) => {
                self.check_length(value.as_bytes().len())?;
                self.store(at, value, expires)?;
            }
            Store::Remove => {
                self.delete(key)?;
            }
            Store::Keep => {
                let value = self.slot(at)?.state.found.value.clone();
                let is_loading = change.told == Told::Loading;
                let state = self.write(at, value, expires, SlotChange::Ttl)?;
                state.found.is_loading = is_loading;
                self.cost.stores |= is_loading;
            }
        }
        Ok(change.told)
    }
}

const fn state(entry: &Entry, is_loading: bool) -> KeyState<'_> {
    KeyState {
        value: entry.value.as_ref(),
        version: entry.version,
        is_loading,
    }
}
