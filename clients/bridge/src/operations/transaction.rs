//! Transactions of the cache.
//!
//! Invariant: one wrong step refuses the whole, before anything is sent.

use std::time::Duration;

use bytes::Bytes;
use lockstep_client::{Cache, OperationResult, Transacted, Transaction};

use super::cache::{Condition, TtlRule, fenced};
use crate::{
    Error, Value,
    arguments::{Arguments, Limit},
    call::{Call, Started, run},
    value::map,
};

/// `conditions?`, each a `key` with a [`Condition`], and `operations`, each an `operation` with a `key`: `get`, `put`
/// with `value`, `delete`, `increment` with `by?`, or `touch` with `ttl`. Puts and increments take `ttl?` or `ttlIfNew?`.
/// `fence?` is for the whole.
///
/// Gives `{committed, results, failed}`: the results are those of the single operations, and `failed` has the indexes of
/// the conditions that did not hold.
pub(super) fn commit(call: &mut Call) -> Started {
    let transaction = call.this::<Cache>()?.transaction();
    let mut transaction = fenced(call, transaction, Transaction::fence)?;
    let conditions: Vec<Arguments> = call.optional("conditions")?.unwrap_or_default();
    for mut step in conditions {
        transaction = condition(transaction, &mut step)?;
        step.finish()?;
    }
    for mut step in call.required::<Vec<Arguments>>("operations")? {
        transaction = operation(transaction, &mut step)?;
        step.finish()?;
    }
    run(async move {
        let (committed, results, failed) = match transaction.commit().await? {
            Transacted::Committed(results) => (true, results, Vec::new()),
            Transacted::Failed(failed) => (false, Vec::new(), failed),
        };
        let results = results.into_iter().map(|result| match result {
            OperationResult::Value(entry) => entry.into(),
            OperationResult::Written(written) => written.into(),
            OperationResult::Number(sum) => Value::Long(sum),
            _ => Value::Null,
        });
        Ok(map! {
            "committed": committed,
            "results": results.collect::<Value>(),
            "failed": Value::from_iter(failed),
        })
    })
}

fn condition(transaction: Transaction, step: &mut Arguments) -> Result<Transaction, Error> {
    let key: Bytes = step.required("key")?;
    Ok(match Condition::read(step)? {
        Some(Condition::Absent) => transaction.if_absent(key),
        Some(Condition::Present) => transaction.if_present(key),
        Some(Condition::Version(version)) => transaction.if_version(key, version),
        Some(Condition::Value(value)) => transaction.if_value(key, value),
        None => {
            return Err(Error::invalid(
                "a condition needs ifAbsent, ifPresent, ifVersion or ifValue",
            ));
        }
    })
}

fn operation(transaction: Transaction, step: &mut Arguments) -> Result<Transaction, Error> {
    let key: Bytes = step.required("key")?;
    let write = match step.required::<String>("operation")?.as_str() {
        "get" => return Ok(transaction.get(key)),
        "delete" => return Ok(transaction.delete(key)),
        "touch" => return Ok(transaction.touch(key, step.required::<Limit<Duration>>("ttl")?.0)),
        "put" => transaction.put(key, step.required::<Bytes>("value")?),
        "increment" => transaction.increment(key, step.optional("by")?.unwrap_or(1)),
        other => {
            return Err(Error::invalid(format!(
                "a transaction has no operation {other:?}"
            )));
        }
    };
    Ok(match TtlRule::read(step)? {
        None => write,
        Some(TtlRule::Set(ttl)) => write.ttl(ttl),
        Some(TtlRule::IfNew(ttl)) => write.ttl_if_new(ttl),
        Some(TtlRule::Clear) => {
            return Err(Error::invalid(
                "a transaction takes ttl or ttlIfNew, not clearTtl",
            ));
        }
    })
}
