//! What a `TransactRequest` does to a view of its keys.
//!
//! Invariant: it is checked as a whole before any part of it runs, on the node that takes it and again at the home.

use bytes::Bytes;
use lockstep_model::{
    cache::{
        id::CacheKey,
        operation::{CallReply, Condition, Operation},
        view::{MAX_WRITTEN_BYTES, View, WriteError},
    },
    meta::NamespaceRecord,
};
use lockstep_proto::cache::v1 as pb;
use prost::Message as _;
use tonic::Code;

use super::{
    convert::{self, Asked},
    fence,
    program::task::Task,
};
use crate::error::{fault::Fault, reason::Reason};

/// A request that was checked.
pub(super) struct Steps {
    conditions: Vec<(CacheKey, Condition)>,
    operations: Vec<(CacheKey, Operation, Asked)>,
}

impl Steps {
    /// # Errors
    /// If a field is outside its bounds.
    pub(super) fn new(
        namespace: &NamespaceRecord,
        request: &pb::TransactRequest,
    ) -> Result<Self, Fault> {
        if request.operations.is_empty() {
            return Err(Fault::invalid("operations", "must have at least one"));
        }
        let mut conditions = Vec::with_capacity(request.conditions.len());
        for (at, wire) in request.conditions.iter().enumerate() {
            let field = format!("conditions[{at}].");
            let key = convert::key(&field, namespace.namespace, &wire.key)?;
            let condition = convert::condition(&field, wire.condition.as_ref())?;
            if condition == Condition::Always {
                let words = "must be one of absent, present, version, value";
                return Err(Fault::invalid(format!("{field}condition"), words));
            }
            conditions.push((key, condition));
        }
        let mut operations = Vec::with_capacity(request.operations.len());
        for (at, wire) in request.operations.iter().enumerate() {
            let field = format!("operations[{at}].");
            let (checked, asked) = convert::operation(&field, namespace, wire)?;
            if checked.identity.is_some() {
                let words = "must be left out: a transaction is not recognized when it is repeated";
                return Err(Fault::invalid(format!("{field}identity"), words));
            }
            if wire.fence.is_some() {
                let words = "must be left out: give the transaction the fence";
                return Err(Fault::invalid(format!("{field}fence"), words));
            }
            if let Operation::Put { condition, .. } | Operation::Delete { condition } =
                &checked.operation
                && *condition != Condition::Always
            {
                let words = "must be left out: put it among the transaction's conditions";
                return Err(Fault::invalid(format!("{field}condition"), words));
            }
            if let Operation::MarkLoading { .. } = checked.operation {
                let words = "must be left out: use Execute for it";
                return Err(Fault::invalid(format!("{field}mark_loading"), words));
            }
            operations.push((checked.key, checked.operation, asked));
        }
        Ok(Self {
            conditions,
            operations,
        })
    }

    /// All keys that it names.
    pub(super) fn keys(self) -> Vec<CacheKey> {
        let conditions = self.conditions.into_iter().map(|(key, _)| key);
        let operations = self.operations.into_iter().map(|(key, ..)| key);
        conditions.chain(operations).collect()
    }
}

/// Runs an encoded request, and returns the encoded response.
pub(super) fn run(task: &Task, code: Bytes, view: &mut View) -> Result<Vec<u8>, Fault> {
    let request = pb::TransactRequest::decode(code);
    let request = request.map_err(|bad| Fault::invalid("code", bad.to_string()))?;
    let steps = Steps::new(&task.namespace.record, &request)?;
    fence::check(task, request.fence.as_ref())?;
    let mut response = pb::TransactResponse::default();
    for (at, (key, condition)) in (0..).zip(&steps.conditions) {
        if !holds(view, key.name(), condition).map_err(refused)? {
            response.failed_conditions.push(at);
        }
    }
    response.committed = response.failed_conditions.is_empty();
    if !response.committed {
        return Ok(response.encode_to_vec());
    }
    let mut read = 0;
    for (key, operation, asked) in steps.operations {
        let reply = view.execute(key.name(), &operation).map_err(refused)?;
        if let CallReply::Value {
            value: Some(value), ..
        } = &reply
        {
            read += value.as_bytes().len();
        }
        if read > MAX_WRITTEN_BYTES {
            let words = format!("a transaction may return {MAX_WRITTEN_BYTES} bytes: split it");
            return Err(Fault::new(
                Code::InvalidArgument,
                Reason::TransactionTooLarge,
                words,
            ));
        }
        let result = Some(convert::reply(asked, reply)?);
        response.results.push(pb::OperationResult { result });
    }
    Ok(response.encode_to_vec())
}

fn holds(view: &mut View, key: &[u8], condition: &Condition) -> Result<bool, WriteError> {
    let is_present = view.kind(key)?.is_some();
    Ok(match condition {
        Condition::Always => true,
        Condition::Absent => !is_present,
        Condition::Present => is_present,
        Condition::Version(version) => is_present && view.version(key)? == *version,
        Condition::Value(value) => view.get(key)?.value.as_ref() == Some(value),
    })
}

pub(super) fn refused(error: WriteError) -> Fault {
    let words = error.to_string();
    match error {
        WriteError::ValueTooLarge { max, .. } => {
            Fault::new(Code::InvalidArgument, Reason::ValueTooLarge, words).with("limit", max)
        }
        WriteError::WrongKind => Fault::failed(Reason::WrongType, words),
        WriteError::TooMuch | WriteError::CopyTooLarge => {
            Fault::new(Code::InvalidArgument, Reason::TransactionTooLarge, words)
        }
        WriteError::Undeclared | WriteError::TtlTooLong { .. } => {
            Fault::invalid("operations", words)
        }
    }
}
