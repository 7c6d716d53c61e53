//! Checks the frames of the journal's newest segment. Nothing else reads them before a restart, which would fail.
//!
//! Invariant: only frames that were completely written are judged.

use std::{
    fs::File,
    io::{self, BufReader, Read as _},
    ops::ControlFlow,
};

use super::{Segments, frame, segment};
use crate::storage::{commit::high_water::Group, database::records::is_bad_sector};

/// Frames are mostly small, so they are read in pieces of this size.
const BUFFER_BYTES: usize = 64 << 10;

impl Segments {
    /// Reads the frames up to a group that was written, and gives the offset of the first that is damaged. `pace` is
    /// told the bytes of each. Blocks.
    pub(crate) fn scrub(
        &self,
        written: Group,
        mut pace: impl FnMut(usize) -> ControlFlow<()>,
    ) -> io::Result<Option<u64>> {
        // The one that the writer is just beginning has no frame yet, but then the previous one is still listed.
        let segments = segment::list(&self.dir)?;
        let [generation] = segments.as_slice() else {
            return Ok(None);
        };
        let path = segment::path(&self.dir, *generation);
        let file = File::open(&path)?;
        let size = file.metadata()?.len();
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, &file);
        let (mut at, mut bytes) = (0, Vec::new());
        let is_damaged = loop {
            let found = match read_frame(&mut reader, size - at, &mut bytes) {
                Ok(()) => frame::read(&bytes, *generation),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
                Err(error) if is_bad_sector(&error) => None,
                Err(error) => return Err(error),
            };
            let Some(found) = found else { break true };
            at += found.length() as u64;
            if pace(found.length()).is_break() || found.head.group >= written {
                break false;
            }
        };
        // Afterwards, and only what was read: the writer would have to read the pages ahead of it back in.
        evict(&file, 0, at);
        // A segment that was released meanwhile may have been overwritten.
        Ok((is_damaged && path.try_exists()?).then_some(at))
    }
}

/// Reads the next frame, which cannot be longer than the `rest` of its file.
fn read_frame(reader: &mut BufReader<&File>, rest: u64, bytes: &mut Vec<u8>) -> io::Result<()> {
    bytes.resize(frame::HEAD_BYTES, 0);
    reader.read_exact(bytes)?;
    let length = frame::claimed_length(bytes).filter(|length| *length as u64 <= rest);
    bytes.resize(length.ok_or(io::ErrorKind::UnexpectedEof)?, 0);
    reader.read_exact(bytes.split_at_mut(frame::HEAD_BYTES).1)
}

/// Drops a part of a file from the page cache, so that the next read comes from the device.
#[cfg(target_os = "linux")]
pub(crate) fn evict(file: &File, offset: u64, length: u64) {
    if let Some(length) = std::num::NonZeroU64::new(length) {
        // It is only advice: without it, the scrub checks the cached copy.
        let _ = rustix::fs::fadvise(file, offset, Some(length), rustix::fs::Advice::DontNeed);
    }
}

/// Other systems have no such call.
#[cfg(not(target_os = "linux"))]
pub(crate) const fn evict(_: &File, _: u64, _: u64) {}
