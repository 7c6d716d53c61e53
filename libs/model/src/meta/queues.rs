//! The queues of the cluster: their names, ids and definitions.
//!
//! Invariants: as those of [`Register`]; and messages that are given up never go round in a circle.

use super::{
    register::{Defined, Hindrance, Register, check_change, check_manager},
    reply::{MetaRefusal, MetaReply},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, fields},
    queue::{
        Definition,
        id::{QueueId, QueueName},
    },
    types::{name::Name, page::Page},
};

/// Most queues of a cluster: some 300 bytes each, in the meta shard's memory and in each of its snapshots.
pub const MAX_QUEUES: usize = 100_000;

/// What the cluster knows of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRecord {
    /// Its id, for as long as it exists.
    pub queue: QueueId,
    /// Its name.
    pub name: QueueName,
    /// Of its definition: grows with every change of any queue.
    pub revision: u64,
    /// Who alone may change it, such as a Kubernetes object; empty: anybody.
    pub manager: String,
    /// What it is. Names no shard's partitions.
    pub definition: Definition,
}

fields!(QueueRecord {
    queue,
    name,
    revision,
    manager,
    definition
});

impl Defined for QueueRecord {
    type Id = QueueId;

    fn id(&self) -> QueueId {
        self.queue
    }

    fn name(&self) -> &Name {
        &self.name
    }

    fn revision(&self) -> u64 {
        self.revision
    }

    fn manager(&self) -> &str {
        &self.manager
    }

    fn raise(id: QueueId, by: u64) -> QueueId {
        QueueId(id.0.saturating_add(by))
    }

    fn at(self, revision: u64) -> Self {
        Self { revision, ..self }
    }
}

/// A change that not every shard is known to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Untold {
    /// The queue.
    pub queue: QueueId,
    /// Its record; none if it was deleted.
    pub record: Option<QueueRecord>,
}

fields!(Untold { queue, record });

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct QueueTable(pub(super) Register<QueueRecord>);

impl QueueTable {
    /// Makes a queue, or changes the one whose definition has the `expected` revision.
    pub(super) fn define(
        &mut self,
        name: QueueName,
        manager: String,
        definition: Definition,
        expected: Option<u64>,
    ) -> Result<MetaReply, MetaRefusal> {
        let present = self.0.by_name(&name);
        let is_closed = present.is_some_and(|present| present.definition.closed);
        if is_closed || self.leaving(&name).is_some() {
            return Err(MetaRefusal::QueueLeaving { name });
        }
        if let Some(present) = present
            && present.definition == definition
            && present.manager == manager
        {
            let (queue, revision) = (present.queue, present.revision);
            return Ok(MetaReply::Queue { queue, revision });
        }
        let queue = match (present, expected) {
            (None, None) if self.0.len() >= MAX_QUEUES => {
                return Err(MetaRefusal::TooManyQueues { limit: MAX_QUEUES });
            }
            (None, None) => self.0.last().next(),
            (None, Some(_)) => return Err(MetaRefusal::NoSuchQueue { name }),
            (Some(_), None) => return Err(MetaRefusal::QueueExists { name }),
            (Some(present), Some(expected)) => {
                let may = check_change(present, &manager, expected);
                may.map_err(|why| refuse(present, expected, why))?;
                let partitions = present.definition.partitions;
                if partitions != definition.partitions {
                    return Err(MetaRefusal::FixedPartitions { partitions });
                }
                present.queue
            }
        };
        self.check_dead_letter(queue, definition.dead_letter)?;
        let revision = self.0.put(|revision| QueueRecord {
            queue,
            name,
            revision,
            manager,
            definition,
        });
        Ok(MetaReply::Queue { queue, revision })
    }

    /// Deletes a queue. One that is gone already stays so.
    pub(super) fn delete(
        &mut self,
        queue: QueueId,
        manager: &str,
    ) -> Result<MetaReply, MetaRefusal> {
        if let Some(record) = self.0.by_id(queue) {
            self.check_deletion(record, manager)?;
        }
        Ok(self.remove(queue))
    }

    fn remove(&mut self, queue: QueueId) -> MetaReply {
        self.0.remove(queue);
        let revision = self.0.revision();
        MetaReply::Queue { queue, revision }
    }

    fn check_deletion(&self, record: &QueueRecord, manager: &str) -> Result<(), MetaRefusal> {
        check_manager(record, manager).map_err(|why| refuse(record, 0, why))?;
        let mut others = self.0.records();
        let user = others.find(|other| other.definition.dead_letter == Some(record.queue));
        match user {
            Some(user) => Err(MetaRefusal::IsDeadLetter {
                name: record.name.clone(),
                of: user.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// A queue takes no more messages, until [`Self::conclude`] says what becomes of it. One that is gone stays so.
    pub(super) fn close(
        &mut self,
        queue: QueueId,
        manager: &str,
    ) -> Result<MetaReply, MetaRefusal> {
        let Some(record) = self.0.by_id(queue).cloned() else {
            return Ok(self.remove(queue));
        };
        self.check_deletion(&record, manager)?;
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
        let record = self.0.by_id(queue).cloned();
        if is_empty && record.is_none() {
            return Ok(self.remove(queue));
        }
        let is_meant =
            |record: &QueueRecord| record.definition.closed && record.revision == closed_by;
        let Some(record) = record.filter(is_meant) else {
            return Err(MetaRefusal::OtherRevision {
                expected: closed_by,
                actual: self.0.revision(),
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
        self.0.put(|revision| QueueRecord { revision, ..record })
    }

    /// All shards have heard of a queue's definition of this revision, or of its end. One that is closed is not
    /// finished with that.
    pub(super) fn told(&mut self, queue: QueueId, revision: u64) -> MetaReply {
        let record = self.0.by_id(queue);
        if record.is_none_or(|record| !record.definition.closed) {
            self.0.told(queue, revision);
        }
        MetaReply::Queue { queue, revision }
    }

    /// The queue that had a name, if that is not free again.
    pub(super) fn leaving(&self, name: &QueueName) -> Option<QueueId> {
        self.0.leaving(name)
    }

    pub(super) fn by_name(&self, name: &QueueName) -> Option<&QueueRecord> {
        self.0.by_name(name)
    }

    pub(super) fn by_id(&self, queue: QueueId) -> Option<&QueueRecord> {
        self.0.by_id(queue)
    }

    /// Records by name, after one, as many as fit on a page.
    pub(super) fn page(&self, after: Option<&QueueName>, limit: u32) -> Page<QueueRecord> {
        self.0.page(after, limit)
    }

    /// The first changes that not every shard is known to have.
    pub(super) fn untold(&self, limit: u32) -> Vec<Untold> {
        let untold = self.0.untold(limit);
        let untold = untold.map(|(queue, record)| Untold { queue, record });
        untold.collect()
    }

    /// That of a cluster that is made of what is left of this one.
    pub(super) fn successor(&self) -> Self {
        Self(self.0.successor())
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
            let record = self.0.by_id(id);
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

fn refuse(record: &QueueRecord, expected: u64, why: Hindrance) -> MetaRefusal {
    match why {
        Hindrance::Managed(by) => MetaRefusal::QueueManaged {
            name: record.name.clone(),
            by,
        },
        Hindrance::OtherRevision(actual) => MetaRefusal::OtherRevision { expected, actual },
    }
}

impl Encode for QueueTable {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.0.encode_into(out);
    }
}

impl Decode for QueueTable {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let register = Register::<QueueRecord>::decode_from(input)?;
        let count = register.len() as u64;
        check_bounds("number of queues", count, 0, MAX_QUEUES as u64)?;
        if register.records().all(|it| it.definition.hosted.is_empty()) {
            Ok(Self(register))
        } else {
            Err(DecodeError::Inconsistent {
                what: "a queue's definition names one shard's partitions",
            })
        }
    }
}
