//! Redis's string format of a HyperLogLog: a header, and 16,384 registers of six bits, packed or run-length encoded.
//!
//! The header has `HYLL`, a byte for the encoding, three unused bytes, and a cached count in eight bytes, little-endian. The
//! highest bit of that count marks it as stale.
//!
//! | sparse opcode | a run of |
//! |---|---|
//! | `00llllll` | 1 to 64 zeros |
//! | `01llllll llllllll` | 1 to 16,384 zeros |
//! | `1vvvvvll` | 1 to 4 registers with a value of 1 to 32 |
//!
//! Invariant: any bytes give registers or an error, and what is written here Redis reads as the same registers.

use super::estimate::REGISTERS;
use crate::service::redis::reply::Error;

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// In the last byte of the header.
const STALE: u8 = 0x80;
const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u16 = (1 << REGISTER_BITS) - 1;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * REGISTER_BITS / 8;
/// A longer sparse string becomes dense: the default of Redis's `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3_000;
const MAX_SPARSE_VALUE: u8 = 32;
const MAX_SHORT_ZEROS: usize = 64;
const MAX_VALUE_RUN: usize = 4;

const NOT_VALID: Error = Error::fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: Error = Error::fixed("INVALIDOBJ Corrupted HLL object detected");

/// A string with a valid header. A sparse one may still be corrupt.
#[derive(Clone, Copy)]
pub(super) struct Sketch<'a> {
    pub(super) is_dense: bool,
    header: &'a [u8; HEADER_BYTES],
    body: &'a [u8],
}

impl<'a> Sketch<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Error> {
        let (header, body) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(NOT_VALID)?;
        let is_dense = match header.strip_prefix(MAGIC) {
            Some([DENSE, ..]) if bytes.len() == DENSE_BYTES => true,
            Some([SPARSE, ..]) => false,
            _ => return Err(NOT_VALID),
        };
        Ok(Self {
            is_dense,
            header,
            body,
        })
    }

    /// The count that Redis has left in the header, unless a register has changed since.
    pub(super) fn cached_count(self) -> Option<i64> {
        let count = i64::from_le_bytes(*self.header.last_chunk()?);
        (count >= 0).then_some(count)
    }

    /// Raises each of the [`REGISTERS`] to its value here.
    pub(super) fn merge_into(self, registers: &mut [u8]) -> Result<(), Error> {
        if self.is_dense {
            for (index, register) in registers.iter_mut().enumerate() {
                *register = dense_get(self.body, index).max(*register);
            }
            return Ok(());
        }
        let mut start = 0;
        for (value, length) in self.runs() {
            let run = registers.get_mut(start..start + length).ok_or(CORRUPT)?;
            for register in run.iter_mut().filter(|it| **it < value) {
                *register = value;
            }
            start += length;
        }
        match start == REGISTERS {
            true => Ok(()),
            false => Err(CORRUPT),
        }
    }

    /// The value and the length of each opcode of a sparse one.
    fn runs(self) -> impl Iterator<Item = (u8, usize)> + use<'a> {
        let mut bytes = self.body.iter().copied();
        std::iter::from_fn(move || {
            let opcode = bytes.next()?;
            let low = usize::from(opcode & 0x3f);
            Some(match opcode >> 6 {
                0 => (0, low + 1),
                // Without its second byte, it runs past the last register.
                1 => (
                    0,
                    bytes
                        .next()
                        .map_or(REGISTERS, |next| (low << 8) | usize::from(next))
                        + 1,
                ),
                _ => (((opcode >> 2) & 0x1f) + 1, usize::from(opcode & 3) + 1),
            })
        })
    }

    /// A dense one with these registers raised; none if all are as high already. It decodes no other register.
    pub(super) fn raise_dense(self, updates: impl Iterator<Item = (usize, u8)>) -> Option<Vec<u8>> {
        let (mut body, mut has_changed) = (self.body.to_vec(), false);
        for (index, value) in updates {
            if dense_get(&body, index) < value {
                dense_set(&mut body, index, value);
                has_changed = true;
            }
        }
        has_changed.then(|| with_header(DENSE, &body))
    }
}

/// The string of these [`REGISTERS`]. It is sparse if it may be, and they fit.
pub(super) fn encode(registers: &[u8], must_be_dense: bool) -> Vec<u8> {
    if !must_be_dense && let Some(body) = sparse(registers) {
        return with_header(SPARSE, &body);
    }
    let mut body = vec![0; DENSE_BYTES - HEADER_BYTES];
    for (index, value) in registers.iter().enumerate() {
        dense_set(&mut body, index, *value);
    }
    with_header(DENSE, &body)
}

/// Its cached count is stale.
fn with_header(encoding: u8, body: &[u8]) -> Vec<u8> {
    let rest = [encoding, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, STALE];
    [MAGIC, rest.as_slice(), body].concat()
}

fn sparse(registers: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    for run in registers.chunk_by(|one, next| one == next) {
        match *run.first()? {
            0 if run.len() <= MAX_SHORT_ZEROS => body.push((run.len() - 1) as u8),
            0 => body.extend((0x4000_u16 | (run.len() - 1) as u16).to_be_bytes()),
            value @ 1..=MAX_SPARSE_VALUE => {
                let opcode = |part: &[u8]| 0x80 | ((value - 1) << 2) | (part.len() - 1) as u8;
                body.extend(run.chunks(MAX_VALUE_RUN).map(opcode));
            }
            _ => return None,
        }
    }
    (HEADER_BYTES + body.len() <= MAX_SPARSE_BYTES).then_some(body)
}

/// The two bytes in which a register lies, where they begin, and the register's shift in them.
fn dense_word(body: &[u8], index: usize) -> (u16, usize, usize) {
    let (at, shift) = (index * REGISTER_BITS / 8, index * REGISTER_BITS % 8);
    let byte = |at: usize| body.get(at).copied().unwrap_or(0);
    (u16::from_le_bytes([byte(at), byte(at + 1)]), at, shift)
}

fn dense_get(body: &[u8], index: usize) -> u8 {
    let (word, _, shift) = dense_word(body, index);
    ((word >> shift) & REGISTER_MASK) as u8
}

fn dense_set(body: &mut [u8], index: usize, value: u8) {
    let (word, at, shift) = dense_word(body, index);
    let word = (word & !(REGISTER_MASK << shift)) | (u16::from(value) << shift);
    let place = body.get_mut(at..).unwrap_or_default();
    for (byte, new) in place.iter_mut().zip(word.to_le_bytes()) {
        *byte = new;
    }
}
