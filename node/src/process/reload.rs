//! Directories whose files are read again when they change.
//!
//! Invariant: what is taken was not being written, and was valid as a whole. Else it changes nothing, and is told of
//! once.

use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::telemetry::metrics;

/// How often a directory is read. A watch on its files would go deaf: Kubernetes replaces the directory that they are
/// in (issue 111947 there).
const LOOK: Duration = Duration::from_secs(2);
/// For how long files must have stayed the same to be taken: half a list of rules, or of authorities, may look like a
/// whole one.
const SETTLED: Duration = Duration::from_millis(200);

/// The directory in which all files are of one version, though Kubernetes may replace them meanwhile.
#[must_use]
pub fn version_of(dir: &Path) -> PathBuf {
    fs::canonicalize(dir.join("..data")).unwrap_or_else(|_| dir.to_owned())
}

/// Reads until cancelled, and has what is new taken. `used` is what is in use already.
pub async fn keep_current<F, E>(
    what: &'static str,
    used: F,
    read: impl Fn() -> Result<F, E> + Clone + Send + 'static,
    take: impl Fn(F) -> Result<(), E>,
    stop: CancellationToken,
) where
    F: Clone + PartialEq + Send + 'static,
    E: Display + Send + 'static,
{
    // None: it could not be read.
    let mut seen = Some(used);
    while stop.run_until_cancelled(sleep(LOOK)).await.is_some() {
        // It fails only while the runtime stops.
        let Ok(found) = tokio::task::spawn_blocking(read.clone()).await else {
            return;
        };
        if found.as_ref().ok() == seen.as_ref() {
            continue;
        }
        if stop.run_until_cancelled(sleep(SETTLED)).await.is_none() {
            return;
        }
        let again = tokio::task::spawn_blocking(read.clone()).await;
        if !again.is_ok_and(|again| again.as_ref().ok() == found.as_ref().ok()) {
            continue;
        }
        seen = found.as_ref().ok().cloned();
        let taken = found.and_then(&take);
        metrics::get().files_refused(what, taken.is_err());
        match taken {
            Ok(()) => tracing::info!("new {what} are in use"),
            Err(error) => {
                tracing::error!("new {what} cannot be used, so the old ones stay: {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
    };

    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn what_is_being_written_is_not_taken() {
        let (looks, taken) = (Arc::<AtomicUsize>::default(), Mutex::new(Vec::new()));
        let read = move || {
            let look = looks.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Infallible>(if look == 0 {
                "ops * re"
            } else {
                "ops * read *"
            })
        };
        let stop = CancellationToken::new();
        let take = |found| {
            taken.lock().push(found);
            stop.cancel();
            Ok(())
        };
        keep_current("files of a test", "", read, take, stop.clone()).await;
        assert_eq!(taken.into_inner(), ["ops * read *"]);
    }
}
