//! What people define by name, and shards have to hear of: queues, and namespaces of the cache.
//!
//! Invariants: an id is given once and never again; a name stands for at most one thing, and is free after a
//! deletion only once every shard has heard of that; what has a manager is changed by nobody else; and what is
//! repeated changes nothing.
//!
//! Applying reads nothing of another shard, so each definition is *told* to the data shards that need it. A
//! change is remembered as untold until all of them have it: whoever made it tells them, and the meta shard's
//! leader does if that node dies.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use super::reply::{MetaRefusal, MetaReply};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds},
    types::{
        name::Name,
        number::LAST_COUNT,
        page::{MAX_PAGE, Page},
    },
};

/// Longest name of who manages something, in bytes: the kind, namespace and name of a Kubernetes object.
pub const MAX_MANAGER_BYTES: usize = 512;
/// The revision that says of a deletion that all shards have heard of it: no definition has it.
pub const ENDED: u64 = 0;
/// By how much ids and revisions are raised in a successor: more changes than a survivor can have missed.
const GAP: u64 = 1 << 20;

/// What stands in a register. [`defined`] implements it.
pub(super) trait Defined: Clone + PartialEq + Encode + Decode {
    /// What tells it from all others, earlier ones too.
    type Id: Copy + Default + Ord + Encode + Decode;
    type Definition: PartialEq;
    /// A change that not every shard is known to have.
    type Untold;
    /// Most of them in a cluster.
    const MAX: usize;
    /// Their number, in errors.
    const COUNT: &'static str;

    fn new(
        id: Self::Id,
        name: Name,
        revision: u64,
        manager: String,
        definition: Self::Definition,
    ) -> Self;
    fn id(&self) -> Self::Id;
    fn name(&self) -> &Name;
    /// Of its definition: grows with every change of anything in the register.
    fn revision(&self) -> u64;
    /// Who alone may change it; empty: anybody.
    fn manager(&self) -> &str;
    fn definition(&self) -> &Self::Definition;
    /// An id that is so much greater.
    fn raise(id: Self::Id, by: u64) -> Self::Id;
    /// The same, as of another revision.
    fn at(self, revision: u64) -> Self;
    fn untold(id: Self::Id, record: Option<Self>) -> Self::Untold;
    fn reply(id: Self::Id, revision: u64) -> MetaReply;
    fn refusal(name: Name, why: Obstacle) -> MetaRefusal;
}

/// How one record refers to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reference<Id> {
    Id(Id),
    /// Whichever record has or gets this name.
    Name(Name),
}

/// What one kind of record adds to the rules of a register.
pub(super) trait Rules: Defined {
    /// True while it is checked for emptiness before its deletion: it cannot be changed, and stays untold.
    fn is_closed(&self) -> bool {
        false
    }

    /// The record that this one refers to; see [`Register::referring_to`].
    fn reference(&self) -> Option<Reference<Self::Id>> {
        None
    }

    /// Whether the record of this id, which may be a new one, may get this definition.
    fn check_definition(
        _all: &Register<Self>,
        _id: Self::Id,
        _definition: &Self::Definition,
    ) -> Result<(), MetaRefusal> {
        Ok(())
    }

    fn check_deletion(&self, _all: &Register<Self>) -> Result<(), MetaRefusal> {
        Ok(())
    }

    fn check_decoded(&self) -> Result<(), DecodeError> {
        Ok(())
    }
}

/// Why a name cannot be defined or deleted.
pub(super) enum Obstacle {
    Leaving,
    TooMany,
    Missing,
    Exists,
    /// Only this manager may.
    Managed(String),
}

/// Declares a record and its untold change, and names the variants of [`MetaReply`] and [`MetaRefusal`] that speak of it.
macro_rules! defined {
    (
        $(#[$doc:meta])+
        $record:ident { $id:ident: $id_type:ident, definition: $definition:ty },
        untold: $untold:ident,
        max: ($max:ident, $count:literal),
        reply: $reply:ident,
        refusals: [$leaving:ident, $too_many:ident, $missing:ident, $exists:ident, $managed:ident],
    ) => {
        $(#[$doc])+
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $record {
            /// Its id, for as long as it exists.
            pub $id: $id_type,
            /// Its name.
            pub name: Name,
            /// Of its definition: grows with every change of any record of its kind.
            pub revision: u64,
            /// Who alone may change it, such as a Kubernetes object; empty: anybody.
            pub manager: String,
            /// What it is.
            pub definition: $definition,
        }

        /// A change that not every shard is known to have.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $untold {
            /// What has changed.
            pub $id: $id_type,
            /// Its record; none if it was deleted.
            pub record: Option<$record>,
        }

        fields!($record { $id, name, revision, manager, definition });
        fields!($untold { $id, record });

        impl Defined for $record {
            type Id = $id_type;
            type Definition = $definition;
            type Untold = $untold;
            const MAX: usize = $max;
            const COUNT: &'static str = $count;

            fn new($id: $id_type, name: Name, revision: u64, manager: String, definition: $definition) -> Self {
                Self { $id, name, revision, manager, definition }
            }
            fn id(&self) -> $id_type { self.$id }
            fn name(&self) -> &Name { &self.name }
            fn revision(&self) -> u64 { self.revision }
            fn manager(&self) -> &str { &self.manager }
            fn definition(&self) -> &$definition { &self.definition }
            fn raise(id: $id_type, by: u64) -> $id_type { $id_type(id.0.saturating_add(by)) }
            fn at(self, revision: u64) -> Self { Self { revision, ..self } }
            fn untold($id: $id_type, record: Option<Self>) -> $untold { $untold { $id, record } }
            fn reply($id: $id_type, revision: u64) -> MetaReply { MetaReply::$reply { $id, revision } }
            fn refusal(name: Name, why: Obstacle) -> MetaRefusal {
                match why {
                    Obstacle::Leaving => MetaRefusal::$leaving { name },
                    Obstacle::TooMany => MetaRefusal::$too_many { limit: $max },
                    Obstacle::Missing => MetaRefusal::$missing { name },
                    Obstacle::Exists => MetaRefusal::$exists { name },
                    Obstacle::Managed(by) => MetaRefusal::$managed { name, by },
                }
            }
        }
    };
}
pub(super) use defined;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Register<R: Defined> {
    records: BTreeMap<R::Id, R>,
    last: R::Id,
    revision: u64,
    /// What not every shard has heard of. A deletion is among them with the name that it frees: a node that does not
    /// know of it would put what is meant for the next thing of this name into the last one.
    untold: BTreeMap<R::Id, Option<Name>>,
    /// Those that are taken. Derived.
    names: BTreeMap<Name, R::Id>,
    /// Each reference, with the record that has it. Derived.
    references: BTreeSet<(Reference<R::Id>, R::Id)>,
}

impl<R: Defined> Default for Register<R> {
    fn default() -> Self {
        Self {
            records: BTreeMap::new(),
            last: R::Id::default(),
            revision: 0,
            untold: BTreeMap::new(),
            names: BTreeMap::new(),
            references: BTreeSet::new(),
        }
    }
}

impl<R: Rules> Register<R> {
    /// How many names are taken.
    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    /// The greatest id that was given.
    pub(super) const fn last(&self) -> R::Id {
        self.last
    }

    /// Of the last change.
    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn by_name(&self, name: &Name) -> Option<&R> {
        self.records.get(self.names.get(name)?)
    }

    pub(super) fn by_id(&self, id: R::Id) -> Option<&R> {
        self.records.get(&id)
    }

    /// The id of what had a name that is not free yet.
    pub(super) fn leaving(&self, name: &Name) -> Option<R::Id> {
        let id = self.names.get(name)?;
        (!self.records.contains_key(id)).then_some(*id)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &R> {
        self.records.values()
    }

    /// The records with this reference and an id above `after`, by id.
    pub(super) fn referring_to(
        &self,
        target: Reference<R::Id>,
        after: R::Id,
    ) -> impl Iterator<Item = &R> {
        let from = Bound::Excluded((target.clone(), after));
        self.references
            .range((from, Bound::Unbounded))
            .take_while(move |(reference, _)| *reference == target)
            .filter_map(|(_, id)| self.records.get(id))
    }

    fn insert(&mut self, record: R) {
        let id = record.id();
        self.take(id);
        self.references
            .extend(record.reference().map(|target| (target, id)));
        self.names.insert(record.name().clone(), id);
        self.records.insert(id, record);
    }

    /// Removes a record, but not its name.
    fn take(&mut self, id: R::Id) -> Option<R> {
        let record = self.records.remove(&id)?;
        if let Some(target) = record.reference() {
            self.references.remove(&(target, id));
        }
        Some(record)
    }

    /// Puts what `record` makes of the next revision in the place of the one with its id.
    pub(super) fn put(&mut self, record: impl FnOnce(u64) -> R) -> u64 {
        self.revision += 1;
        let record = record(self.revision);
        let id = record.id();
        self.last = self.last.max(id);
        self.untold.insert(id, None);
        self.insert(record);
        self.revision
    }

    /// Adds a record of a backup as it is; whoever restores it tells the shards. False if its id or name is taken,
    /// or there is no room.
    pub(super) fn import(&mut self, record: R) -> bool {
        let is_free = self.by_id(record.id()).is_none() && !self.names.contains_key(record.name());
        let fits = self.len() < R::MAX && record.revision() <= LAST_COUNT / 2;
        if !is_free || !fits || !self.reserve(record.id()) {
            return false;
        }
        self.revision = self.revision.max(record.revision());
        self.insert(record);
        true
    }

    /// Forgets all records at once, and gives no id up to `last` any more. The caller sees to it that the shards do too.
    pub(super) fn clear(&mut self, last: R::Id) {
        *self = Self {
            last: self.last.max(last),
            revision: self.revision + 1,
            ..Self::default()
        };
    }

    /// Gives no id up to this one any more. False if that would leave too few.
    pub(super) fn reserve(&mut self, id: R::Id) -> bool {
        let leaves_enough = id <= R::raise(R::Id::default(), LAST_COUNT / 2);
        if leaves_enough {
            self.last = self.last.max(id);
        }
        leaves_enough
    }

    /// Makes a record, or changes the one whose definition has the `expected` revision.
    pub(super) fn define(
        &mut self,
        name: Name,
        manager: String,
        definition: R::Definition,
        expected: Option<u64>,
    ) -> Result<MetaReply, MetaRefusal> {
        let present = self.by_name(&name);
        if present.is_some_and(R::is_closed) || self.leaving(&name).is_some() {
            return Err(R::refusal(name, Obstacle::Leaving));
        }
        if let Some(present) = present
            && *present.definition() == definition
            && present.manager() == manager
        {
            return Ok(R::reply(present.id(), present.revision()));
        }
        let id = match (present, expected) {
            (None, None) if self.len() >= R::MAX => {
                return Err(R::refusal(name, Obstacle::TooMany));
            }
            (None, None) => R::raise(self.last, 1),
            (None, Some(_)) => return Err(R::refusal(name, Obstacle::Missing)),
            (Some(_), None) => return Err(R::refusal(name, Obstacle::Exists)),
            (Some(present), Some(expected)) => {
                check_manager(present, &manager)?;
                let actual = present.revision();
                if actual != expected {
                    return Err(MetaRefusal::OtherRevision { expected, actual });
                }
                present.id()
            }
        };
        R::check_definition(self, id, &definition)?;
        let revision = self.put(|revision| R::new(id, name, revision, manager, definition));
        Ok(R::reply(id, revision))
    }

    /// Deletes a record. One that is gone already stays so.
    pub(super) fn delete(&mut self, id: R::Id, manager: &str) -> Result<MetaReply, MetaRefusal> {
        if let Some(record) = self.by_id(id) {
            check_manager(record, manager)?;
            record.check_deletion(self)?;
        }
        Ok(self.remove(id))
    }

    /// Takes one out. Its name stays taken until all shards have heard of it.
    pub(super) fn remove(&mut self, id: R::Id) -> MetaReply {
        if let Some(record) = self.take(id) {
            self.untold.insert(id, Some(record.name().clone()));
            self.revision += 1;
        }
        R::reply(id, self.revision)
    }

    /// All shards have heard of a definition of this revision; or of its end, if that is [`ENDED`].
    pub(super) fn told(&mut self, id: R::Id, revision: u64) -> MetaReply {
        let is_last = match self.records.get(&id) {
            Some(record) => !record.is_closed() && record.revision() <= revision,
            None => revision == ENDED,
        };
        if is_last && let Some(Some(name)) = self.untold.remove(&id) {
            self.names.remove(&name);
        }
        R::reply(id, revision)
    }

    /// Records by name, after one, as many as fit on a page.
    pub(super) fn page(&self, after: Option<&Name>, limit: u32) -> Page<R> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let ids = self.names.range::<Name, _>((from, Bound::Unbounded));
        let records = ids.filter_map(|(_, id)| self.records.get(id));
        Page::of(records.cloned(), limit)
    }

    /// The first changes that not every shard is known to have; without a record, what was deleted.
    pub(super) fn untold(&self, limit: u32) -> Vec<R::Untold> {
        let untold = self.untold.iter().take(limit.min(MAX_PAGE) as usize);
        untold
            .map(|(id, _)| R::untold(*id, self.records.get(id).cloned()))
            .collect()
    }

    /// That of a cluster that is made of what is left of this one. Its shards may have heard of less than this; or of
    /// more, which is lost here: they take none of that for what is defined from now on.
    pub(super) fn successor(&self) -> Self {
        let mut next = self.clone();
        next.last = R::raise(self.last, GAP);
        next.revision += GAP;
        let records = self.records.iter();
        let records = records.map(|(id, record)| (*id, record.clone().at(next.revision)));
        next.records = records.collect();
        next.untold
            .extend(self.records.keys().map(|id| (*id, None)));
        next
    }
}

/// Whether `manager` may change something.
pub(super) fn check_manager<R: Defined>(record: &R, manager: &str) -> Result<(), MetaRefusal> {
    if record.manager().is_empty() || record.manager() == manager {
        return Ok(());
    }
    let why = Obstacle::Managed(record.manager().to_owned());
    Err(R::refusal(record.name().clone(), why))
}

impl<R: Defined> Encode for Register<R> {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.records.encode_into(out);
        self.last.encode_into(out);
        self.revision.encode_into(out);
        self.untold.encode_into(out);
    }
}

impl<R: Rules> Decode for Register<R> {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut register = Self {
            records: Decode::decode_from(input)?,
            last: Decode::decode_from(input)?,
            revision: Decode::decode_from(input)?,
            untold: Decode::decode_from(input)?,
            names: BTreeMap::new(),
            references: BTreeSet::new(),
        };
        let highest = R::raise(R::Id::default(), LAST_COUNT);
        if register.last > highest || register.revision > LAST_COUNT {
            return Err(DecodeError::Inconsistent {
                what: "a register has counted further than any can",
            });
        }
        for (id, record) in &register.records {
            let is_sound = *id == record.id()
                && *id <= register.last
                && record.revision() <= register.revision;
            let first = register.names.insert(record.name().clone(), *id).is_none();
            register
                .references
                .extend(record.reference().map(|target| (target, *id)));
            if !is_sound || !first {
                return Err(DecodeError::Inconsistent {
                    what: "a definition contradicts its register",
                });
            }
        }
        for (id, freed) in &register.untold {
            let is_sound = freed.is_none() == register.records.contains_key(id);
            let names = &mut register.names;
            let is_first = |name: &Name| names.insert(name.clone(), *id).is_none();
            if !is_sound || !freed.as_ref().is_none_or(is_first) {
                return Err(DecodeError::Inconsistent {
                    what: "a change that shards are to be told of contradicts the register",
                });
            }
        }
        check_bounds(R::COUNT, register.len() as u64, 0, R::MAX as u64)?;
        register.records().try_for_each(R::check_decoded)?;
        Ok(register)
    }
}
