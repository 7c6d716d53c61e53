//! Reads the text files that people give this program: passwords, certificates and keys.
//!
//! Invariants: those of [`lockstep_text_io::file`].

use std::{io, path::Path};

use lockstep_model::text;
use lockstep_text_io::file::{MAX_MIB, read_bytes};

/// The text of a file. One with PEM blocks is tidied as their parsers need it.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path, MAX_MIB)?;
    let pem = text::decode_pem(&bytes).map_err(io::Error::other)?;
    if pem.contains("-----BEGIN ") {
        return Ok(pem);
    }
    text::decode(&bytes).map_err(io::Error::other)
}
