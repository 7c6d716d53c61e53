//! Decides what the restored queues and namespaces are, from the backup and from what has their names now.
//!
//! Invariants: what has a manager keeps it, and its settings. No protection is lost. No restored namespace has a Redis
//! behind it, because that Redis holds later values, or those of another namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lockstep_model::{
    backup::{BackupId, PartialCommand, Provenance, Replacement, Resource, RestoreId},
    cache::{id::NamespaceId, store::WritePolicy},
    meta::{NamespaceRecord, QueueRecord},
    name::Name,
    queue::id::QueueId,
};

use super::{
    aborted, present,
    selection::{Chosen, Saved},
};
use crate::{
    error::{fault::Fault, reason::Reason},
    service::{
        cache::scan,
        context::NodeContext,
        queues::{definitions, restored},
    },
};

/// The revision of a staged definition: below any that the meta shard gives.
const STAGED: u64 = 0;

/// What is to be restored.
pub(super) struct Plan {
    backup: BackupId,
    saved: Saved,
}

/// What a commit would make of it now.
#[derive(Default)]
pub(super) struct Records {
    pub(super) queues: Vec<Replacement<QueueRecord>>,
    pub(super) namespaces: Vec<Replacement<NamespaceRecord>>,
    /// The names of the queues whose dead-letter queue is missing.
    pub(super) without_dead_letter_queue: Vec<String>,
    replaced_queues: Vec<QueueRecord>,
    replaced_namespaces: Vec<NamespaceRecord>,
}

impl Plan {
    /// Leaves out what was restored before, and refuses what holds data.
    pub(super) async fn new(
        node: &NodeContext,
        backup: BackupId,
        all: Saved,
    ) -> Result<Self, Fault> {
        let mut plan = Self {
            backup,
            saved: Saved::default(),
        };
        for chosen in all.queues {
            if let Some(present) = definitions::of_name(node, &chosen.name).await? {
                if plan.has_queue(node, &chosen, &present).await? {
                    continue;
                }
                present::check_no_messages(node, &present).await?;
            }
            plan.saved.queues.push(chosen);
        }
        for chosen in all.namespaces {
            check_redis(&chosen)?;
            if let Some(present) = present::namespace(node, &chosen.name).await? {
                if plan.has_namespace(node, &chosen, &present).await? {
                    continue;
                }
                present::check_no_keys(node, &present).await?;
            }
            plan.saved.namespaces.push(chosen);
        }
        Ok(plan)
    }

    const fn provenance(&self, saved: Resource) -> Provenance {
        let backup = self.backup;
        Provenance { backup, saved }
    }

    /// True if the present queue was restored from this very one.
    async fn has_queue(
        &self,
        node: &NodeContext,
        chosen: &Chosen<QueueRecord>,
        present: &QueueRecord,
    ) -> Result<bool, Fault> {
        let found = restored::provenance(node, Resource::Queue(present.queue)).await?;
        Ok(found == Some(self.provenance(Resource::Queue(chosen.saved.queue))))
    }

    async fn has_namespace(
        &self,
        node: &NodeContext,
        chosen: &Chosen<NamespaceRecord>,
        present: &NamespaceRecord,
    ) -> Result<bool, Fault> {
        let found = restored::provenance(node, Resource::Namespace(present.namespace)).await?;
        Ok(found == Some(self.provenance(Resource::Namespace(chosen.saved.namespace))))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.saved.queues.is_empty() && self.saved.namespaces.is_empty()
    }

    /// Where a follow-up of the saved queue `source` goes that was waiting for `target`. A copy under another name publishes
    /// nothing into a queue that serves, because the original has done so, or will.
    pub(super) fn follow_up_queue(&self, source: Resource, target: &Name) -> Option<Name> {
        let mut queues = self.saved.queues.iter();
        if let Some(chosen) = queues.clone().find(|it| it.saved.name == *target) {
            return Some(chosen.name.clone());
        }
        let source = queues.find(|it| Resource::Queue(it.saved.queue) == source)?;
        (source.name == source.saved.name).then(|| target.clone())
    }

    pub(super) fn requires_encryption(&self) -> bool {
        let Saved { queues, namespaces } = &self.saved;
        queues
            .iter()
            .any(|it| it.saved.definition.require_encryption)
            || namespaces
                .iter()
                .any(|it| it.saved.definition.require_encryption)
    }

    pub(super) fn begin(&self, nonce: u64) -> PartialCommand {
        let Saved { queues, namespaces } = &self.saved;
        PartialCommand::Begin {
            nonce,
            queues: queues.iter().map(|it| it.name.clone()).collect(),
            namespaces: namespaces.iter().map(|it| it.name.clone()).collect(),
        }
    }

    /// The staged id for each of the backup.
    pub(super) fn ids(&self, staged: &BTreeMap<Resource, Name>) -> BTreeMap<Resource, Resource> {
        let Saved { queues, namespaces } = &self.saved;
        let pairs = staged.iter().filter_map(|(id, name)| {
            let saved = match id {
                Resource::Queue(_) => {
                    Resource::Queue(queues.iter().find(|it| it.name == *name)?.saved.queue)
                }
                Resource::Namespace(_) => {
                    let chosen = namespaces.iter().find(|it| it.name == *name)?;
                    Resource::Namespace(chosen.saved.namespace)
                }
            };
            Some((saved, *id))
        });
        pairs.collect()
    }

    /// Looks all names up, and checks that they hold nothing.
    pub(super) async fn records(
        &self,
        node: &Arc<NodeContext>,
        ids: &BTreeMap<Resource, Resource>,
    ) -> Result<Records, Fault> {
        let mut records = Records::default();
        for chosen in &self.saved.queues {
            let saved = Resource::Queue(chosen.saved.queue);
            let present = definitions::of_name(node, &chosen.name).await?;
            let Some(Resource::Queue(id)) = ids.get(&saved) else {
                return Err(aborted());
            };
            if let Some(present) = &present
                && self.has_queue(node, chosen, present).await?
            {
                return Err(aborted());
            }
            let dead_letter = self.dead_letter(node, chosen, ids).await?;
            let record = queue(chosen, *id, dead_letter, present.as_ref());
            if chosen.dead_letter.is_some() && dead_letter.is_none() && record.manager.is_empty() {
                records
                    .without_dead_letter_queue
                    .push(chosen.name.to_string());
            }
            records.queues.push(Replacement {
                record,
                provenance: self.provenance(saved),
                expected: present.as_ref().map(|it| it.revision),
            });
            records.replaced_queues.extend(present);
        }
        for chosen in &self.saved.namespaces {
            let saved = Resource::Namespace(chosen.saved.namespace);
            let present = present::namespace(node, &chosen.name).await?;
            let Some(Resource::Namespace(id)) = ids.get(&saved) else {
                return Err(aborted());
            };
            if let Some(present) = &present {
                if self.has_namespace(node, chosen, present).await? {
                    return Err(aborted());
                }
                if let WritePolicy::BackLocal(delay) = present.definition.write_policy {
                    scan::write_back(node, present.namespace, delay).await?;
                }
            }
            records.namespaces.push(Replacement {
                record: namespace(chosen, *id, present.as_ref()),
                provenance: self.provenance(saved),
                expected: present.as_ref().map(|it| it.revision),
            });
            records.replaced_namespaces.extend(present);
        }
        records.check_empty(node).await?;
        Ok(records)
    }

    /// The queue that has the name of a chosen one's dead-letter queue after the commit.
    async fn dead_letter(
        &self,
        node: &NodeContext,
        chosen: &Chosen<QueueRecord>,
        ids: &BTreeMap<Resource, Resource>,
    ) -> Result<Option<QueueId>, Fault> {
        let Some(name) = chosen.dead_letter.as_ref().filter(|it| **it != chosen.name) else {
            return Ok(None);
        };
        let target = self.saved.queues.iter().find(|it| it.name == *name);
        if let Some(Resource::Queue(id)) =
            target.and_then(|it| ids.get(&Resource::Queue(it.saved.queue)))
        {
            return Ok(Some(*id));
        }
        Ok(definitions::of_name(node, name).await?.map(|it| it.queue))
    }
}

/// Refuses to let a part of a Redis's keys pass for the namespace itself.
fn check_redis(chosen: &Chosen<NamespaceRecord>) -> Result<(), Fault> {
    let name = &chosen.name;
    if chosen.saved.definition.redis.is_none() || chosen.saved.name != *name {
        return Ok(());
    }
    let words = format!(
        "must give {name} another name, because a Redis is behind it, and the backup has only some of its keys. To get all \
         of them back, create the namespace again with that Redis"
    );
    Err(Fault::invalid("selection.namespaces", words))
}

fn queue(
    chosen: &Chosen<QueueRecord>,
    queue: QueueId,
    dead_letter: Option<QueueId>,
    present: Option<&QueueRecord>,
) -> QueueRecord {
    let mut definition = chosen.saved.definition.clone();
    definition.dead_letter = dead_letter;
    if let Some(present) = present {
        if !present.manager.is_empty() {
            definition.clone_from(&present.definition);
            // The messages of a key stay in their partition.
            definition.partitions = chosen.saved.definition.partitions;
        }
        definition.require_encryption |= present.definition.require_encryption;
        definition.deletion_protection |= present.definition.deletion_protection;
    }
    definition.closed = false;
    QueueRecord {
        queue,
        name: chosen.name.clone(),
        revision: STAGED,
        manager: present.map(|it| it.manager.clone()).unwrap_or_default(),
        definition,
    }
}

fn namespace(
    chosen: &Chosen<NamespaceRecord>,
    namespace: NamespaceId,
    present: Option<&NamespaceRecord>,
) -> NamespaceRecord {
    let mut definition = chosen.saved.definition.clone();
    if let Some(present) = present {
        if !present.manager.is_empty() {
            definition.clone_from(&present.definition);
        }
        definition.require_encryption |= present.definition.require_encryption;
        definition.deletion_protection |= present.definition.deletion_protection;
    }
    definition.redis = None;
    NamespaceRecord {
        namespace,
        name: chosen.name.clone(),
        revision: STAGED,
        manager: present.map(|it| it.manager.clone()).unwrap_or_default(),
        definition,
    }
}

impl Records {
    /// What the shards go by until they hear of the commit. Nothing is delivered until then, so no dead letter misses its way.
    pub(super) fn for_staging(&self) -> (Vec<QueueRecord>, Vec<NamespaceRecord>) {
        let mut queues: Vec<_> = self.queues.iter().map(|it| it.record.clone()).collect();
        for record in &mut queues {
            record.definition.paused = true;
        }
        let namespaces = self.namespaces.iter().map(|it| it.record.clone());
        (queues, namespaces.collect())
    }

    fn namespace(&self, id: NamespaceId) -> Option<&NamespaceRecord> {
        let mut records = self.namespaces.iter().map(|it| &it.record);
        records.find(|it| it.namespace == id)
    }

    pub(super) fn name_of(&self, resource: Resource) -> Option<&Name> {
        match resource {
            Resource::Queue(id) => {
                let mut records = self.queues.iter().map(|it| &it.record);
                records.find(|it| it.queue == id).map(|it| &it.name)
            }
            Resource::Namespace(id) => self.namespace(id).map(|it| &it.name),
        }
    }

    pub(super) fn is_in_one_shard(&self, id: NamespaceId) -> bool {
        self.namespace(id).is_some_and(|it| it.definition.one_shard)
    }

    /// Checks that no manager has come meanwhile whose namespace keeps or writes its keys otherwise.
    pub(super) fn check_fits(&self, staged: &Self) -> Result<(), Fault> {
        let layout = |it: &Replacement<NamespaceRecord>| {
            let definition = &it.record.definition;
            (definition.one_shard, definition.may_delay_writes())
        };
        let mut pairs = self.namespaces.iter().zip(&staged.namespaces);
        let Some((changed, _)) = pairs.find(|(now, before)| layout(now) != layout(before)) else {
            return Ok(());
        };
        let name = &changed.record.name;
        let words = format!(
            "nothing was restored, because namespace {name} has changed meanwhile: repeat the restore"
        );
        Err(Fault::failed(Reason::RestoreUnfinished, words))
    }

    /// What has the names now.
    pub(super) fn replaced(&self) -> BTreeSet<Resource> {
        let queues = self.replaced_queues.iter();
        let namespaces = self.replaced_namespaces.iter();
        let queues = queues.map(|it| Resource::Queue(it.queue));
        queues
            .chain(namespaces.map(|it| Resource::Namespace(it.namespace)))
            .collect()
    }

    pub(super) async fn check_empty(&self, node: &NodeContext) -> Result<(), Fault> {
        for record in &self.replaced_queues {
            present::check_no_messages(node, record).await?;
        }
        for record in &self.replaced_namespaces {
            present::check_no_keys(node, record).await?;
        }
        Ok(())
    }

    pub(super) fn commit(&self, restore: RestoreId) -> PartialCommand {
        PartialCommand::Commit {
            restore,
            queues: self.queues.clone(),
            namespaces: self.namespaces.clone(),
        }
    }
}
