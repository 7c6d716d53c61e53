//! How the harness fails a run in which the product did wrong: a node panicked, or a figure is beyond its limit.
//!
//! Invariant: a caller cannot overlook it. Where no error can be returned, or one may be expected, the harness unwinds.

use std::{
    io::{self, Write as _},
    panic::{AssertUnwindSafe, resume_unwind},
};

use futures::FutureExt as _;

/// The product did wrong, as opposed to a run that could not be carried out. Programs exit with 1.
#[derive(Debug, thiserror::Error)]
#[error("violation: {0}")]
pub struct Violated(pub String);

impl Violated {
    /// Unwinds, which fails a test; programs turn it into an error with [`catch`].
    pub(crate) fn raise(self) -> ! {
        let _unwritable = writeln!(io::stderr().lock(), "{self}");
        resume_unwind(Box::new(self))
    }
}

/// Runs a program's work, and returns a [`Violated`] that unwinds from it as its error.
pub fn catch<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> impl Future<Output = anyhow::Result<T>> {
    let caught = AssertUnwindSafe(Box::pin(work)).catch_unwind();
    caught.map(|ended| {
        ended.unwrap_or_else(|payload| match payload.downcast::<Violated>() {
            Ok(violated) => Err((*violated).into()),
            Err(other) => resume_unwind(other),
        })
    })
}
