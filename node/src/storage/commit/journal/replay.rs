//! Reads the journal back.
//!
//! What follows an unreadable group tells a crash from damage. A group is synced before a later one
//! calls it durable; so if a later group does, something durable is damaged, and otherwise this is
//! the end (compare Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST
//! 2018). Whether the very last durable groups are missing cannot be seen here;
//! [`crate::storage::commit::high_water`] knows.
//!
//! The data may exist in the page cache alone: after a failed write the kernel marks pages clean,
//! and later syncs of the file report nothing (Rebello et al., "Can Applications Recover from fsync
//! Failures?", USENIX ATC 2020). So whoever replays the journal has everything written again.
//!
//! Invariant: files are only read, except that [`replay`] removes a segment which was never started.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use super::{
    JournalError, Place,
    frame::{self, Frame},
    segment::{Generation, Names},
};
use crate::storage::{commit::high_water::Group, database::op::Op};

/// What was found.
pub(super) struct Found {
    /// The segments that were started, oldest first.
    pub(super) segments: Vec<Generation>,
    /// The newest number of any file, including those that were never started.
    pub(super) newest: Generation,
    /// The last group; the default if there are no segments.
    pub(super) last: Group,
    /// The last file, if it was never started.
    unstarted: Option<PathBuf>,
}

/// A segment's file, read.
struct Content {
    generation: Generation,
    path: PathBuf,
    bytes: Vec<u8>,
}

impl Content {
    fn open(path: PathBuf, generation: Generation) -> Result<Self, JournalError> {
        let bytes = fs::read(&path).map_err(failed(&path))?;
        Ok(Self {
            generation,
            path,
            bytes,
        })
    }

    fn frame(&self, at: usize) -> Option<Frame<'_>> {
        frame::read(self.bytes.get(at..)?, self.generation)
    }

    /// The frames after an unreadable place, wherever they begin. Only bytes with this use's salt
    /// are considered, so each byte is read once for the salts and checksummed once for its frame,
    /// whatever clients have written there.
    fn later(&self, at: usize) -> impl Iterator<Item = Frame<'_>> {
        let starts = self.salted(at).into_iter();
        starts.filter_map(|start| self.frame(start))
    }

    /// Where a frame may begin behind a place.
    fn salted(&self, at: usize) -> Vec<usize> {
        let mark = self.generation.salt.to_be_bytes();
        let rest = self.bytes.get(at..).unwrap_or_default();
        let marks = memchr::memmem::find_iter(rest, &mark).map(|found| at + found);
        // The salt is not where a frame begins.
        marks
            .filter_map(|mark| mark.checked_sub(frame::SALT_AT))
            .collect()
    }

    fn damaged(&self, at: usize, group: Group) -> JournalError {
        damaged(self.path.clone(), at, group)
    }
}

const fn damaged(path: PathBuf, at: usize, Group(group): Group) -> JournalError {
    JournalError::Damaged { path, at, group }
}

/// The group after which a segment starts; `None` if it was never started.
fn begins(path: PathBuf, generation: Generation) -> Result<Option<Group>, JournalError> {
    let mut first = Vec::with_capacity(frame::HEAD_BYTES);
    let head = File::open(&path)
        .and_then(|file| file.take(frame::HEAD_BYTES as u64).read_to_end(&mut first));
    head.map_err(failed(&path))?;
    if let Some(first) = frame::read(&first, generation) {
        return Ok(Some(first.head.group));
    }
    let all = Content::open(path, generation)?;
    match all.later(0).next() {
        None => Ok(None),
        Some(_) => Err(all.damaged(0, Group(0))),
    }
}

fn failed(path: &Path) -> impl Fn(io::Error) -> JournalError {
    move |source| JournalError::Io {
        path: path.to_owned(),
        source,
    }
}

/// Reads all groups after `flushed`, in order. Earlier ones are in the database's own files, and
/// are only skipped.
pub(super) fn replay<E: From<JournalError>>(
    dir: &Path,
    flushed: Group,
    apply: impl FnMut(Group, &[Op], &[Place]) -> Result<(), E>,
) -> Result<Found, E> {
    let found = read_segments(dir, Names::Salted, flushed, apply)?;
    if let Some(path) = &found.unstarted {
        fs::remove_file(path).map_err(failed(path))?;
    }
    Ok(found)
}

/// Shows each change after the group `flushed` to `visit`, in a journal that is not open. No file changes.
///
/// # Errors
/// If it cannot be read.
pub(crate) fn read_changes(
    dir: &Path,
    names: Names,
    flushed: Group,
    mut visit: impl FnMut(&Op),
) -> Result<(), JournalError> {
    let found = read_segments(dir, names, flushed, |_, ops, _| {
        ops.iter().for_each(&mut visit);
        Ok(())
    });
    found.map(drop)
}

fn read_segments<E: From<JournalError>>(
    dir: &Path,
    names: Names,
    flushed: Group,
    mut apply: impl FnMut(Group, &[Op], &[Place]) -> Result<(), E>,
) -> Result<Found, E> {
    let files = names.list(dir).map_err(failed(dir))?;
    let mut found = Found {
        segments: Vec::new(),
        newest: files.last().copied().unwrap_or_default(),
        last: Group::default(),
        unstarted: None,
    };
    let mut begun = Vec::with_capacity(files.len());
    for file in &files {
        begun.push((*file, begins(names.path(dir, *file), *file)?));
    }
    let has_all = |(_, begins): &(_, Option<Group>)| begins.is_some_and(|begins| begins <= flushed);
    let first = begun.iter().rposition(has_all).unwrap_or_default();
    let (covered, needed) = begun.split_at(first);
    found.segments.extend(covered.iter().map(|(file, _)| *file));
    let mut coming = needed.iter().peekable();
    // One is read at a time, because they are large.
    while let Some((file, begins)) = coming.next() {
        let next = coming.peek().map(|(_, next)| *next);
        let path = names.path(dir, *file);
        let Some(begins) = *begins else {
            if next.is_some() {
                return Err(damaged(path, 0, found.last).into());
            }
            found.unstarted = Some(path);
            break;
        };
        let this = Content::open(path, *file)?;
        if begins > flushed {
            if found.segments.is_empty() {
                return Err(JournalError::Missing {
                    path: this.path,
                    begins: begins.0,
                    database: flushed.0,
                }
                .into());
            }
            if begins != found.last {
                return Err(this.damaged(0, begins).into());
            }
        }
        found.last = read(&this, begins, next.flatten(), flushed, &mut apply)?;
        found.segments.push(this.generation);
    }
    Ok(found)
}

/// Reads a segment, up to the group after which the next one starts, if there is one; returns the
/// last group.
fn read<E: From<JournalError>>(
    segment: &Content,
    begins: Group,
    ends: Option<Group>,
    flushed: Group,
    apply: &mut impl FnMut(Group, &[Op], &[Place]) -> Result<(), E>,
) -> Result<Group, E> {
    let mut at = segment.frame(0).map_or(0, |first| first.length());
    let mut last = begins;
    while ends.is_none_or(|ends| last < ends) {
        let group = last.next();
        let Some(frame) = segment.frame(at).filter(|frame| frame.head.group == group) else {
            let durable = segment.later(at).any(|later| later.head.durable >= group);
            // After an orderly stop the database has every group, and damage here concerns only whoever reads an entry.
            let is_needed =
                || group > flushed || segment.later(at).any(|later| later.head.group > flushed);
            // The database may have more than what was synced here.
            if ends.is_some_and(|ends| ends > flushed) || (durable && is_needed()) {
                return Err(segment.damaged(at, group).into());
            }
            break;
        };
        if group > flushed {
            let ops = frame.ops().ok_or_else(|| segment.damaged(at, group))?;
            apply(
                group,
                &ops,
                &frame::places(segment.generation, at as u64, ops.iter()),
            )?;
        }
        at += frame.length();
        last = group;
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::database::family::Family;

    /// The best forgery of a frame of the first segment by somebody who does not know its salt.
    fn forged(durable: u64) -> Vec<u8> {
        let generation = Generation { number: 1, salt: 1 };
        let group = Group(durable + 1);
        let durable = Group(durable);
        let head = frame::Head {
            generation,
            group,
            durable,
        };
        let mut bytes = Vec::new();
        frame::write(&mut bytes, head, std::iter::empty::<&Op>()).unwrap();
        bytes
    }

    #[test]
    fn what_clients_write_is_no_frame_and_makes_no_work() {
        let mut value = Vec::new();
        while value.len() < 1 << 20 {
            value.extend_from_slice(&forged(5));
        }
        let generation = Generation::default().next();
        let head = frame::Head {
            generation,
            group: Group(1),
            durable: Group(0),
        };
        let put = Op::Put(Family::Log, b"key".into(), value);
        let mut bytes = Vec::new();
        frame::write(&mut bytes, head, [&put].into_iter()).unwrap();
        // The group was cut short in its first sector.
        bytes[..64].fill(0);
        let torn = Content {
            generation,
            path: PathBuf::new(),
            bytes,
        };
        assert!(torn.frame(0).is_none());
        assert_eq!(torn.salted(0), [] as [usize; 0], "nothing is checksummed");
        assert!(torn.later(0).next().is_none());
    }
}
