//! `lockstep-node keygen`: a node makes its own TLS key, and hands out only the public half.
//!
//! Invariants: the certified key stays until a newer one is certified, so a node restarts without its authority. A key
//! that was offered is offered again until then, because its certificate may be on its way. On the disk, keys are sealed.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use lockstep_authority::{Certificate, PrivateKey};
use lockstep_envelope::Keyring;
use lockstep_text_io::stderr::say;

use crate::process::text_file;

/// What the keys are sealed as.
const CONTEXT: &[u8] = b"tls keys";

/// The files that `keygen` reads and writes.
#[derive(Debug, clap::Args)]
pub struct Keygen {
    /// The node's certificate. It need not exist yet.
    #[arg(long, value_name = "FILE")]
    certificate: PathBuf,
    /// Where the keys stay between starts, encrypted.
    #[arg(long, value_name = "FILE")]
    store: PathBuf,
    /// The key that encrypts them, as `lockstepctl encryption keygen` writes it. Keep it on another disk.
    #[arg(long, value_name = "FILE")]
    store_key: PathBuf,
    /// Where to write the private keys: the node's `tls_key_file`, best in memory.
    #[arg(long, value_name = "FILE")]
    private_out: PathBuf,
    /// Where to write the public key that is to be certified next.
    #[arg(long, value_name = "FILE")]
    public_out: PathBuf,
}

impl Keygen {
    /// Makes a new key, unless the newest one still lacks a certificate.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn run(&self) -> anyhow::Result<()> {
        let seal = Keyring::read(&self.store_key)?;
        let mut keys = self.load(&seal)?;
        let certificate = text_file::read_pem(&self.certificate).unwrap_or_default();
        let certified = Certificate::read(&certificate).and_then(|read| read.public_key());
        let newest = keys.first().map(PrivateKey::public);
        if newest.is_none() || newest == certified {
            keys.truncate(1);
            keys.insert(0, PrivateKey::generate()?);
            if let Err(error) = self.save(&seal, &keys) {
                // A full disk must not keep a node from starting: it goes on with its old key, if it has one.
                say(format_args!("no new key is stored: {error:#}"));
                keys = keys.pop().into_iter().collect();
            }
        }
        replace(&self.private_out, expose(&keys).as_bytes())?;
        let public = keys.first().map(PrivateKey::public_pem).unwrap_or_default();
        // In place: a container's termination log is a mount of its own.
        fs::write(&self.public_out, public).with_context(|| cannot("write", &self.public_out))
    }

    /// The stored keys, the newest first. Those that do not open are given up: that costs only a certificate.
    fn load(&self, seal: &Keyring) -> anyhow::Result<Vec<PrivateKey>> {
        let sealed = match text_file::read_bytes(&self.store, text_file::MAX_MIB) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            read => read.with_context(|| cannot("read", &self.store))?,
        };
        match seal.open(CONTEXT, &sealed) {
            Ok((pem, _)) => Ok(PrivateKey::read_all(&pem).collect()),
            Err(error) => {
                say(format_args!("replacing {}: {error}", self.store.display()));
                Ok(Vec::new())
            }
        }
    }

    fn save(&self, seal: &Keyring, keys: &[PrivateKey]) -> anyhow::Result<()> {
        let mut sealed = Vec::new();
        seal.seal(CONTEXT, expose(keys).as_bytes(), &mut sealed)?;
        replace(&self.store, &sealed)
    }
}

fn expose(keys: &[PrivateKey]) -> String {
    keys.iter().map(PrivateKey::expose).collect()
}

fn cannot(verb: &str, path: &Path) -> String {
    format!("cannot {verb} {}", path.display())
}

/// Writes a file atomically and durably, for its owner alone.
fn replace(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let draft = path.with_extension("new");
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(&draft)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    write().with_context(|| cannot("write", path))
}

#[cfg(test)]
mod tests;
