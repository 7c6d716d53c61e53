//! Checkpoints of large shards: the whole state once, then only the core and the rows that have changed.
//!
//! ```text
//! link: 0xff | format version | length u64 | state or changes | zeros up to a block's end | CRC-32
//! ```
//!
//! Invariants: a chain only grows at its end, by whole blocks. Each checksum continues the one before, so a link fits only
//! where it was written. A chain has at most twice the bytes of its first link, and restores to the same machine as the
//! snapshot of the same moment.

use super::{CHECKSUM_BYTES, Point};
use crate::{
    codec::{DecodeError, Discard, FORMAT_VERSION, Reader, Sink, Summed},
    collections::{
        live_bodies::UnsortedBodies,
        rows::{Scope, last},
    },
    shard::{Shard, machine::Machine},
    types::id::LogIndex,
};

/// Where a snapshot has its version.
pub(super) const MARK: u8 = 0xff;
/// Mark, version and length.
const HEAD_BYTES: usize = 10;
/// No chain grows beyond this, which is half of what a node receives from others at a time.
const MAX_BYTES: usize = 2 << 30;

/// What has to be known of a chain to continue it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    /// Bytes that further links may have.
    room: usize,
    checksum: u32,
}

/// What a checkpoint writes.
#[derive(Debug)]
pub struct Written {
    point: Point,
    /// None: a plain snapshot.
    link: Option<Link>,
}

/// The state at one moment, and which rows have changed since the checkpoint before.
#[derive(Debug)]
pub struct Checkpoint {
    /// The state.
    pub point: Point,
    is_large: bool,
}

impl Machine {
    /// Sets the present state aside, in constant time. With fewer than `min_rows` sessions and locks it will be written as
    /// a plain snapshot, and the machine does not keep track of changes.
    pub fn checkpoint(&mut self, min_rows: usize) -> Checkpoint {
        let Self::Data(shard) = self else {
            return Checkpoint {
                point: self.point(),
                is_large: false,
            };
        };
        let (shard, is_large) = shard.checkpoint(min_rows);
        Checkpoint {
            point: Point(Self::Data(shard)),
            is_large,
        }
    }
}

impl Checkpoint {
    /// What to write, in links of whole `block`s, and the chain that results. `chain` is that of this machine's previous
    /// checkpoint; none if that was not written.
    #[must_use]
    pub fn plan(self, chain: Option<Chain>, block: usize) -> (Written, Option<Chain>) {
        let point = self.point;
        let (Machine::Data(shard), true) = (&point.0, self.is_large) else {
            return (Written { point, link: None }, None);
        };
        let changes = chain.and_then(|chain| {
            let link = Link::measure(shard, Scope::Changed, chain.checksum, block);
            Some((link, chain.room.checked_sub(link.bytes())?))
        });
        let (link, room) = changes.unwrap_or_else(|| {
            let link = Link::measure(shard, Scope::All, 0, block);
            (
                link,
                link.bytes().min(MAX_BYTES.saturating_sub(link.bytes())),
            )
        });
        let (link, checksum) = (Some(link), link.checksum);
        (Written { point, link }, Some(Chain { room, checksum }))
    }
}

impl Written {
    /// The size of the link of changes that is appended to what was written before. None: it replaces that.
    #[must_use]
    pub fn appended_bytes(&self) -> Option<usize> {
        let changes = self.link.filter(|link| link.scope == Scope::Changed);
        changes.map(Link::bytes)
    }

    /// Appends its bytes, letting go of cached keys as [`Point::drain_into`] does. Returns the bodies that were alive, to be
    /// sorted once the state is released.
    pub fn drain_into(self, out: &mut dyn Sink) -> UnsortedBodies {
        let mut bodies = UnsortedBodies::default();
        if let Machine::Data(shard) = &self.point.0 {
            let messages = || shard.queues().bodies_after(LogIndex(0));
            // Counting the keys that have a body would take a pass of its own. Room that stays unused is never touched.
            bodies = UnsortedBodies::with_room_for(messages(), shard.cache().row_count());
            messages().for_each(|body| bodies.add(body));
        }
        match (self.point.0, self.link) {
            (Machine::Data(shard), Some(link)) => {
                out.extend_from_slice(&head(link.length));
                shard.drain_link(link.scope, out, |body| bodies.add(body));
                pad(link.padding, out);
                out.extend_from_slice(&link.checksum.to_le_bytes());
            }
            (machine, _) => Point(machine).drain(out, |body| bodies.add(body)),
        }
        bodies
    }
}

/// What is known of a link before it is written.
#[derive(Clone, Copy, Debug)]
struct Link {
    scope: Scope,
    /// Of all before its checksum.
    length: usize,
    padding: usize,
    checksum: u32,
}

impl Link {
    /// Encodes it without keeping it: its length comes before its content.
    fn measure(shard: &Shard, scope: Scope, before: u32, block: usize) -> Self {
        let mut nowhere = Discard;
        let mut content = Summed::new(&mut nowhere);
        shard.encode_link(scope, &mut content);
        let unpadded = HEAD_BYTES + content.count();
        let length = (unpadded + CHECKSUM_BYTES).next_multiple_of(block.max(1)) - CHECKSUM_BYTES;
        let padding = length - unpadded;
        pad(padding, &mut content);
        let mut hasher = crc32fast::Hasher::new_with_initial(continued(before, &head(length)));
        hasher.combine(&content.finish());
        Self {
            scope,
            length,
            padding,
            checksum: hasher.finalize(),
        }
    }

    const fn bytes(self) -> usize {
        self.length + CHECKSUM_BYTES
    }
}

fn head(length: usize) -> Vec<u8> {
    [&[MARK, FORMAT_VERSION][..], &(length as u64).to_le_bytes()].concat()
}

fn pad(count: usize, out: &mut dyn Sink) {
    const ZEROS: [u8; 256] = [0; 256];
    (0..count / ZEROS.len()).for_each(|_| out.extend_from_slice(&ZEROS));
    (0..count % ZEROS.len()).for_each(|_| out.push(0));
}

fn continued(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

/// The CRC-32 of an input, as the continuation of `before`.
pub(super) fn checksum_after(before: u32, input: Reader<'_>) -> Result<u32, DecodeError> {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    input.for_each_piece(|piece| hasher.update(piece))?;
    Ok(hasher.finalize())
}

/// The content of each link, verified.
pub(super) fn links(mut input: Reader<'_>) -> Result<Vec<Reader<'_>>, DecodeError> {
    let (mut links, mut expected) = (Vec::new(), 0);
    while input.remaining() > 0 {
        let [_, version, length @ ..] = input.clone().array::<HEAD_BYTES>()?;
        if version != FORMAT_VERSION {
            return Err(DecodeError::UnknownVersion { version });
        }
        let length = usize::try_from(u64::from_le_bytes(length)).unwrap_or(usize::MAX);
        let mut link = input.split(length)?;
        expected = checksum_after(expected, link.clone())?;
        let found = u32::from_le_bytes(input.array()?);
        if expected != found {
            return Err(DecodeError::Checksum { expected, found });
        }
        link.split(HEAD_BYTES)?;
        links.push(link);
    }
    Ok(links)
}

pub(super) fn restore(input: Reader<'_>) -> Result<Machine, DecodeError> {
    let mut links = links(input)?;
    let shard = Shard::decode_links(&mut links)?;
    let rest = last(&mut links)?.clone();
    let (count, mut is_padding) = (rest.remaining(), true);
    rest.for_each_piece(|piece| is_padding &= piece.iter().all(|byte| *byte == 0))?;
    if !is_padding {
        return Err(DecodeError::TrailingBytes { count });
    }
    Ok(Machine::Data(shard))
}
