//! One file of the journal.
//!
//! Invariant: small frames only overwrite bytes that were written before, so their syncs change no metadata.
//! The file's first frame is durable before any other is written.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use super::frame;
use crate::storage::{commit::high_water::Group, database::op::Op};

/// New files are filled with zeros in steps of this size, each synced together with the frame that
/// needs it: once per some thousand small groups.
pub(super) const STEP_BYTES: usize = 1 << 20;
/// The zeros are written a page at a time. Linux would cache one large write as one folio, and then walk all of it, and
/// count all of it as written, at every sync of a small frame.
const PAGE_BYTES: usize = 4 << 10;
/// While frames are larger than this on average, they extend the file themselves: writing zeros first would cost more
/// than syncing its length.
const LARGE_FRAME_BYTES: usize = 8 << 10;
/// About how many frames that average covers.
const AVERAGED: usize = 16;
/// An unused file, kept to be overwritten later.
const SPARE: &str = "spare";
const EXTENSION: &str = "log";
/// Of a segment that replay no longer needs.
const KEPT: &str = "kept";

/// One use of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation {
    /// Counted from 1.
    pub(crate) number: u64,
    /// A random number for this use, contained in each of its frames, so that older data cannot
    /// look like one of them.
    pub(crate) salt: u64,
}

impl Generation {
    pub(super) fn next(self) -> Self {
        Self {
            number: self.number.saturating_add(1),
            salt: rand::random(),
        }
    }
}

/// How the files of segments are named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    /// By number and salt.
    Salted,
    /// By the number alone, which is also the salt: layout 2, which is only read.
    Numbered,
}

impl Names {
    pub(super) fn path(self, dir: &Path, generation: Generation) -> PathBuf {
        match self {
            Self::Salted => path(dir, generation),
            Self::Numbered => dir.join(format!("{:016x}.{EXTENSION}", generation.number)),
        }
    }

    /// The segments that replay may need, ascending.
    pub(super) fn list(self, dir: &Path) -> io::Result<Vec<Generation>> {
        list_by(dir, self, EXTENSION)
    }
}

/// The file that is written to.
#[derive(Debug)]
pub(super) struct Segment {
    file: File,
    generation: Generation,
    /// Where the next frame goes.
    at: u64,
    /// Up to where the file has been written.
    filled: u64,
    step: usize,
    /// The moving average of the frames' bytes.
    average: usize,
}

impl Segment {
    /// Starts a segment after a group, in the spare file if there is one. Everything earlier must
    /// be durable.
    pub(super) fn begin(
        dir: &Path,
        generation: Generation,
        after: Group,
        step: usize,
    ) -> io::Result<Self> {
        let path = path(dir, generation);
        match fs::rename(dir.join(SPARE), &path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)?;
        let filled = file.metadata()?.len();
        let mut segment = Self {
            file,
            generation,
            at: 0,
            filled,
            step,
            average: 0,
        };
        let head = frame::Head {
            generation,
            group: after,
            durable: after,
        };
        let mut first = Vec::new();
        frame::write(&mut first, head, std::iter::empty::<&Op>())?;
        // The file's new name is durable before its old content is overwritten.
        File::open(dir)?.sync_all()?;
        segment.append(&first)?;
        segment.sync()?;
        Ok(segment)
    }

    pub(super) const fn generation(&self) -> Generation {
        self.generation
    }

    /// Up to where there are frames.
    pub(super) const fn length(&self) -> u64 {
        self.at
    }

    /// Writes a frame behind the others.
    pub(super) fn append(&mut self, frame: &[u8]) -> io::Result<()> {
        let end = self.at + frame.len() as u64;
        self.average = (self.average * (AVERAGED - 1) + frame.len()) / AVERAGED;
        while self.filled < end && self.average <= LARGE_FRAME_BYTES {
            let pages = (self.filled..).step_by(PAGE_BYTES);
            for (zeros, at) in vec![0; self.step].chunks(PAGE_BYTES).zip(pages) {
                self.file.write_all_at(zeros, at)?;
            }
            self.filled += self.step as u64;
        }
        self.file.write_all_at(frame, self.at)?;
        self.at = end;
        self.filled = self.filled.max(end);
        Ok(())
    }

    /// Makes all frames durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// The file of a generation. The salt is in its name, which is durable before any frame is.
pub(super) fn path(dir: &Path, Generation { number, salt }: Generation) -> PathBuf {
    dir.join(format!("{number:016x}-{salt:016x}.{EXTENSION}"))
}

/// The same file once it is kept.
pub(super) fn kept_path(dir: &Path, generation: Generation) -> PathBuf {
    path(dir, generation).with_extension(KEPT)
}

/// The segments that replay may need, ascending.
pub(super) fn list(dir: &Path) -> io::Result<Vec<Generation>> {
    Names::Salted.list(dir)
}

/// The kept ones, ascending.
pub(super) fn list_kept(dir: &Path) -> io::Result<Vec<Generation>> {
    list_by(dir, Names::Salted, KEPT)
}

fn list_by(dir: &Path, names: Names, extension: &str) -> io::Result<Vec<Generation>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = PathBuf::from(entry?.file_name());
        let stem = name.file_stem().and_then(|stem| stem.to_str());
        let parts = stem.and_then(|stem| match names {
            Names::Salted => stem.split_once('-'),
            Names::Numbered => Some((stem, stem)),
        });
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        if let Some((first, second)) = parts
            && let (Some(number), Some(salt)) = (number(first), number(second))
            && name.extension().is_some_and(|found| found == extension)
        {
            found.push(Generation { number, salt });
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Removes the remains of a segment that could not be started.
pub(super) fn discard(dir: &Path, generation: Generation) -> io::Result<()> {
    match fs::remove_file(path(dir, generation)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Takes a segment out of what is replayed.
pub(super) fn keep(dir: &Path, generation: Generation) -> io::Result<()> {
    fs::rename(path(dir, generation), kept_path(dir, generation))
}

/// Retires a kept file: it becomes the spare one, unless there already is one.
pub(super) fn retire(dir: &Path, generation: Generation) -> io::Result<()> {
    let (path, spare) = (kept_path(dir, generation), dir.join(SPARE));
    if spare.try_exists()? {
        fs::remove_file(path)
    } else {
        fs::rename(path, spare)
    }
}
