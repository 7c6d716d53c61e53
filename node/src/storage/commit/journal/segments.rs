//! The journal's files as the home of log entries. A segment that replay no longer needs is *kept* until the
//! database refers to nothing in it.
//!
//! Invariant: a segment is not reused while a reader may still know a place in it.

use std::{
    cell::Cell,
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    rc::Rc,
};

use parking_lot::{RwLock, RwLockReadGuard};

use super::segment::{self, Generation};

/// Where a value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) segment: Generation,
    /// In bytes, from the beginning of the file.
    pub(crate) offset: u64,
    /// In bytes.
    pub(crate) length: u32,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Segments {
    pub(super) dir: PathBuf,
    readers: RwLock<()>,
}

/// Keeps every place valid that the database has now or later.
pub(crate) struct Pinned<'s> {
    dir: &'s Path,
    /// The file that was opened last. Consecutive entries are mostly in the same.
    last: Cell<Option<(Generation, Rc<File>)>>,
    _reading: RwLockReadGuard<'s, ()>,
}

impl Segments {
    /// Of the journal in a directory.
    pub(crate) const fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            readers: RwLock::new(()),
        }
    }

    /// Call this before asking the database for places, and while holding no other lock.
    pub(crate) fn pin(&self) -> Pinned<'_> {
        Pinned {
            dir: &self.dir,
            last: Cell::default(),
            _reading: self.readers.read(),
        }
    }

    /// The kept segments, with the bytes of their files. They gain no places any more.
    pub(crate) fn kept(&self) -> io::Result<Vec<(Generation, u64)>> {
        let size = |kept| {
            Ok((
                kept,
                fs::metadata(segment::kept_path(&self.dir, kept))?.len(),
            ))
        };
        segment::list_kept(&self.dir)?
            .into_iter()
            .map(size)
            .collect()
    }

    /// Gives up a kept segment in which the database has no place any more.
    pub(crate) fn retire(&self, kept: Generation) -> io::Result<()> {
        // Whoever pins after this finds no place in it.
        drop(self.readers.write());
        segment::retire(&self.dir, kept)
    }
}

impl Pinned<'_> {
    /// The bytes at a place.
    pub(crate) fn read(&self, place: Place) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; place.length as usize];
        self.open(place)?.read_exact_at(&mut bytes, place.offset)?;
        Ok(bytes)
    }

    /// The file of a place.
    pub(crate) fn open(&self, place: Place) -> io::Result<Rc<File>> {
        let file = match self.last.take() {
            Some((segment, file)) if segment == place.segment => file,
            Some(_) | None => Rc::new(self.open_file(place.segment)?),
        };
        self.last.set(Some((place.segment, Rc::clone(&file))));
        Ok(file)
    }

    fn open_file(&self, generation: Generation) -> io::Result<File> {
        // In the order in which the file has these names, so that a rename cannot hide it.
        match File::open(segment::path(self.dir, generation)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                File::open(segment::kept_path(self.dir, generation))
            }
            opened => opened,
        }
    }
}
