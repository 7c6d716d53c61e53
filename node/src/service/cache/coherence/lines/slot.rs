//! One line in a segment: packed while it is idle, open while something happens to it.
//!
//! Invariant: [`Slot::bytes`] is what the room counts for it; only [`Slot::settle`] changes that.

use std::sync::atomic::{AtomicBool, Ordering};

use lockstep_model::{
    ShardId,
    cache::{
        id::{BootTime, CacheKey, CacheValue, NamespaceId, Version},
        lease::Link,
        line::{Line, Mesi, PackedLine},
        quota::Counted,
    },
};

use super::{Policy, Room};

/// Bytes of a packed line beside its key, value and answers: the slot, and about 40 for its place in the index, the
/// value's reference counts and the allocator's rounding.
const PACKED_BYTES: usize = size_of::<Slot>() + 40;
/// The same of an open line.
const OPEN_BYTES: usize = PACKED_BYTES + size_of::<OpenLine>();
// A node has millions of them.
const _: () = assert!(size_of::<Slot>() <= 88);

/// See the module.
pub struct Slot {
    /// The key's shard.
    pub shard: ShardId,
    /// Read since the hand passed last.
    used: AtomicBool,
    /// True while its key waits in a report to the home.
    is_in_report: AtomicBool,
    form: Form,
}

enum Form {
    Packed(PackedLine),
    Open(Box<OpenLine>),
}

/// A line that can take steps, and what the agent knows beside it.
pub struct OpenLine {
    /// The key.
    pub key: CacheKey,
    /// The key's shard.
    pub shard: ShardId,
    /// What the model says.
    pub line: Line,
    /// Of its latest call.
    pub policy: Policy,
    /// True once a call had [`Policy::Local`]: its write may be committed long after its answer.
    pub was_local: bool,
    /// What the limit of its namespace counts, if a call has brought one.
    pub limit: Option<Counted>,
    /// True while it is to be flushed.
    pub is_to_flush: bool,
    /// True while a timer waits for the end of its loans.
    pub is_to_reclaim: bool,
    /// When it last asked for the line, or sent a write: the TTL in the answer counts from then.
    pub sent: BootTime,
    /// What it was counted with.
    bytes: usize,
}

impl OpenLine {
    /// A call comes with this policy.
    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
        self.was_local |= policy != Policy::Durable;
    }
}

impl Form {
    fn open(shard: ShardId, (key, line): (CacheKey, Line), bytes: usize) -> Self {
        Self::Open(Box::new(OpenLine {
            key,
            shard,
            line,
            policy: Policy::default(),
            was_local: false,
            limit: None,
            is_to_flush: false,
            is_to_reclaim: false,
            sent: BootTime(0),
            bytes,
        }))
    }
}

impl Slot {
    pub(super) fn new(key: CacheKey, shard: ShardId) -> Self {
        Self {
            shard,
            used: AtomicBool::new(true),
            is_in_report: AtomicBool::new(false),
            form: Form::open(shard, (key, Line::default()), 0),
        }
    }

    pub(super) fn key(&self) -> (NamespaceId, &[u8]) {
        match &self.form {
            Form::Packed(packed) => packed.key(),
            Form::Open(open) => (open.key.namespace(), open.key.name()),
        }
    }

    /// What the key holds, if it may be read now. A read never overtakes a call that waits.
    pub fn hit(&self, now: BootTime, link: &Link) -> Option<(Option<CacheValue>, Version)> {
        match &self.form {
            Form::Packed(packed) => packed.hit(now, link),
            Form::Open(open) => {
                let content = open.line.hit(now, link).filter(|_| !open.line.is_busy())?;
                Some((content.value.clone(), content.version))
            }
        }
    }

    /// From when on its value is not used.
    pub fn expires(&self) -> Option<BootTime> {
        match &self.form {
            Form::Packed(packed) => packed.expires(),
            Form::Open(open) => open.line.expires(),
        }
    }

    /// The line's state.
    pub fn mesi(&self, now: BootTime, link: &Link) -> Mesi {
        match &self.form {
            Form::Packed(packed) => packed.mesi(now, link),
            Form::Open(open) => open.line.mesi(now, link),
        }
    }

    /// The version of its copy.
    pub fn version(&self) -> Option<Version> {
        match &self.form {
            Form::Packed(packed) => Some(packed.version()),
            Form::Open(open) => open.line.version(),
        }
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        match &self.form {
            Form::Packed(packed) => PACKED_BYTES + packed.bytes(),
            Form::Open(open) => open.bytes,
        }
    }

    /// It was read.
    pub fn mark(&self) {
        // Written only where that changes something: readers on other cores keep their copy.
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// True for the one who is to put its key into the next report.
    pub fn begin_report(&self) -> bool {
        !self.is_in_report.load(Ordering::Relaxed)
            && !self.is_in_report.swap(true, Ordering::Relaxed)
    }

    /// Its next use is to be reported again.
    pub fn end_report(&self) {
        self.is_in_report.store(false, Ordering::Relaxed);
    }

    /// True if it was read since this was last asked.
    pub(super) fn take_mark(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed)
    }

    /// The line, if it is open. One that is busy, lent or has a timer always is.
    pub fn as_open(&self) -> Option<&OpenLine> {
        match &self.form {
            Form::Packed(_) => None,
            Form::Open(open) => Some(open),
        }
    }

    pub(super) fn as_open_mut(&mut self) -> Option<&mut OpenLine> {
        match &mut self.form {
            Form::Packed(_) => None,
            Form::Open(open) => Some(open),
        }
    }

    /// The line, unpacked if need be.
    pub fn open(&mut self) -> Option<&mut OpenLine> {
        if let Form::Packed(packed) = &self.form {
            self.form = Form::open(self.shard, packed.unpack(), self.bytes());
        }
        self.as_open_mut()
    }

    /// Packs the line if it is idle, and counts what it takes now.
    pub(super) fn settle(&mut self, room: &Room) {
        let Form::Open(open) = &mut self.form else {
            return;
        };
        let before = open.bytes;
        open.bytes = OPEN_BYTES + open.key.name().len() + open.line.bytes();
        if !open.is_to_flush
            && !open.is_to_reclaim
            && let Some(packed) = PackedLine::pack(&open.key, &open.line)
        {
            self.form = Form::Packed(packed);
        }
        // Wraps where it takes less than before, and so adds up.
        let more = self.bytes().wrapping_sub(before);
        room.used.fetch_add(more, Ordering::Relaxed);
    }
}
