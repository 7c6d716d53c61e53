//! The encoding of batches and commands: what the log holds and what nodes forward.
//!
//! Invariants: a tag keeps its meaning for ever, and a decoded command is within every bound that
//! its fields document. Each service encodes its own commands, behind its tag.

use super::{Batch, Command, MAX_COMMANDS_PER_BATCH};
use crate::codec::{
    Decode, DecodeError, Encode, Reader, count_within, decode_versioned, encode_versioned, fields,
    tagged,
};

impl Batch {
    /// The version byte and the encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    /// Reads what [`Batch::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are not exactly one batch whose fields are within their bounds.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_versioned(bytes)
    }
}

impl Command {
    /// The version byte and the encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    /// Reads what [`Command::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are not exactly one command whose fields are within their bounds.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_versioned(bytes)
    }
}

fields!(Batch {
    at,
    wall,
    commands: count_within("number of commands", 0..=MAX_COMMANDS_PER_BATCH)
});

tagged!(Command, "command", {
    1 => Session(command),
    2 => Lock(command),
    3 => Meta(command),
    4 => Expire,
    5 => Queue(command),
    6 => Cache(command),
    7 => Clock(command),
    8 => Restore(command),
});
