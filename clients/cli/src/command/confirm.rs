//! The question before data is deleted.
//!
//! Invariant: nothing is asked, and nothing is looked up for the question, unless standard input and standard error are
//! terminals.

use std::io::{self, IsTerminal as _};

use lockstep_client::{Reason, RequestError};
use lockstep_model::text::several;

use crate::{exit::Failure, output::Output};

/// Asks whether to delete `what`, unless it holds none of the `items` that `count` finds.
pub(crate) async fn deletion(
    what: &str,
    items: &str,
    count: impl Future<Output = Result<u64, RequestError>>,
    output: &Output,
) -> Result<(), Failure> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    let holds = match count.await {
        Ok(0) => return Ok(()),
        Ok(count) => format!("holds {}", several(count, items)),
        // The deletion says so in its own words.
        Err(RequestError::Refused(error)) if is_missing(&error.reason) => return Ok(()),
        Err(error) => format!("may hold {items}s ({error})"),
    };
    output.prompt(&format!("{what} {holds}. Delete it for good? [y/N]"));
    let mut answer = String::new();
    // An input that has ended or cannot be read is no consent.
    let _unread = io::stdin().read_line(&mut answer);
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::Other(
            "nothing was deleted; --yes skips the question".to_owned(),
        )),
    }
}

const fn is_missing(reason: &Reason) -> bool {
    matches!(reason, Reason::QueueNotFound | Reason::NamespaceNotFound)
}
