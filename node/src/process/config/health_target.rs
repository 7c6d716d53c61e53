//! The part of the configuration that `lockstep-node health` needs.
//!
//! Invariant: a value that it does not need is not checked.

use std::{net::SocketAddr, path::PathBuf};

use super::{Checker, ConfigError, Flags, sources};

/// Where a node's health is asked for.
#[derive(Clone, Debug)]
pub struct HealthTarget {
    /// The address that it listens at.
    pub listen: SocketAddr,
    /// The node's name, but for placeholders.
    pub name: String,
    /// Its certificates; none: plain text.
    pub tls_dir: Option<PathBuf>,
    /// Its keys, if they are elsewhere.
    pub tls_key_file: Option<PathBuf>,
}

/// Where the node with this configuration listens for health checks, and its certificates. Nothing else of it is
/// looked at, so that this works without DNS.
///
/// # Errors
/// If a source cannot be read, or the address is none.
pub fn health_target(flags: &Flags) -> Result<HealthTarget, ConfigError> {
    let mut checker = Checker::default();
    let (raw, mistakes) = sources::read(flags).map_err(ConfigError::Unreadable)?;
    if !mistakes.is_empty() {
        return Err(ConfigError::Unreadable(mistakes));
    }
    let listen = checker.listen("http_listen", &raw.http_listen);
    if checker.problems.is_empty() {
        Ok(HealthTarget {
            listen,
            name: raw.name,
            tls_dir: raw.tls_dir,
            tls_key_file: raw.tls_key_file,
        })
    } else {
        Err(ConfigError::Invalid(checker.problems))
    }
}
