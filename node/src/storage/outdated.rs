//! Reads whose directory it is, if an earlier release may still open it.
//!
//! Invariant: no file changes, so that release can take the directory back. Opening the storage would replay the journal
//! into the database, and begin a new segment.

use std::path::Path;

use anyhow::Context as _;
use lockstep_envelope::Keyring;
use lockstep_model::VersionRange;

use super::{
    OpenError,
    commit::journal,
    database::{cipher::Cipher, engine, family::Family, meta_record, op::Op},
    directory::{format, layout, version_file},
    identity::{self, Identity},
    migration,
};

/// A directory that is not marked with a cluster version that this release serves.
#[derive(Debug)]
pub struct Outdated {
    /// None if it is empty, or no node has used it in a cluster.
    pub identity: Option<Identity>,
}

/// Looks at a directory, which need not exist. None if it is marked. Blocks.
///
/// # Errors
/// If it is in use, of a later release, damaged, or encrypted with other keys.
pub fn inspect(dir: &Path, keys: Option<&Keyring>) -> anyhow::Result<Option<Outdated>> {
    let version = version_file::read(dir)?;
    if version >= Some(VersionRange::SUPPORTED.min) || migration::is_committed(dir) {
        return Ok(None);
    }
    layout::check_unused(dir)?;
    let (database, journal) = layout::database_and_journal(dir);
    let needs_migration = match format::check_layout(&database) {
        Err(refusal) if migration::is_needed(&refusal) => true,
        checked => checked.map(|()| false)?,
    };
    let names = match needs_migration {
        true => journal::Names::Numbered,
        false => journal::Names::Salted,
    };
    let key = identity::KEY.as_bytes();
    let Some(value) = last_value(&database, &journal, names, key)? else {
        return Ok(Some(Outdated { identity: None }));
    };
    let value = Cipher::read(dir, keys)?.unseal(key, &value);
    let record = value.and_then(|value| Ok(meta_record::decode(key, &value)?.to_vec()));
    let malformed = || format!("the node's identity in {} is damaged", dir.display());
    let record = Some(record.with_context(malformed)?).filter(|record| !record.is_empty());
    let identity = record.map(|record| match needs_migration {
        true => migration::identity(&record).with_context(malformed),
        false => Ok(Identity::decode(&record)?),
    });
    let identity = identity.transpose()?;
    Ok(Some(Outdated { identity }))
}

/// The stored bytes of one of the node's records: the journal's, or else the database's.
fn last_value(
    database: &Path,
    journal: &Path,
    names: journal::Names,
    key: &[u8],
) -> Result<Option<Vec<u8>>, OpenError> {
    let peek = |key| {
        let value = engine::peek(database, Family::Meta, key);
        value.map_err(|source| OpenError::of_engine(database, source))
    };
    let group = meta_record::GROUP.as_bytes();
    let flushed = peek(group)?.map(|value| meta_record::decode_group(group, &value));
    let flushed = flushed.transpose().map_err(|problem| OpenError::Damaged {
        path: database.to_owned(),
        source: Box::new(problem),
    })?;
    let mut last = peek(key)?;
    if !journal.is_dir() {
        return Ok(last);
    }
    journal::read_changes(journal, names, flushed.unwrap_or_default(), |op| {
        if let Op::Put(Family::Meta, written, value) = op
            && written == key
        {
            last = Some(value.clone());
        }
    })?;
    Ok(last)
}
