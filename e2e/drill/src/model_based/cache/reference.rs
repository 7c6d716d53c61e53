//! What docs/use/cache.md promises, as maps of keys.
//!
//! Invariant: a value past its end is in no map. Nothing here talks to a node.

use std::{collections::BTreeMap, time::Instant};

use lockstep_proto::cache::v1::WritePolicy;

use crate::model_based::{
    deadline::{Call, Deadline},
    program::{Condition, NamespaceSettings, Operation, Ttl, Value},
};

pub(super) fn name(namespace: usize) -> String {
    format!("namespace-{namespace}")
}

pub(super) fn key(key: u16) -> Vec<u8> {
    format!("key-{key:03}").into_bytes()
}

pub(super) fn bytes(value: Value) -> Vec<u8> {
    match value {
        Value::Number(number) => number.to_string().into_bytes(),
        Value::Text(length) => vec![b'x'; length],
    }
}

/// The namespaces that exist.
#[derive(Clone, Debug, Default)]
pub(in crate::model_based) struct Namespaces {
    pub(super) all: BTreeMap<usize, Namespace>,
}

#[derive(Clone, Debug)]
pub(super) struct Namespace {
    pub(super) settings: NamespaceSettings,
    /// All that it has had, because nodes hear of a change seconds later.
    history: Vec<NamespaceSettings>,
    pub(super) entries: BTreeMap<u16, Entry>,
    /// The most bytes that it has held.
    peak: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) value: Value,
    pub(super) expires: Option<Deadline>,
}

/// What an operation answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Value(Option<Vec<u8>>),
    Changed(bool),
    Number(i64),
    Refused(String),
}

impl Namespace {
    pub(super) fn new(settings: NamespaceSettings) -> Self {
        Self {
            settings,
            history: vec![settings],
            entries: BTreeMap::new(),
            peak: 0,
        }
    }

    pub(super) fn update(&mut self, settings: NamespaceSettings) {
        self.settings = settings;
        self.history.push(settings);
    }

    pub(super) fn bytes(&self) -> u64 {
        let sizes = self
            .entries
            .iter()
            .map(|(number, entry)| key(*number).len() + bytes(entry.value).len());
        sizes.sum::<usize>() as u64
    }

    /// True if settings that do this when it is full may have found a shard within 10 % of its limit.
    fn may_be_full(&self, evicts: bool) -> bool {
        let limits = self
            .history
            .iter()
            .filter(|it| it.evicts == evicts)
            .filter_map(|it| it.max_bytes);
        limits
            .min()
            .is_some_and(|limit| self.peak * 10 >= limit * 9)
    }

    pub(super) fn may_evict(&self) -> bool {
        self.may_be_full(true)
    }

    /// True if a node may still give new values an earlier default TTL, as it does for seconds with `back-local`.
    pub(super) fn may_use_old_default(&self) -> bool {
        self.history
            .iter()
            .any(|it| it.write_policy == WritePolicy::BackLocal)
            && self
                .history
                .iter()
                .any(|it| it.default_ttl != self.settings.default_ttl)
    }

    /// True if it may refuse to become this one, which has more bytes.
    pub(super) fn may_refuse(&self, after: &Self) -> bool {
        after.bytes() > self.bytes() && after.may_be_full(false)
    }

    /// The most that a shard may hold once eviction has caught up; none if it may hold more, from before its limit.
    pub(super) fn bound(&self) -> Option<u64> {
        let is_steady = self
            .history
            .iter()
            .all(|it| it.max_bytes == self.settings.max_bytes);
        let limit = self
            .settings
            .max_bytes
            .filter(|_| self.settings.evicts || is_steady)?;
        Some(limit * 11 / 10)
    }

    pub(super) fn holds(&self, key: u16, condition: Condition) -> bool {
        let present = self.entries.get(&key).map(|entry| entry.value);
        match condition {
            Condition::Always => true,
            Condition::Absent => present.is_none(),
            Condition::Present => present.is_some(),
            Condition::Value(value) => present == Some(value),
        }
    }

    pub(super) fn apply(&mut self, key: u16, operation: Operation, call: Call) -> Reply {
        let present = self.entries.get(&key).map(|entry| entry.value);
        match (operation, present) {
            (Operation::Get, _) => Reply::Value(present.map(bytes)),
            (Operation::Put(value, ttl, condition), _) if self.holds(key, condition) => {
                self.write(key, value, ttl, call);
                Reply::Changed(true)
            }
            (Operation::Delete(condition), Some(_)) if self.holds(key, condition) => {
                self.entries.remove(&key);
                Reply::Changed(true)
            }
            (Operation::Touch(ttl), Some(value)) => {
                self.write(key, value, ttl, call);
                Reply::Changed(true)
            }
            (Operation::Increment(by, ttl), _) => match present.unwrap_or(Value::Number(0)) {
                Value::Text(_) => Reply::Refused("NOT_A_NUMBER".to_owned()),
                Value::Number(number) => {
                    self.write(key, Value::Number(number + by), ttl, call);
                    Reply::Number(number + by)
                }
            },
            (Operation::Put(..) | Operation::Delete(_) | Operation::Touch(_), _) => {
                Reply::Changed(false)
            }
        }
    }

    fn write(&mut self, key: u16, value: Value, ttl: Ttl, call: Call) {
        let expires = match (ttl, self.entries.get(&key)) {
            (Ttl::Unchanged | Ttl::IfNew(_), Some(before)) => before.expires,
            (Ttl::Unchanged, None) => self.settings.default_ttl.map(|span| call.plus(span)),
            (Ttl::Forever, _) => None,
            (Ttl::After(span) | Ttl::IfNew(span), _) => Some(call.plus(span)),
        };
        self.entries.insert(key, Entry { value, expires });
        self.peak = self.peak.max(self.bytes());
    }
}

impl Namespaces {
    pub(in crate::model_based) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Ends what is over.
    pub(in crate::model_based) fn advance(&mut self, now: Instant) {
        for namespace in self.all.values_mut() {
            namespace
                .entries
                .retain(|_, entry| !entry.expires.is_some_and(|end| end.is_over(now)));
        }
    }

    pub(in crate::model_based) fn deadlines(&mut self) -> impl Iterator<Item = &mut Deadline> {
        let entries = self
            .all
            .values_mut()
            .flat_map(|namespace| namespace.entries.values_mut());
        entries.filter_map(|entry| entry.expires.as_mut())
    }
}
