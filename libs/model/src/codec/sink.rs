//! Where encodings go.
//!
//! Invariant: an encoder only appends, so a snapshot can go to disk piece by piece and is never in memory as a whole.

use crc32fast::Hasher;

/// Bytes that are checksummed at a time: fields are far too short for the checksum's fast path.
const PIECE_BYTES: usize = 16 << 10;

/// Takes the bytes of an encoding, in order.
pub trait Sink {
    /// Appends bytes.
    fn extend_from_slice(&mut self, bytes: &[u8]);

    /// Appends a byte.
    fn push(&mut self, byte: u8) {
        self.extend_from_slice(&[byte]);
    }

    /// Appends a varint. As a method it takes one dynamic call, not one for each byte.
    fn push_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            // The low seven bits and the continuation bit; the cast keeps exactly these.
            self.push(((value & 0x7f) | 0x80) as u8);
            value >>= 7;
        }
        self.push(value as u8);
    }
}

impl Sink for Vec<u8> {
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        Self::extend_from_slice(self, bytes);
    }

    fn push(&mut self, byte: u8) {
        Self::push(self, byte);
    }
}

/// Keeps nothing.
pub(crate) struct Discard;

impl Sink for Discard {
    fn extend_from_slice(&mut self, _: &[u8]) {}
}

/// Counts and checksums bytes on their way to another sink.
pub(crate) struct Summed<'a> {
    out: &'a mut dyn Sink,
    piece: Vec<u8>,
    passed: usize,
    hasher: Hasher,
}

impl<'a> Summed<'a> {
    pub(crate) fn new(out: &'a mut dyn Sink) -> Self {
        Self {
            out,
            piece: Vec::new(),
            passed: 0,
            hasher: Hasher::new(),
        }
    }

    /// How many bytes have come.
    pub(crate) const fn count(&self) -> usize {
        self.passed + self.piece.len()
    }

    /// Passes on the rest, and returns the CRC-32 of all.
    pub(crate) fn finish(mut self) -> Hasher {
        self.pass_on();
        self.hasher
    }

    fn pass_on(&mut self) {
        self.hasher.update(&self.piece);
        self.out.extend_from_slice(&self.piece);
        self.passed += self.piece.len();
        self.piece.clear();
    }
}

impl Sink for Summed<'_> {
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE_BYTES {
            self.pass_on();
        }
    }
}
