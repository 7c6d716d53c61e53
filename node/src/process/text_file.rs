//! Reads the text files that people give a node: configuration, rights, tokens, certificates and keys.
//!
//! Invariant: no file is read beyond a limit; see [`lockstep_text_io::file`].

use std::{io, path::Path};

pub(crate) use lockstep_text_io::file::{MAX_MIB, read, read_bytes, read_pem};

/// Runs [`read`] or [`read_pem`] off the runtime's threads.
pub(crate) async fn spawn(
    read: fn(&Path) -> io::Result<String>,
    path: &Path,
) -> io::Result<String> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read(&path)).await?
}
