//! A replica's whole state as bytes, for replicas that are new or far behind.
//!
//! Invariants: equal states have equal bytes; a restored machine and the one it was taken from
//! answer every further batch alike; damaged bytes are refused.
//!
//! Layout: the format version, the kind of machine, its state, and the CRC-32 (IEEE 802.3) of all
//! before, four bytes, little-endian. The checksum finds damage, not forgery.

mod chain;

pub use self::chain::{Chain, Checkpoint, Written};
use crate::{
    cache::{id::CacheKey, patches::Patches},
    codec::{Decode, DecodeError, Encode, FORMAT_VERSION, Reader, Sink, Summed},
    collections::{live_bodies::LiveBodies, rows::Scope},
    meta::Meta,
    shard::{
        Shard,
        machine::Machine,
        query::{Answer, Query},
    },
    types::{
        body::BodyRef,
        id::{LogIndex, ShardId},
    },
};

/// Bytes of the checksum at the end.
pub const CHECKSUM_BYTES: usize = size_of::<u32>();

const META: u8 = 1;
const DATA: u8 = 2;

/// The state of a machine at one moment: to be encoded while the machine goes on.
#[derive(Debug)]
pub struct Point(Machine);

impl Point {
    /// What [`Machine::snapshot`] would have been at that moment.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    /// Appends what [`Self::snapshot`] gives, without holding it. Cached keys are let go of as soon as they are encoded, so
    /// the machine copies none of those when it changes them.
    pub fn drain_into(self, out: &mut dyn Sink) {
        self.drain(out, |_| {});
    }

    /// Also shows the bodies of the cached keys.
    fn drain(self, out: &mut dyn Sink, see: impl FnMut(BodyRef)) {
        match self.0 {
            Machine::Meta(meta) => put_snapshot(out, META, |out| meta.encode_into(out)),
            Machine::Data(shard) => {
                put_snapshot(out, DATA, |out| shard.drain_link(Scope::All, out, see));
            }
        }
    }

    /// As [`Machine::entries_with_bodies`], at that moment.
    #[must_use]
    pub fn entries_with_bodies(&self) -> Vec<LogIndex> {
        self.0.entries_with_bodies()
    }

    /// As [`Machine::live_bodies`], at that moment.
    #[must_use]
    pub fn live_bodies(&self) -> LiveBodies {
        self.0.live_bodies()
    }

    /// The patches that a cached string had at that moment.
    #[must_use]
    pub fn patches(&self, key: &CacheKey) -> Option<Patches> {
        match &self.0 {
            Machine::Data(shard) => shard.cache().patches(key),
            Machine::Meta(_) => None,
        }
    }

    /// The copy of a cached string's body that its row had at that moment, if it had one.
    #[must_use]
    pub fn inline_value(&self, key: &CacheKey) -> Option<&[u8]> {
        match &self.0 {
            Machine::Data(shard) => shard.cache().row(key.namespace(), key.name())?.inline,
            Machine::Meta(_) => None,
        }
    }

    /// Answers what a backup asks, as [`Machine::query`] would have at that moment. Other queries need indexes that a
    /// point lacks.
    #[must_use]
    pub fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Backup(_) | Query::Meta(_) => self.0.query(query),
            Query::Session(_) | Query::Lock(_) | Query::Queue(_) | Query::Cache(_) => {
                Answer::WrongShard
            }
        }
    }
}

/// Appends a state with what comes before and after it.
fn put_snapshot(out: &mut dyn Sink, kind: u8, put_state: impl FnOnce(&mut dyn Sink)) {
    let mut state = Summed::new(out);
    state.push(FORMAT_VERSION);
    state.push(kind);
    put_state(&mut state);
    let checksum = state.finish().finalize();
    out.extend_from_slice(&checksum.to_le_bytes());
}

/// Checks that an input is a whole snapshot, of whatever machine, as far as its checksum tells.
///
/// # Errors
/// If it is too short or damaged.
pub fn check(input: Reader<'_>) -> Result<(), DecodeError> {
    if input.clone().byte() == Ok(chain::MARK) {
        return chain::links(input).map(drop);
    }
    whole(input).map(drop)
}

/// What comes before the checksum, if that is right.
fn whole(mut input: Reader<'_>) -> Result<Reader<'_>, DecodeError> {
    let state = input.split(input.remaining().saturating_sub(CHECKSUM_BYTES))?;
    let found = u32::from_le_bytes(input.array()?);
    let expected = chain::checksum_after(0, state.clone())?;
    if expected == found {
        Ok(state)
    } else {
        Err(DecodeError::Checksum { expected, found })
    }
}

impl Machine {
    /// Sets the present state aside. Takes the same time however large a data shard is.
    pub fn point(&mut self) -> Point {
        Point(match self {
            Self::Meta(meta) => Self::Meta(meta.clone()),
            Self::Data(shard) => Self::Data(shard.point()),
        })
    }

    /// Frees some of what was replaced or removed while a [`Point`] lived that is gone now. Changes do that too, but
    /// may never come. The state stays the same.
    pub fn merge_layers(&mut self) {
        if let Self::Data(shard) = self {
            shard.merge_layers();
        }
    }

    /// The meta shard's machine, empty.
    #[must_use]
    pub fn new_meta() -> Self {
        Self::Meta(Meta::new())
    }

    /// A data shard's machine, empty.
    #[must_use]
    pub fn new_data(shard: ShardId) -> Self {
        Self::Data(Shard::new(shard))
    }

    /// The whole state. Equal for all replicas that applied the same batches.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Meta(meta) => put_snapshot(&mut out, META, |out| meta.encode_into(out)),
            Self::Data(shard) => put_snapshot(&mut out, DATA, |out| shard.encode_into(out)),
        }
        out
    }

    /// The machine of which this is the [`Machine::snapshot`], or the chain of its checkpoints.
    ///
    /// # Errors
    /// If the version is unknown, the bytes are damaged, or they are not exactly one state.
    pub fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::restore_from(Reader::new(bytes))
    }

    /// As [`Machine::restore`], from an input that need not be in memory.
    ///
    /// # Errors
    /// The same.
    pub fn restore_from(input: Reader<'_>) -> Result<Self, DecodeError> {
        let input = input.interning();
        // The version comes first: another one may place its checksum elsewhere.
        match input.clone().byte()? {
            FORMAT_VERSION => {}
            chain::MARK => return chain::restore(input),
            version => return Err(DecodeError::UnknownVersion { version }),
        }
        let mut input = whole(input)?;
        input.byte()?;
        let machine = match input.byte()? {
            META => Self::Meta(Decode::decode_from(&mut input)?),
            DATA => Self::Data(Decode::decode_from(&mut input)?),
            tag => {
                return Err(DecodeError::UnknownTag {
                    what: "machine",
                    tag,
                });
            }
        };
        input.finish()?;
        Ok(machine)
    }
}
