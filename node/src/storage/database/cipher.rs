//! Encryption at rest: records are sealed with data keys, and the file `keys` has those, sealed with the user's key.
//!
//! Invariants: a directory is encrypted from its creation or never, so a record in plain text is never believed in an
//! encrypted one. A data key is on disk before it seals anything. A record is bound to its database key.

use std::{
    borrow::Cow,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use lockstep_envelope::{KeyId, Keyring, SealError};
use parking_lot::RwLock;

use super::record::Problem;
use crate::storage::{directory::layout::refused, open::OpenError};

const KEYS_FILE: &str = "keys";
const KEYS_CONTEXT: &[u8] = b"data keys";
/// Where other records have their version and kind, so that none is taken for a place in the journal.
const MARK: [u8; 2] = [0xe1, 0];

/// The key file does not fit the directory.
#[derive(Debug, thiserror::Error)]
pub enum KeyMismatch {
    /// There is none.
    #[error("it is encrypted: set encryption_key_file")]
    NoKey,
    /// The directory has data in plain text.
    #[error(
        "it is not encrypted, or has lost its file `keys`, and encryption_key_file is set: replace the node by one with an empty directory"
    )]
    NotEncrypted,
    /// The data keys do not open.
    #[error("{0}: check encryption_key_file")]
    Wrong(#[from] lockstep_envelope::OpenError),
}

/// Seals and opens the records of one directory.
#[derive(Debug)]
pub(crate) enum Cipher {
    Off,
    On {
        dir: PathBuf,
        keys: Box<RwLock<Keys>>,
    },
}

#[derive(Debug)]
pub(crate) struct Keys {
    data: Keyring,
    sealed_by: KeyId,
}

impl Cipher {
    /// Of a directory that is locked.
    pub(in crate::storage) fn open(
        dir: &Path,
        has_data: bool,
        outer: Option<&Keyring>,
    ) -> Result<Self, OpenError> {
        let mismatch = |why| OpenError::Key {
            path: dir.to_owned(),
            why,
        };
        let sealed = match fs::read(dir.join(KEYS_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.map_err(refused(dir))?),
        };
        let keys = match (sealed, outer) {
            (None, None) => return Ok(Self::Off),
            (Some(_), None) => return Err(mismatch(KeyMismatch::NoKey)),
            (None, Some(_)) if has_data => return Err(mismatch(KeyMismatch::NotEncrypted)),
            (None, Some(outer)) => save(dir, Keyring::generate(), outer),
            (Some(sealed), Some(outer)) => {
                let (text, sealed_by) = outer
                    .open(KEYS_CONTEXT, &sealed)
                    .map_err(|error| mismatch(error.into()))?;
                let data = String::from_utf8_lossy(&text)
                    .parse::<Keyring>()
                    .map_err(io::Error::other);
                data.and_then(|data| {
                    if sealed_by == outer.id() {
                        Ok(Keys { data, sealed_by })
                    } else {
                        save(dir, data.rotated(), outer)
                    }
                })
            }
        };
        Ok(Self::On {
            dir: dir.to_owned(),
            keys: Box::new(RwLock::new(keys.map_err(refused(dir))?)),
        })
    }

    pub(in crate::storage) fn key_id(&self) -> Option<KeyId> {
        match self {
            Self::Off => None,
            Self::On { keys, .. } => Some(keys.read().sealed_by),
        }
    }

    /// If the user's key is another now: begins a new data key, and seals all of them with it.
    pub(in crate::storage) fn rotate(&self, outer: &Keyring) -> io::Result<()> {
        let Self::On { dir, keys } = self else {
            return Ok(());
        };
        let mut keys = keys.upgradable_read();
        if keys.sealed_by != outer.id() {
            // A file that lacks the present key is a mistake, such as another cluster's.
            outer
                .open(KEYS_CONTEXT, &fs::read(dir.join(KEYS_FILE))?)
                .map_err(io::Error::other)?;
            let new = save(dir, keys.data.rotated(), outer)?;
            keys.with_upgraded(|keys| *keys = new);
        }
        Ok(())
    }

    pub(in crate::storage) fn seal(
        &self,
        key: &[u8],
        value: Vec<u8>,
    ) -> Result<Vec<u8>, SealError> {
        let Self::On { keys, .. } = self else {
            return Ok(value);
        };
        let mut sealed = MARK.to_vec();
        keys.read().data.seal(key, &value, &mut sealed)?;
        Ok(sealed)
    }

    pub(in crate::storage) fn unseal<'v>(
        &self,
        key: &[u8],
        value: &'v [u8],
    ) -> Result<Cow<'v, [u8]>, Problem> {
        let Self::On { keys, .. } = self else {
            return Ok(value.into());
        };
        let sealed = value.strip_prefix(&MARK).ok_or(Problem::Forged)?;
        let (value, _) = keys
            .read()
            .data
            .open(key, sealed)
            .map_err(|_| Problem::Forged)?;
        Ok(value.into())
    }
}

/// Replaces the file, durably: after a crash it is the old or the new one.
fn save(dir: &Path, data: Keyring, outer: &Keyring) -> io::Result<Keys> {
    let mut sealed = Vec::new();
    outer
        .seal(KEYS_CONTEXT, data.expose().as_bytes(), &mut sealed)
        .map_err(io::Error::other)?;
    let path = dir.join(KEYS_FILE);
    let next = path.with_extension("next");
    let mut file = File::create(&next)?;
    file.write_all(&sealed)?;
    file.sync_all()?;
    fs::rename(next, path)?;
    File::open(dir)?.sync_all()?;
    Ok(Keys {
        data,
        sealed_by: outer.id(),
    })
}
