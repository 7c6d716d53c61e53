//! The meta shard's part in partial restores: it decides whether each is committed or aborted.
//!
//! Invariants: a commit replaces only the very definitions that its node has seen, and all of them or none. What a restore
//! leaves unused is remembered until the data shards have removed it.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields},
    meta::{
        Founded, Meta, NamespaceRecord, QueueRecord,
        backup::{
            MAX_RESTORES, PartialCommand, PartialRestore, Provenance, Replacement, Resource,
            RestoreId,
        },
        queues::QueueTable,
        register::{ENDED, Obstacle, Reference, Register, Rules},
        reply::{MetaRefusal, Refusal},
    },
    queue::id::QueueId,
    types::name::Name,
};

/// By how much ids of restores are raised in a successor: more than a survivor can have missed.
const GAP: u64 = 1 << 20;

/// The table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::meta) struct PartialRestores {
    last: RestoreId,
    restores: BTreeMap<RestoreId, PartialRestore>,
    /// Lets a repetition change nothing, even after consumers have emptied a queue. Each commit drops what was deleted.
    provenances: BTreeMap<Resource, Provenance>,
}

fields!(PartialRestores {
    last,
    restores: count_within("number of partial restores", 0..=MAX_RESTORES),
    provenances
});

impl PartialRestores {
    /// The name that something staged is to get.
    pub(in crate::meta) fn name_of(&self, resource: Resource) -> Option<&Name> {
        let mut all = self.restores.values();
        all.find_map(|restore| staged(restore)?.get(&resource))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.restores.is_empty()
    }

    /// That of a cluster whose data shards may have ended restores which this state has not heard of.
    pub(in crate::meta) fn successor(&self) -> Self {
        let mut next = self.clone();
        // A table that was never used keeps out of the snapshot.
        if next.last.0 > 0 {
            next.last.0 = next.last.0.saturating_add(GAP);
        }
        next
    }
}

const fn staged(restore: &PartialRestore) -> Option<&BTreeMap<Resource, Name>> {
    match restore {
        PartialRestore::Running { staged, .. } => Some(staged),
        PartialRestore::Ended { .. } => None,
    }
}

fn abort(restore: &mut PartialRestore) {
    if let Some(staged) = staged(restore) {
        let unused = staged.keys().copied().collect();
        *restore = PartialRestore::Ended { unused };
    }
}

fn malformed(what: &str) -> Refusal {
    let what = what.to_owned();
    Refusal::Malformed { what }
}

impl Meta {
    /// The partial restores that some shard may still have to hear of.
    #[must_use]
    pub fn partial_restores(&self) -> BTreeMap<RestoreId, PartialRestore> {
        let table = self.founded.as_ref().map(|it| &it.partial.restores);
        table.cloned().unwrap_or_default()
    }

    pub(crate) fn provenance(&self, resource: Resource) -> Option<Provenance> {
        let table = &self.founded.as_ref()?.partial;
        table.provenances.get(&resource).copied()
    }
}

impl Founded {
    pub(super) fn apply_partial(&mut self, command: PartialCommand) -> Result<(), Refusal> {
        let restores = &mut self.partial.restores;
        match command {
            PartialCommand::Begin {
                nonce,
                queues,
                namespaces,
            } => return self.begin_partial(nonce, &queues, &namespaces),
            PartialCommand::KeepAlive(id) => {
                if let Some(PartialRestore::Running { keep_alives, .. }) = restores.get_mut(&id) {
                    *keep_alives = keep_alives.saturating_add(1);
                }
            }
            PartialCommand::Commit {
                restore,
                queues,
                namespaces,
            } => return self.commit_partial(restore, queues, namespaces),
            PartialCommand::Abort(id) => restores.get_mut(&id).into_iter().for_each(abort),
            PartialCommand::Forget(id) => {
                restores.retain(|other, restore| *other != id || staged(restore).is_some());
            }
            PartialCommand::Load { .. } | PartialCommand::Fence { .. } => {
                return Err(malformed("the meta shard holds no data"));
            }
        }
        Ok(())
    }

    fn begin_partial(
        &mut self,
        nonce: u64,
        queues: &BTreeSet<Name>,
        namespaces: &BTreeSet<Name>,
    ) -> Result<(), Refusal> {
        let is_own = |restore: &PartialRestore| matches!(restore, PartialRestore::Running { nonce: own, .. } if *own == nonce);
        if self.partial.restores.values().any(is_own) {
            return Ok(());
        }
        let is_full = self.partial.restores.len() >= MAX_RESTORES;
        if is_full || self.is_importing() || self.fence.is_some() {
            return Err(MetaRefusal::RestoreUnfinished.into());
        }
        let is_wanted = |(resource, name): (&Resource, &Name)| match resource {
            Resource::Queue(_) => queues.contains(name),
            Resource::Namespace(_) => namespaces.contains(name),
        };
        let mut ids = BTreeMap::new();
        for name in queues {
            ids.insert(Resource::Queue(next_id(&mut self.queues)?), name.clone());
        }
        for name in namespaces {
            let id = next_id(&mut self.namespaces)?;
            ids.insert(Resource::Namespace(id), name.clone());
        }
        let others = self.partial.restores.values_mut();
        others
            .filter(|other| staged(other).is_some_and(|it| it.iter().any(is_wanted)))
            .for_each(abort);
        let restore = PartialRestore::Running {
            nonce,
            staged: ids,
            keep_alives: 0,
        };
        self.partial.last = self.partial.last.next();
        self.partial.restores.insert(self.partial.last, restore);
        Ok(())
    }

    fn commit_partial(
        &mut self,
        id: RestoreId,
        mut queues: Vec<Replacement<QueueRecord>>,
        namespaces: Vec<Replacement<NamespaceRecord>>,
    ) -> Result<(), Refusal> {
        let of_queues = queues.iter().map(|it| {
            (
                Resource::Queue(it.record.queue),
                &it.record.name,
                it.provenance,
            )
        });
        let of_namespaces = namespaces.iter().map(|it| {
            let resource = Resource::Namespace(it.record.namespace);
            (resource, &it.record.name, it.provenance)
        });
        let mut all: Vec<_> = of_queues.chain(of_namespaces).collect();
        all.sort_unstable_by_key(|(resource, ..)| *resource);
        let Some(staged) = self.partial.restores.get(&id).and_then(staged) else {
            let mut resources = all.iter().map(|(resource, ..)| resource);
            let is_repeated = resources.all(|it| self.partial.provenances.contains_key(it));
            return is_repeated
                .then_some(())
                .ok_or_else(|| MetaRefusal::RestoreUnfinished.into());
        };
        let names = all.iter().map(|(resource, name, _)| (resource, *name));
        if !names.eq(staged) || queues.iter().any(|it| it.record.check_decoded().is_err()) {
            return Err(malformed("a restore commits what it has not staged"));
        }
        let provenances: Vec<_> = all.into_iter().map(|(id, _, from)| (id, from)).collect();
        check_names(&self.queues, &queues)?;
        check_names(&self.namespaces, &namespaces)?;
        let successors = link_dead_letters(&self.queues, &mut queues)?;

        let mut unused = self.replace_queues(queues, &successors);
        for new in namespaces {
            if let Some(old) = replace(&mut self.namespaces, new.record) {
                self.declared.namespaces.remove(&old);
                unused.insert(Resource::Namespace(old));
            }
        }
        let table = &mut self.partial;
        table.restores.insert(id, PartialRestore::Ended { unused });
        table.provenances.extend(provenances);
        table.provenances.retain(|resource, _| match *resource {
            Resource::Queue(id) => self.queues.by_id(id).is_some(),
            Resource::Namespace(id) => self.namespaces.by_id(id).is_some(),
        });
        if let Some(whole) = &mut self.restore {
            whole.is_used = true;
        }
        Ok(())
    }

    /// Returns those that had the names before. Their subscriptions stay, because topics know queues by name.
    fn replace_queues(
        &mut self,
        queues: Vec<Replacement<QueueRecord>>,
        successors: &BTreeMap<QueueId, QueueId>,
    ) -> BTreeSet<Resource> {
        for new in queues {
            replace(&mut self.queues, new.record);
        }
        for (old, new) in successors {
            self.declared.queues.remove(old);
            let sources = self.queues.referring_to(Reference::Id(*old), QueueId(0));
            for mut source in sources.cloned().collect::<Vec<_>>() {
                source.definition.dead_letter = Some(*new);
                self.queues
                    .put(|revision| QueueRecord { revision, ..source });
            }
        }
        self.move_tasks
            .retain_sources(|id| !successors.contains_key(&id));
        successors.keys().copied().map(Resource::Queue).collect()
    }
}

fn next_id<R: Rules>(table: &mut Register<R>) -> Result<R::Id, Refusal> {
    let id = R::raise(table.last(), 1);
    let is_free = table.reserve(id);
    is_free
        .then_some(id)
        .ok_or_else(|| malformed("the cluster has used up its ids"))
}

/// Checks that each name stands for what the node has seen.
fn check_names<R: Rules>(table: &Register<R>, all: &[Replacement<R>]) -> Result<(), MetaRefusal> {
    let added = all.iter().filter(|new| new.expected.is_none()).count();
    for new in all {
        let name = new.record.name();
        let present = table.by_name(name);
        if present.is_some_and(R::is_closed) || table.leaving(name).is_some() {
            return Err(R::refusal(name.clone(), Obstacle::Leaving));
        }
        let actual = present.map(R::revision);
        if actual != new.expected {
            return Err(MetaRefusal::OtherRevision {
                expected: new.expected.unwrap_or(ENDED),
                actual: actual.unwrap_or(ENDED),
            });
        }
        if table.len() + added > R::MAX {
            return Err(R::refusal(name.clone(), Obstacle::TooMany));
        }
    }
    Ok(())
}

/// Has the new queues name no replaced one, and checks the way of their dead letters as it will be. Returns the successor of
/// each replaced queue.
fn link_dead_letters(
    table: &QueueTable,
    queues: &mut [Replacement<QueueRecord>],
) -> Result<BTreeMap<QueueId, QueueId>, MetaRefusal> {
    let successors: BTreeMap<_, _> = queues
        .iter()
        .filter_map(|new| Some((table.by_name(&new.record.name)?.queue, new.record.queue)))
        .collect();
    let target = |record: &QueueRecord| {
        let id = record.definition.dead_letter?;
        Some(successors.get(&id).copied().unwrap_or(id))
    };
    for new in queues.iter_mut() {
        new.record.definition.dead_letter = target(&new.record);
    }
    let staged: BTreeMap<_, _> = queues
        .iter()
        .map(|it| (it.record.queue, &it.record))
        .collect();
    for mut record in staged.values().copied() {
        let mut seen = BTreeSet::new();
        while let Some(queue) = target(record) {
            let next = staged.get(&queue).copied().or_else(|| table.by_id(queue));
            record = next.ok_or(MetaRefusal::NoSuchDeadLetter { queue })?;
            if record.definition.closed {
                let name = record.name.clone();
                return Err(MetaRefusal::QueueLeaving { name });
            }
            if !seen.insert(queue) {
                return Err(MetaRefusal::DeadLetterCycle);
            }
        }
    }
    Ok(successors)
}

/// Gives a record its name, and returns the id that had it. The name is free at once, because every shard has fenced that id.
fn replace<R: Rules>(table: &mut Register<R>, record: R) -> Option<R::Id> {
    let old = table.by_name(record.name()).map(R::id);
    if let Some(old) = old {
        table.remove(old);
        table.told(old, ENDED);
    }
    table.put(|revision| record.at(revision));
    old
}
