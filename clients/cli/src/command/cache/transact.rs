//! `cache transact`: several operations at once.
//!
//! Invariant: nothing is sent unless every word is understood.

use lockstep_client::{Client, OperationResult, Transacted, Transaction};
use serde::Serialize;

use crate::{
    args::{Format, TransactOptions, lifetime},
    exit::Failure,
    output::Output,
    row::{CacheCounted, CacheValue, CacheWritten},
    table::{Table, printable},
};

const USAGE: &str = "write get KEY, put KEY VALUE, del KEY, incr KEY N or touch KEY SPAN";

#[derive(Debug, Serialize)]
struct Report {
    committed: bool,
    /// The keys whose conditions did not hold.
    failed_conditions: Vec<String>,
    /// As the single commands print them.
    results: Vec<Row>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Row {
    Value(CacheValue),
    Written(CacheWritten),
    Number(CacheCounted),
}

pub(super) async fn transact(
    client: &Client,
    options: TransactOptions,
    output: &Output,
) -> Result<(), Failure> {
    let transaction = client.cache(options.namespace.as_str()).transaction();
    let transaction = options.fence.apply(transaction, Transaction::fence)?;
    let (transaction, guarded) = conditions(transaction, &options)?;
    let (transaction, steps) = operations(transaction, &options.operations)?;
    let (results, failed) = match transaction.commit().await? {
        Transacted::Committed(results) => (results, Vec::new()),
        Transacted::Failed(failed) => (Vec::new(), failed),
    };
    let failed = failed.into_iter().filter_map(|at| guarded.get(at).cloned());
    let failed: Vec<String> = failed.collect();
    let (mut table, mut rows) = (Table::new(["OPERATION", "KEY", "RESULT"]), Vec::new());
    for ((name, key), result) in steps.into_iter().zip(results) {
        let (shown, row) = if let OperationResult::Value(found) = result {
            let text = found.as_ref().map(|it| String::from_utf8_lossy(&it.value));
            let shown = text.map_or("no value".to_owned(), |text| printable(&text));
            (shown, Row::Value(CacheValue::new(key, found.as_ref())))
        } else if let OperationResult::Written(written) = result {
            let shown = if written.is_written() {
                "done"
            } else {
                "no value"
            };
            (
                shown.to_owned(),
                Row::Written(CacheWritten::new(key, written)),
            )
        } else if let OperationResult::Number(value) = result {
            let key = key.to_owned();
            (value.to_string(), Row::Number(CacheCounted { key, value }))
        } else {
            continue;
        };
        table.row([name.into(), printable(key).into(), shown.into()]);
        rows.push(row);
    }
    match output.format() {
        Format::Json => output.json(&Report {
            committed: failed.is_empty(),
            failed_conditions: failed.clone(),
            results: rows,
        })?,
        Format::Table if failed.is_empty() => output.write(&table.render(output.has_colour()))?,
        Format::Table => {}
    }
    if failed.is_empty() {
        return Ok(());
    }
    let keys = printable(&failed.join(", "));
    let words = format!("nothing is changed: the condition does not hold for {keys}");
    Err(Failure::NotObtained(words))
}

/// Adds the conditions, and returns their keys in order.
fn conditions(
    mut transaction: Transaction,
    options: &TransactOptions,
) -> Result<(Transaction, Vec<String>), Failure> {
    let mut keys = Vec::new();
    for key in &options.if_absent {
        transaction = transaction.if_absent(key);
        keys.push(key.clone());
    }
    for key in &options.if_present {
        transaction = transaction.if_present(key);
        keys.push(key.clone());
    }
    for [key, value] in options.if_value.as_chunks::<2>().0 {
        transaction = transaction.if_value(key, value.clone());
        keys.push(key.clone());
    }
    for [key, version] in options.if_version.as_chunks::<2>().0 {
        let bad = |error| Failure::Usage(format!("--if-version: {error}"));
        transaction = transaction.if_version(key, version.parse().map_err(bad)?);
        keys.push(key.clone());
    }
    Ok((transaction, keys))
}

/// An operation's name, and its key.
type Step<'a> = (&'a str, &'a str);

/// Adds the operations that the words name.
fn operations(
    mut transaction: Transaction,
    words: &[String],
) -> Result<(Transaction, Vec<Step<'_>>), Failure> {
    let (mut words, mut steps) = (words.iter().map(String::as_str), Vec::new());
    while let Some(name) = words.next() {
        let bad = |why: &str| Failure::Usage(format!("{}: {why}", printable(name)));
        let mut next = || words.next().ok_or_else(|| bad(USAGE));
        let key = next()?;
        transaction = match name {
            "get" => transaction.get(key),
            "put" => transaction.put(key, next()?.to_owned()),
            "del" => transaction.delete(key),
            "incr" => {
                let by = next()?
                    .parse()
                    .map_err(|_| bad("N must be a whole number"))?;
                transaction.increment(key, by)
            }
            "touch" => transaction.touch(key, lifetime(next()?).map_err(|why| bad(&why))?.0),
            _ => return Err(bad(USAGE)),
        };
        steps.push((name, key));
    }
    Ok((transaction, steps))
}
