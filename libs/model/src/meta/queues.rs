//! The queues of the cluster: their names, ids and definitions.
//!
//! Invariants: as those of [`Register`]; and messages that are given up never go round in a circle.

use super::{
    register::{Defined, Obstacle, Reference, Register, Rules, check_manager, defined},
    reply::{MetaRefusal, MetaReply},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields},
    queue::{Definition, id::QueueId},
    types::{
        name::Name,
        page::{MAX_PAGE, Page},
    },
};

/// Most queues of a cluster: some 300 bytes each, in the meta shard's memory and in each of its snapshots.
pub const MAX_QUEUES: usize = 100_000;

defined! {
    /// What the cluster knows of a queue. Its definition names no shard's partitions.
    QueueRecord { queue: QueueId, definition: Definition },
    untold: Untold,
    max: (MAX_QUEUES, "number of queues"),
    reply: Queue,
    refusals: [QueueLeaving, TooManyQueues, NoSuchQueue, QueueExists, QueueManaged],
}

pub(super) type QueueTable = Register<QueueRecord>;

impl Rules for QueueRecord {
    fn is_closed(&self) -> bool {
        self.definition.closed
    }

    fn reference(&self) -> Option<Reference<QueueId>> {
        if let Some(queue) = self.definition.dead_letter {
            return Some(Reference::Id(queue));
        }
        let detached = self.definition.labels.detached_dead_letter()?;
        Name::new(detached.queue).ok().map(Reference::Name)
    }

    fn check_definition(
        all: &QueueTable,
        queue: QueueId,
        definition: &Definition,
    ) -> Result<(), MetaRefusal> {
        if let Some(partitions) = all.by_id(queue).map(|it| it.definition.partitions)
            && partitions != definition.partitions
        {
            return Err(MetaRefusal::FixedPartitions { partitions });
        }
        all.check_dead_letter(queue, definition.dead_letter)
    }

    fn check_deletion(&self, all: &QueueTable) -> Result<(), MetaRefusal> {
        if self.definition.deletion_protection {
            let name = self.name.clone();
            return Err(MetaRefusal::QueueProtected { name });
        }
        let user = all
            .referring_to(Reference::Id(self.queue), QueueId::default())
            .next();
        match user {
            Some(user) => Err(MetaRefusal::IsDeadLetter {
                name: self.name.clone(),
                of: user.name.clone(),
            }),
            None => Ok(()),
        }
    }

    fn check_decoded(&self) -> Result<(), DecodeError> {
        if self.definition.hosted.is_empty() {
            return Ok(());
        }
        Err(DecodeError::Inconsistent {
            what: "a queue's definition names one shard's partitions",
        })
    }
}

impl QueueTable {
    pub(super) fn dead_letter_sources(&self, name: &Name, after: QueueId) -> Page<QueueRecord> {
        let attached = self.by_name(name).map(|record| Reference::Id(record.queue));
        let references = attached.into_iter().chain([Reference::Name(name.clone())]);
        // One more than a page shows that there are more.
        let mut sources: Vec<_> = references
            .flat_map(|target| self.referring_to(target, after).take(MAX_PAGE as usize + 1))
            .collect();
        sources.sort_unstable_by_key(|source| source.queue);
        Page::of(sources.into_iter().cloned(), MAX_PAGE)
    }

    /// A queue takes no more messages, until [`Self::conclude`] says what becomes of it. One that is gone stays so.
    pub(super) fn close(
        &mut self,
        queue: QueueId,
        manager: &str,
    ) -> Result<MetaReply, MetaRefusal> {
        let Some(record) = self.by_id(queue).cloned() else {
            return Ok(self.remove(queue));
        };
        check_manager(&record, manager)?;
        record.check_deletion(self)?;
        let revision = if record.definition.closed {
            record.revision
        } else {
            self.set_closed(record, true)
        };
        Ok(MetaReply::Queue { queue, revision })
    }

    /// A queue was closed by this revision, and every shard has been asked since: it is deleted if it is empty, and
    /// takes messages again if not. If it has changed since, it stays as it is.
    pub(super) fn conclude(
        &mut self,
        queue: QueueId,
        closed_by: u64,
        is_empty: bool,
    ) -> Result<MetaReply, MetaRefusal> {
        let record = self.by_id(queue).cloned();
        if is_empty && record.is_none() {
            return Ok(self.remove(queue));
        }
        let is_meant =
            |record: &QueueRecord| record.definition.closed && record.revision == closed_by;
        let Some(record) = record.filter(is_meant) else {
            return Err(MetaRefusal::OtherRevision {
                expected: closed_by,
                actual: self.revision(),
            });
        };
        if is_empty {
            return Ok(self.remove(queue));
        }
        let revision = self.set_closed(record, false);
        Ok(MetaReply::Queue { queue, revision })
    }

    fn set_closed(&mut self, mut record: QueueRecord, closed: bool) -> u64 {
        record.definition.closed = closed;
        self.put(|revision| QueueRecord { revision, ..record })
    }

    /// Follows the dead-letter queues from one on.
    fn check_dead_letter(
        &self,
        queue: QueueId,
        dead_letter: Option<QueueId>,
    ) -> Result<(), MetaRefusal> {
        let mut next = dead_letter;
        while let Some(id) = next {
            if id == queue {
                return Err(MetaRefusal::DeadLetterCycle);
            }
            let record = self.by_id(id);
            let record = record.ok_or(MetaRefusal::NoSuchDeadLetter { queue: id })?;
            if record.definition.closed {
                let name = record.name.clone();
                return Err(MetaRefusal::QueueLeaving { name });
            }
            // There is no circle without the queue that changes, so this ends.
            next = record.definition.dead_letter;
        }
        Ok(())
    }
}
