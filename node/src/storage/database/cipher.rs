//! Encryption at rest: records are sealed with data keys, and the file `keys` has those, sealed with the user's key.
//!
//! Invariants: a directory is encrypted from its creation or never, so a record in plain text is never believed in an
//! encrypted one. A data key is on disk before it seals anything. A record is bound to its database key.

use std::{
    borrow::Cow,
    fs::{self, File},
    io::{self, Write as _},
    num::NonZeroU32,
    path::{Path, PathBuf},
};

use lockstep_envelope::{KeyId, Keyring, PAGES_HEAD_BYTES, Pages, SealError};
use parking_lot::RwLock;

use super::record::Problem;
use crate::storage::{directory::layout::refused, log::log_entry, open::OpenError};

const KEYS_FILE: &str = "keys";
const KEYS_CONTEXT: &[u8] = b"data keys";
/// Where other records have their version and kind, so that none is taken for a place in the journal.
const MARK: [u8; 2] = [0xe1, 0];
/// The mark of a log entry that is sealed in pages.
const PAGED_MARK: [u8; 2] = [0xe2, 0];
/// Where the pages of such an entry are counted from, and what has to be read to open any.
pub(in crate::storage) const PAGED_MARK_BYTES: usize = PAGED_MARK.len();
pub(in crate::storage) const PAGED_HEAD_BYTES: usize = PAGED_MARK_BYTES + PAGES_HEAD_BYTES;
/// Smaller entries are sealed whole: reading one costs no more than a few pages of the disk.
pub(in crate::storage) const MIN_PAGED_BYTES: usize = 16 << 10;
/// An entry has about so many pages for each body. Reading a body takes three pages beyond its own size, and each page
/// adds a tag of 16 bytes.
const PAGES_PER_BODY: usize = 6;
const MIN_PAGE_BYTES: usize = 128;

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

impl Keys {
    /// None if the directory has none.
    fn read(dir: &Path, outer: Option<&Keyring>) -> Result<Option<Self>, OpenError> {
        let sealed = match fs::read(dir.join(KEYS_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(refused(dir))?,
        };
        let outer = outer.ok_or_else(|| mismatch(dir, KeyMismatch::NoKey))?;
        let (text, sealed_by) = outer
            .open(KEYS_CONTEXT, &sealed)
            .map_err(|error| mismatch(dir, error.into()))?;
        let data = String::from_utf8_lossy(&text).parse::<Keyring>();
        let data = data.map_err(io::Error::other).map_err(refused(dir))?;
        Ok(Some(Self { data, sealed_by }))
    }
}

fn mismatch(dir: &Path, why: KeyMismatch) -> OpenError {
    let path = dir.to_owned();
    OpenError::Key { path, why }
}

impl Cipher {
    /// Of a directory that is locked.
    pub(in crate::storage) fn open(
        dir: &Path,
        has_data: bool,
        outer: Option<&Keyring>,
    ) -> Result<Self, OpenError> {
        let keys = match (Keys::read(dir, outer)?, outer) {
            (_, None) => None,
            (None, Some(_)) if has_data => return Err(mismatch(dir, KeyMismatch::NotEncrypted)),
            (None, Some(outer)) => Some(save(dir, Keyring::generate(), outer)),
            (Some(keys), Some(outer)) if keys.sealed_by == outer.id() => Some(Ok(keys)),
            (Some(keys), Some(outer)) => Some(save(dir, keys.data.rotated(), outer)),
        };
        Ok(Self::with(dir, keys.transpose().map_err(refused(dir))?))
    }

    /// Of a directory that must not change: it makes no data key, and rotates none.
    pub(in crate::storage) fn read(dir: &Path, outer: Option<&Keyring>) -> Result<Self, OpenError> {
        Ok(Self::with(dir, Keys::read(dir, outer)?))
    }

    fn with(dir: &Path, keys: Option<Keys>) -> Self {
        keys.map_or(Self::Off, |keys| Self::On {
            dir: dir.to_owned(),
            keys: Box::new(RwLock::new(keys)),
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
        let Self::On { dir, keys, .. } = self else {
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

    /// What opens parts of a record, from its first [`PAGED_HEAD_BYTES`]; none unless it is sealed in pages.
    pub(in crate::storage) fn pages(&self, key: &[u8], head: &[u8]) -> Option<Pages> {
        let Self::On { keys, .. } = self else {
            return None;
        };
        let head = head.strip_prefix(&PAGED_MARK)?;
        keys.read().data.pages(key, head).ok()
    }

    pub(in crate::storage) fn seal(
        &self,
        key: &[u8],
        value: Vec<u8>,
    ) -> Result<Vec<u8>, SealError> {
        let Self::On { keys, .. } = self else {
            return Ok(value);
        };
        if let Some(page) = page_size(&value) {
            let mut sealed = PAGED_MARK.to_vec();
            let keys = keys.read();
            keys.data.seal_pages(key, &value, page, &mut sealed)?;
            return Ok(sealed);
        }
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
        if let Some(sealed) = value.strip_prefix(&PAGED_MARK) {
            let opened = keys.read().data.open_pages(key, sealed);
            return opened.map(Cow::Owned).map_err(|_| Problem::Forged);
        }
        let sealed = value.strip_prefix(&MARK).ok_or(Problem::Forged)?;
        let (value, _) = keys
            .read()
            .data
            .open(key, sealed)
            .map_err(|_| Problem::Forged)?;
        Ok(value.into())
    }
}

/// None for a record that is sealed whole: all but large log entries with bodies.
fn page_size(record: &[u8]) -> Option<NonZeroU32> {
    let bodies = log_entry::body_count(record)?;
    if record.len() < MIN_PAGED_BYTES || bodies == 0 {
        return None;
    }
    let page = (record.len() / bodies / PAGES_PER_BODY).max(MIN_PAGE_BYTES);
    NonZeroU32::new(u32::try_from(page).ok()?)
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
