//! What proves that a session is this client's.
//!
//! Invariant: it is sent to nodes, and never printed.

use std::fmt;

/// As the node gave it.
#[derive(Clone, Default)]
pub(super) struct Secret(pub(super) Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
