//! The file `epoch`, by which an older copy of a data directory is recognized.
//!
//! ```text
//! birth u128 | epoch u64 | written u64 | volume | checksum u32
//! ```
//!
//! The file names its own time of birth, which no copy of a file keeps, and it is created anew for each write. A copy of
//! the volume's blocks keeps it; that shows only to those who remember a later epoch, or know the volume.
//!
//! Invariant: after a crash it is the old file or the new one.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::Arc,
    time::UNIX_EPOCH,
};

use lockstep_model::Timestamp;

use crate::{process::blocking::spawn_blocking, storage::Storage};

const FILE: &str = "epoch";

/// What the file says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochFile {
    /// A counter that only rises.
    pub epoch: u64,
    /// When it rose last; 0 if it never has.
    pub written: Timestamp,
    /// The id of the volume that the directory was on; empty if nobody has told.
    pub volume: String,
}

/// What a directory has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FoundEpoch {
    /// No file: the directory is new, or of an earlier release.
    Missing,
    /// The file that a node has written.
    Original(EpochFile),
    /// A copy of that. A damaged file counts as one, and says nothing.
    Copy(EpochFile),
}

impl Storage {
    /// Reads the directory's epoch.
    ///
    /// # Errors
    /// If the file system refuses.
    pub async fn read_epoch(&self) -> io::Result<FoundEpoch> {
        let shared = Arc::clone(&self.shared);
        spawn_blocking(move || read(&shared.dir)).await?
    }

    /// Replaces the directory's epoch, durably.
    ///
    /// # Errors
    /// If the disk is full or fails.
    pub async fn write_epoch(&self, content: EpochFile) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        spawn_blocking(move || write(&shared.dir, &content)).await?
    }
}

/// The inode stands in where a file system has no times of birth. It is the second choice, because some renumber their
/// files at each mount.
fn birth(file: &File) -> io::Result<u128> {
    let metadata = file.metadata()?;
    let born = metadata.created().ok();
    let born = born.and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    Ok(born.map_or(metadata.ino().into(), |born| born.as_nanos()))
}

fn read(dir: &Path) -> io::Result<FoundEpoch> {
    let mut file = match File::open(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FoundEpoch::Missing),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(match decode(&bytes) {
        Some((named, content)) if named == birth(&file)? => FoundEpoch::Original(content),
        Some((_, content)) => FoundEpoch::Copy(content),
        None => FoundEpoch::Copy(EpochFile::default()),
    })
}

fn decode(bytes: &[u8]) -> Option<(u128, EpochFile)> {
    let (bytes, checksum) = bytes.split_last_chunk()?;
    let (birth, rest) = bytes.split_first_chunk()?;
    let (epoch, rest) = rest.split_first_chunk()?;
    let (written, volume) = rest.split_first_chunk()?;
    let content = EpochFile {
        epoch: u64::from_be_bytes(*epoch),
        written: Timestamp(u64::from_be_bytes(*written)),
        volume: String::from_utf8(volume.to_vec()).ok()?,
    };
    let is_whole = crc32fast::hash(bytes) == u32::from_be_bytes(*checksum);
    is_whole.then_some((u128::from_be_bytes(*birth), content))
}

fn write(dir: &Path, content: &EpochFile) -> io::Result<()> {
    let path = dir.join(FILE);
    let next = path.with_extension("next");
    let mut file = File::create(&next)?;
    let mut bytes = birth(&file)?.to_be_bytes().to_vec();
    bytes.extend(content.epoch.to_be_bytes());
    bytes.extend(content.written.0.to_be_bytes());
    bytes.extend(content.volume.as_bytes());
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    file.write_all(&bytes)?;
    file.sync_all()?;
    fs::rename(next, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_directory_is_the_original_and_a_copied_or_damaged_file_is_not() {
        let root = tempfile::tempdir().unwrap();
        let (dir, renamed) = (root.path().join("a"), root.path().join("b"));
        fs::create_dir(&dir).unwrap();
        assert_eq!(read(&dir).unwrap(), FoundEpoch::Missing);
        let content = EpochFile {
            epoch: 7,
            written: Timestamp(1_000),
            volume: "claim".to_owned(),
        };
        write(&dir, &content).unwrap();
        fs::rename(&dir, &renamed).unwrap();
        assert_eq!(
            read(&renamed).unwrap(),
            FoundEpoch::Original(content.clone())
        );

        // Times of birth are as coarse as the kernel's tick.
        let (original, copy) = (renamed.join(FILE), root.path().join(FILE));
        let born = |path| birth(&File::open(path).unwrap()).unwrap();
        fs::copy(&original, &copy).unwrap();
        while born(&copy) == born(&original) {
            fs::remove_file(&copy).unwrap();
            fs::copy(&original, &copy).unwrap();
        }
        assert_eq!(read(root.path()).unwrap(), FoundEpoch::Copy(content));

        let mut bytes = fs::read(&original).unwrap();
        bytes[16] ^= 1;
        fs::write(&original, bytes).unwrap();
        let nothing = FoundEpoch::Copy(EpochFile::default());
        assert_eq!(read(&renamed).unwrap(), nothing);
    }
}
