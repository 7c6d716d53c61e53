//! Flips bits in a node's files, as a failing disk would. The node may be running.
//!
//! Invariant: only tables and journal segments are changed, in place, one bit at a time.

use std::{
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use rand::{RngExt, seq::IndexedRandom as _};

use super::Cluster;

/// How often another file is chosen because the node has just deleted the chosen one.
const ATTEMPTS: usize = 20;
/// The fixed part of a journal frame, and where its payload's length and the segment's salt are.
const FRAME_HEAD_BYTES: usize = 32;
const FRAME_LENGTH_AT: usize = 4;
const FRAME_SALT: std::ops::Range<usize> = 8..16;

/// A bit that was flipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlippedBit {
    /// The file.
    pub path: PathBuf,
    /// The byte in it.
    pub offset: u64,
    /// The bit in that byte.
    pub bit: u8,
}

impl fmt::Display for FlippedBit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, offset, bit } = self;
        write!(f, "bit {bit} of byte {offset} of {}", path.display())
    }
}

impl Cluster {
    /// Flips a random bit of a node's data. Each table and journal segment is as likely as any other, whatever its size.
    /// The bit may be in data that is no longer needed, and that the node therefore never reads.
    ///
    /// # Errors
    /// If the node has no such file.
    pub fn flip_bit(&self, at: usize, rng: &mut impl RngExt) -> anyhow::Result<FlippedBit> {
        let dir = self.data_dir(at)?;
        for _ in 0..ATTEMPTS {
            let files = data_files(&dir)?;
            let path = files.choose(rng).context("the node has no data files")?;
            let flipped = used_bytes(path).and_then(|used| match used {
                0 => Err(io::ErrorKind::NotFound.into()),
                used => flip(path, rng.random_range(0..used), rng.random_range(0..8)),
            });
            match flipped {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                flipped => return Ok(flipped?),
            }
        }
        bail!("no file of {} stayed long enough", dir.display())
    }

    /// Flips a bit wherever a node's files contain these bytes. They must be neither compressed nor encrypted there.
    ///
    /// # Errors
    /// If no file contains them.
    pub fn flip_bit_in(&self, at: usize, bytes: &[u8]) -> anyhow::Result<Vec<FlippedBit>> {
        let dir = self.data_dir(at)?;
        let mut flipped = Vec::new();
        for path in data_files(&dir)? {
            let content = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read?,
            };
            let windows = (0_u64..).zip(content.windows(bytes.len()));
            for (offset, _) in windows.filter(|(_, window)| *window == bytes) {
                flipped.push(flip(&path, offset, 0)?);
            }
        }
        if flipped.is_empty() {
            bail!("no file of {} contains these bytes", dir.display());
        }
        Ok(flipped)
    }
}

/// Tables and journal segments, sorted so that a seed repeats its choice.
fn data_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for (folder, extension) in [("db", "sst"), ("journal", "log"), ("journal", "kept")] {
        for file in fs::read_dir(dir.join(folder))? {
            let path = file?.path();
            if path.extension().is_some_and(|found| found == extension) {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// A segment is longer than its frames: the rest is zeros, or left from its previous use.
fn used_bytes(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    if path.extension().is_some_and(|found| found == "sst") {
        return Ok(size);
    }
    let (mut used, mut salt) = (0, None);
    let mut head = [0; FRAME_HEAD_BYTES];
    while file.read_exact_at(&mut head, used).is_ok() {
        let found = head.get(FRAME_SALT).map(<[u8]>::to_vec);
        if *salt.get_or_insert_with(|| found.clone()) != found {
            break;
        }
        let length = head.get(FRAME_LENGTH_AT..).and_then(<[u8]>::first_chunk);
        let length = length.map_or(0, |length| u32::from_be_bytes(*length));
        used += FRAME_HEAD_BYTES as u64 + u64::from(length);
    }
    Ok(used.min(size))
}

fn flip(path: &Path, offset: u64, bit: u8) -> io::Result<FlippedBit> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&byte.map(|byte| byte ^ (1 << bit)), offset)?;
    Ok(FlippedBit {
        path: path.to_owned(),
        offset,
        bit,
    })
}
