//! What the three batch actions share.
//!
//! Invariant: a batch whose ids are wrong is refused whole; otherwise every entry has its own result.

use serde::Serialize;

use super::{
    Reply,
    error::{Error, Kind},
    reply,
};

/// Most entries of a batch, as in SQS.
const MAX_ENTRIES: usize = 10;
/// Longest id of an entry, and longest name of a queue.
const MAX_ID_BYTES: usize = 80;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Results<'a, T> {
    successful: Vec<Success<'a, T>>,
    failed: Vec<Failure<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Success<'a, T> {
    id: &'a str,
    #[serde(flatten)]
    result: T,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Failure<'a> {
    id: &'a str,
    sender_fault: bool,
    code: &'static str,
    message: String,
}

/// True for what may be the id of an entry, or the name of a standard queue.
pub(super) fn is_identifier(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=MAX_ID_BYTES).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Checks the ids of an action's entries.
pub(super) fn check_ids(action: &str, ids: &[String]) -> Result<(), Error> {
    if ids.is_empty() {
        let words = format!("There should be at least one {action}RequestEntry in the request.");
        return Err(Kind::EmptyBatchRequest.because(words));
    }
    if ids.len() > MAX_ENTRIES {
        return Err(Kind::TooManyEntriesInBatchRequest.because(format!(
            "Maximum number of entries per request are {MAX_ENTRIES}. You have sent {}.",
            ids.len()
        )));
    }
    for (at, id) in ids.iter().enumerate() {
        if !is_identifier(id) {
            return Err(Kind::InvalidBatchEntryId.because(format!(
                "A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at \
                 most {MAX_ID_BYTES} letters long."
            )));
        }
        if ids.iter().take(at).any(|earlier| earlier == id) {
            return Err(Kind::BatchEntryIdsNotDistinct.because(format!("Id {id} repeated.")));
        }
    }
    Ok(())
}

/// The response to a batch, from the result of each entry.
pub(super) fn respond<T: Serialize>(ids: &[String], results: Vec<Result<T, Error>>) -> Reply {
    let (mut successful, mut failed) = (Vec::with_capacity(ids.len()), Vec::new());
    for (id, result) in ids.iter().zip(results) {
        match result {
            Ok(result) => successful.push(Success { id, result }),
            Err(Error { kind, message }) => failed.push(Failure {
                id,
                sender_fault: kind.is_senders_fault(),
                code: kind.code(),
                message,
            }),
        }
    }
    reply(&Results { successful, failed })
}

/// The result of an action that is served as a batch of one.
pub(super) fn only<T>(results: Vec<Result<T, Error>>) -> Result<T, Error> {
    results
        .into_iter()
        .next()
        .unwrap_or_else(|| Err(unanswered()))
}

/// The queues answer for every entry, so no client sees this.
pub(super) fn unanswered() -> Error {
    Kind::InternalError.because("The queue gave no result for this entry.")
}
