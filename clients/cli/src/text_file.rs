//! Reads the text files that people give this program: passwords, certificates and keys.
//!
//! Invariant: how an editor saved a file makes no difference; see [`lockstep_model::text`].

use std::{fs, io, path::Path};

use lockstep_model::text;

/// The text of a file. One with PEM blocks is tidied as their parsers need it.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    let pem = text::decode_pem(&bytes).map_err(io::Error::other)?;
    if pem.contains("-----BEGIN ") {
        return Ok(pem);
    }
    text::decode(&bytes).map_err(io::Error::other)
}
