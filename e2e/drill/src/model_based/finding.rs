//! Why a program ends early.
//!
//! Invariant: only an answer of the cluster makes a finding. A call without a definite answer is inconclusive.

use std::fmt;

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// The cluster and the reference model disagree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The promise that was broken. Shrinking keeps it the same.
    pub rule: &'static str,
    /// What was expected, and what was seen.
    pub detail: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.detail)
    }
}

/// Why a program cannot go on.
#[derive(Debug)]
pub enum Stop {
    /// The cluster is wrong.
    Finding(Finding),
    /// The reference model cannot know the cluster's state any more.
    Inconclusive(String),
}

impl Stop {
    pub(super) const fn found(rule: &'static str, detail: String) -> Self {
        Self::Finding(Finding { rule, detail })
    }
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Self::Inconclusive(format!("{error:#}"))
    }
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        if is_transient(status.code()) {
            Self::Inconclusive(status.to_string())
        } else {
            Self::found("a valid call is not refused", status.to_string())
        }
    }
}

const fn is_transient(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
    )
}

/// The reason of a definite refusal.
pub(super) fn refusal(code: i32, reason: &str) -> Result<String, Stop> {
    if is_transient(Code::from_i32(code)) || reason == "OVERLOADED" {
        return Err(Stop::Inconclusive(format!("a call failed with {reason}")));
    }
    Ok(reason.to_owned())
}

/// A call's answer, or the reason of its definite refusal.
pub(super) fn answer<T>(
    result: Result<tonic::Response<T>, Status>,
) -> Result<Result<T, String>, Stop> {
    match result {
        Ok(response) => Ok(Ok(response.into_inner())),
        Err(status) => match status.get_details_error_info() {
            Some(info) => refusal(status.code().into(), &info.reason).map(Err),
            None => Err(status.into()),
        },
    }
}

/// Checks that a call was done, or refused for the expected reason; its answer if it was done.
pub(super) fn expect<T>(
    rule: &'static str,
    refusal: Option<&str>,
    result: Result<tonic::Response<T>, Status>,
) -> Result<Option<T>, Stop> {
    let answer = answer(result)?;
    // A node that still knows the name says "gone" instead.
    let reason = answer
        .as_ref()
        .err()
        .map(|it| it.replace("_GONE", "_NOT_FOUND"));
    agree(rule, &refusal, &reason.as_deref())?;
    Ok(answer.ok())
}

pub(super) fn agree<T: PartialEq + fmt::Debug>(
    rule: &'static str,
    expected: &T,
    seen: &T,
) -> Result<(), Stop> {
    if expected == seen {
        return Ok(());
    }
    Err(Stop::found(
        rule,
        format!("expected {expected:?}, saw {seen:?}"),
    ))
}
