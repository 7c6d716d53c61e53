//! The fake's cache.
//!
//! Invariant: it keeps the contract of the wire, without time: nothing expires, and answers to writes are kept
//! for ever unless a test says so.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
};

use bytes::Bytes;
use lockstep_proto::cache::v1::{
    self as wire, ExecuteRequest, Failure, KeyValue, NamespaceSettings, Operation, OperationResult,
    Version, condition::Condition, lifetime::Lifetime, operation::Operation as Work,
    operation_result::Result as Answer,
};
use tonic::Code;

use super::Fault;

/// All namespaces.
#[derive(Default)]
pub struct FakeCaches {
    /// By name.
    pub by_name: BTreeMap<String, FakeNamespace>,
    /// Messages of operations as they came, with their nodes.
    pub executes: Vec<(u64, ExecuteRequest)>,
    /// What happens to messages of operations, one each.
    pub faults: VecDeque<Fault>,
    /// Forget the answers to writes before the next message.
    pub forget_answers: bool,
}

/// A namespace of the fake.
#[derive(Clone, Default)]
pub struct FakeNamespace {
    /// Its settings as they were given.
    pub settings: NamespaceSettings,
    /// Counts changes.
    pub revision: u64,
    /// What manages it.
    pub manager: String,
    /// By key.
    pub keys: BTreeMap<Bytes, FakeKey>,
    /// How many writes have taken effect.
    pub writes: u64,
}

/// A key of the fake.
#[derive(Clone, Debug, Default)]
pub struct FakeKey {
    /// None if it was deleted.
    pub value: Option<Bytes>,
    /// Counts writes.
    pub version: u64,
    /// In milliseconds; 0: for ever.
    pub ttl_ms: u64,
    /// By client and serial; none where it is forgotten.
    answers: BTreeMap<(u64, u64), Option<Answer>>,
}

impl FakeCaches {
    /// Carries out a message.
    pub(super) fn execute(
        &mut self,
        request: ExecuteRequest,
    ) -> Result<Vec<OperationResult>, Failure> {
        let forget = std::mem::take(&mut self.forget_answers);
        let namespace = self.by_name.get_mut(&request.namespace);
        let namespace = namespace.ok_or_else(|| failure(Code::NotFound, "NAMESPACE_NOT_FOUND"))?;
        if forget {
            let answers = namespace.keys.values_mut();
            answers
                .flat_map(|key| key.answers.values_mut())
                .for_each(|answer| *answer = None);
        }
        let operations = request.operations.into_iter();
        let results = operations.map(|operation| OperationResult {
            result: Some(namespace.execute(operation)),
        });
        Ok(results.collect())
    }
}

impl FakeNamespace {
    pub(super) fn new(settings: NamespaceSettings) -> Self {
        Self {
            settings,
            revision: 1,
            ..Self::default()
        }
    }

    /// The text of a key's value.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<String> {
        let value = self.keys.get(key.as_bytes())?.value.as_ref()?;
        Some(String::from_utf8_lossy(value).into_owned())
    }

    /// Keys that have a value, and the bytes of both.
    pub(super) fn size(&self) -> (u64, u64) {
        let values = self.keys.iter();
        let sizes = values.filter_map(|(key, found)| Some(key.len() + found.value.as_ref()?.len()));
        sizes.fold((0, 0), |(keys, bytes), size| {
            (keys + 1, bytes + size as u64)
        })
    }

    fn execute(&mut self, operation: Operation) -> Answer {
        let key = self.keys.entry(operation.key).or_default();
        let Some(identity) = operation.identity else {
            return key.execute(operation.operation);
        };
        let identity = (identity.client_id, identity.serial);
        match key.answers.get(&identity) {
            Some(Some(answer)) => answer.clone(),
            Some(None) => Answer::Failure(failure(Code::Aborted, "OUTCOME_FORGOTTEN")),
            None => {
                let before = key.version;
                let answer = key.execute(operation.operation);
                self.writes += key.version - before;
                key.answers.insert(identity, Some(answer.clone()));
                answer
            }
        }
    }

    /// Keys with a prefix after another one: at most so many, and whether there are more.
    pub(super) fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> (Vec<KeyValue>, bool) {
        let after: Bound<&[u8]> = match after {
            [] => Bound::Unbounded,
            after => Bound::Excluded(after),
        };
        let mut found = self.keys.range::<[u8], _>((after, Bound::Unbounded));
        let mut entries = Vec::new();
        let more = loop {
            let Some((key, held)) = found.next() else {
                break false;
            };
            let Some(value) = held.value.clone().filter(|_| key.starts_with(prefix)) else {
                continue;
            };
            if entries.len() == limit {
                break true;
            }
            entries.push(KeyValue {
                key: key.clone(),
                value_bytes: value.len() as u64,
                value,
                version: held.shown(),
                ttl_ms: held.ttl_ms,
                ..KeyValue::default()
            });
        };
        (entries, more)
    }
}

impl FakeKey {
    pub(super) const fn shown(&self) -> Option<Version> {
        Some(Version {
            term: 1,
            grant: 1,
            sequence: self.version,
        })
    }

    fn execute(&mut self, operation: Option<Work>) -> Answer {
        match operation {
            Some(Work::Get(_)) => Answer::Get(wire::GetResponse {
                value: self.value.clone(),
                version: self.shown(),
            }),
            Some(Work::Put(put)) => {
                let written = self.fulfils(put.condition);
                if written {
                    self.write(Some(put.value), put.lifetime);
                }
                Answer::Put(wire::PutResponse {
                    written,
                    version: self.shown(),
                })
            }
            Some(Work::Delete(delete)) => {
                let deleted = self.value.is_some() && self.fulfils(delete.condition);
                if deleted {
                    self.write(None, None);
                }
                Answer::Delete(wire::DeleteResponse {
                    deleted,
                    version: self.shown(),
                })
            }
            Some(Work::Increment(increment)) => {
                let text = self.value.as_deref().unwrap_or(b"0");
                let number = std::str::from_utf8(text).ok().and_then(|t| t.parse().ok());
                let Some(value) = number.and_then(|number: i64| number.checked_add(increment.by))
                else {
                    return Answer::Failure(failure(Code::FailedPrecondition, "NOT_A_NUMBER"));
                };
                self.write(Some(value.to_string().into()), increment.lifetime);
                Answer::Increment(wire::IncrementResponse {
                    value,
                    version: self.shown(),
                })
            }
            Some(Work::Touch(touch)) => {
                let touched = self.value.is_some();
                if touched {
                    self.write(self.value.clone(), touch.lifetime);
                }
                Answer::Touch(wire::TouchResponse {
                    touched,
                    version: self.shown(),
                })
            }
            None => Answer::Failure(failure(Code::InvalidArgument, "INVALID_ARGUMENT")),
        }
    }

    fn fulfils(&self, condition: Option<wire::Condition>) -> bool {
        match condition.and_then(|condition| condition.condition) {
            None => true,
            Some(Condition::Absent(_)) => self.value.is_none(),
            Some(Condition::Present(_)) => self.value.is_some(),
            Some(Condition::Version(version)) => self.shown() == Some(version),
            Some(Condition::Value(value)) => self.value == Some(value),
        }
    }

    fn write(&mut self, value: Option<Bytes>, lifetime: Option<wire::Lifetime>) {
        match lifetime.and_then(|lifetime| lifetime.lifetime) {
            Some(Lifetime::TtlMs(ttl)) => self.ttl_ms = ttl,
            Some(Lifetime::TtlIfNewMs(ttl)) if self.value.is_none() => self.ttl_ms = ttl,
            Some(Lifetime::Forever(_) | Lifetime::ClearTtl(_)) => self.ttl_ms = 0,
            Some(Lifetime::TtlIfNewMs(_)) | None => {}
        }
        self.value = value;
        self.version += 1;
    }
}

pub(super) fn failure(code: Code, reason: &str) -> Failure {
    Failure {
        code: code.into(),
        reason: reason.to_owned(),
        message: format!("the fake says {reason}"),
        ..Failure::default()
    }
}
