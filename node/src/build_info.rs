//! The version and commit of this build.
//!
//! Invariant: the program passes the commit in when it starts, so a commit alone does not compile this library again.

use std::sync::OnceLock;

/// The version, `+`, and the commit.
static VERSION: OnceLock<String> = OnceLock::new();

/// Records the commit. Only the first call counts.
pub fn set_commit(commit: &str) {
    VERSION.get_or_init(|| format!("{}+{commit}", env!("CARGO_PKG_VERSION")));
}

/// The version of this server, with its commit as build metadata: `1.2.3+1a2b3c4`.
#[must_use]
pub fn version() -> &'static str {
    let unknown = concat!(env!("CARGO_PKG_VERSION"), "+unknown");
    VERSION.get().map_or(unknown, String::as_str)
}

/// The commit alone.
#[must_use]
pub fn commit() -> &'static str {
    version().rsplit('+').next().unwrap_or_default()
}
