//! Reads the text files that people give a node: configuration, rights, tokens, certificates and keys.
//!
//! Invariant: how an editor saved a file makes no difference; see [`lockstep_model::text`].

use std::{fs, io, path::Path};

use lockstep_model::text;

/// The text of a file.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    text::decode(&fs::read(path)?).map_err(io::Error::other)
}

/// The text of a PEM file.
pub(crate) fn read_pem(path: &Path) -> io::Result<String> {
    text::decode_pem(&fs::read(path)?).map_err(io::Error::other)
}

/// Runs one of the two off the runtime's threads.
pub(crate) async fn spawn(
    read: fn(&Path) -> io::Result<String>,
    path: &Path,
) -> io::Result<String> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read(&path)).await?
}
