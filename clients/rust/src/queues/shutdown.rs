//! The signals that ask a worker to stop.
//!
//! Invariant: the handlers are installed before the function returns, so no signal after that ends the process.

use std::io;

use tokio::signal::unix::{SignalKind, signal};

/// Resolves at the first SIGTERM or SIGINT: the `stop` of [`super::Consumer::run`], which then drains.
///
/// From this call on neither signal ends the process. Must be called within a tokio runtime.
///
/// # Errors
/// If the handlers cannot be installed.
pub fn shutdown_signal() -> io::Result<impl Future<Output = ()> + Send + 'static> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
