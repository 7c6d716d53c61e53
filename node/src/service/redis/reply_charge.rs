//! Charges the replies of a program to the node's pool of buffers, before they are allocated.
//!
//! Invariant: once it has refused, it refuses everything, so a script cannot catch the error and go on.

use super::reply::{Cause, Error, MAX_REPLY_BYTES};
use crate::process::memory::{BufferCharge, Priority};

/// Replies of up to this size are charged only if the socket does not take them at once.
pub(crate) const UNCHARGED_BYTES: usize = 128 << 10;
/// The charge grows in such steps, so that an element rarely takes the pool's lock.
const STEP_BYTES: usize = 64 << 10;

/// Nothing was carried out.
pub(crate) const NO_ROOM: Error = Error::caused(
    Cause::NoRoom,
    "TRYAGAIN this node's buffers for clients are full: try again, or ask for less at a time",
);

/// See the module. The default charges nothing.
#[derive(Default)]
pub(crate) struct ReplyCharge<'a> {
    charge: Option<&'a mut BufferCharge>,
    /// The client's node can queue for room. The leader cannot, because a database's programs run in order.
    can_queue: bool,
    /// Beyond so many bytes it refuses, however much room the pool has.
    limit: Option<usize>,
    /// What the charge covers beside the replies.
    base: usize,
    encoded: usize,
    /// Of the reply that is being built.
    built: usize,
    /// What the present command needs beside its reply.
    scratch: usize,
    has_refused: bool,
}

impl<'a> ReplyCharge<'a> {
    /// On the client's node, where the first `base` bytes of the charge are taken.
    pub(crate) fn of_connection(charge: &'a mut BufferCharge, base: usize) -> Self {
        Self {
            charge: Some(charge),
            can_queue: true,
            base,
            ..Self::default()
        }
    }

    pub(crate) fn of_leader(charge: Option<&'a mut BufferCharge>) -> Self {
        Self {
            charge,
            ..Self::default()
        }
    }

    /// Also refuses replies that take more than so many bytes, with the one that is being built.
    pub(crate) const fn at_most(mut self, bytes: usize) -> Self {
        self.limit = Some(bytes);
        self
    }

    /// An empty charge in the same pool, for what else the program needs.
    pub(crate) fn passive_charge(&self) -> Option<BufferCharge> {
        let charge = self.charge.as_ref()?;
        Some(charge.buffers().passive_charge())
    }

    /// That charge has found no room, so the run is discarded and repeated as for a reply.
    pub(crate) const fn refuse(&mut self) -> Error {
        self.has_refused = true;
        NO_ROOM
    }

    /// True on the client's node, whose values are all in memory.
    pub(crate) const fn is_of_connection(&self) -> bool {
        self.can_queue
    }

    /// The present command is about to take so many bytes beside its reply.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        self.scratch = bytes;
        self.build(self.built)
    }

    /// The reply that is being built is about to take so many bytes.
    pub(crate) fn build(&mut self, bytes: usize) -> Result<(), Error> {
        self.built = bytes;
        let bytes = self.encoded + self.built + self.scratch;
        self.has_refused |= self.limit.is_some_and(|limit| bytes > limit);
        if let Some(charge) = self.charge.as_mut().filter(|_| bytes > UNCHARGED_BYTES) {
            let wanted = self.base + bytes.next_multiple_of(STEP_BYTES);
            let priority = match self.can_queue {
                true => Priority::Queued,
                false => Priority::Urgent,
            };
            self.has_refused = self.has_refused || charge.grow(priority, wanted).is_err();
        }
        match self.has_refused {
            true => Err(NO_ROOM),
            false => Ok(()),
        }
    }

    /// That reply is about to be encoded, after which all replies take so many bytes.
    pub(crate) fn encode(&mut self, bytes: usize) -> Result<(), Error> {
        // A larger one is refused for its size, and must not wait for that.
        if bytes <= MAX_REPLY_BYTES {
            self.encoded = bytes;
        }
        self.scratch = 0;
        let built = self.build(self.built);
        self.built = 0;
        built
    }
}
