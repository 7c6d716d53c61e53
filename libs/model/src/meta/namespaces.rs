//! The namespaces of the cache: their names, ids and definitions. Every data shard is told of each.
//!
//! Invariants: as those of [`Register`].

use super::{
    register::{Defined, Hindrance, Register, check_change, check_manager},
    reply::{MetaRefusal, MetaReply},
};
use crate::{
    cache::{
        id::{NamespaceId, NamespaceName},
        memory::Definition,
    },
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, fields},
    types::{name::Name, page::Page},
};

/// Most namespaces of a cluster: each is in the memory of every node.
pub const MAX_NAMESPACES: usize = 10_000;

/// What the cluster knows of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceRecord {
    /// Its id, for as long as it exists.
    pub namespace: NamespaceId,
    /// Its name.
    pub name: NamespaceName,
    /// Of its definition: grows with every change of any namespace.
    pub revision: u64,
    /// Who alone may change it, such as a Kubernetes object; empty: anybody.
    pub manager: String,
    /// What it is.
    pub definition: Definition,
}

fields!(NamespaceRecord {
    namespace,
    name,
    revision,
    manager,
    definition
});

impl Defined for NamespaceRecord {
    type Id = NamespaceId;

    fn id(&self) -> NamespaceId {
        self.namespace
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

    fn raise(id: NamespaceId, by: u64) -> NamespaceId {
        NamespaceId(id.0.saturating_add(by))
    }

    fn at(self, revision: u64) -> Self {
        Self { revision, ..self }
    }
}

/// A change that not every shard is known to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UntoldNamespace {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Its record; none if it was deleted.
    pub record: Option<NamespaceRecord>,
}

fields!(UntoldNamespace { namespace, record });

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NamespaceTable(pub(super) Register<NamespaceRecord>);

impl NamespaceTable {
    /// Makes a namespace, or changes the one whose definition has the `expected` revision.
    pub(super) fn define(
        &mut self,
        name: NamespaceName,
        manager: String,
        definition: Definition,
        expected: Option<u64>,
    ) -> Result<MetaReply, MetaRefusal> {
        if self.0.leaving(&name).is_some() {
            return Err(MetaRefusal::NamespaceLeaving { name });
        }
        let present = self.0.by_name(&name);
        if let Some(present) = present
            && present.definition == definition
            && present.manager == manager
        {
            let (namespace, revision) = (present.namespace, present.revision);
            return Ok(MetaReply::Namespace {
                namespace,
                revision,
            });
        }
        let namespace = match (present, expected) {
            (None, None) if self.0.len() >= MAX_NAMESPACES => {
                let limit = MAX_NAMESPACES;
                return Err(MetaRefusal::TooManyNamespaces { limit });
            }
            (None, None) => self.0.last().next(),
            (None, Some(_)) => return Err(MetaRefusal::NoSuchNamespace { name }),
            (Some(_), None) => return Err(MetaRefusal::NamespaceExists { name }),
            (Some(present), Some(expected)) => {
                let may = check_change(present, &manager, expected);
                may.map_err(|why| refuse(present, expected, why))?;
                present.namespace
            }
        };
        let revision = self.0.put(|revision| NamespaceRecord {
            namespace,
            name,
            revision,
            manager,
            definition,
        });
        Ok(MetaReply::Namespace {
            namespace,
            revision,
        })
    }

    /// Deletes a namespace. One that is gone already stays so.
    pub(super) fn delete(
        &mut self,
        namespace: NamespaceId,
        manager: &str,
    ) -> Result<MetaReply, MetaRefusal> {
        if let Some(record) = self.0.by_id(namespace) {
            check_manager(record, manager).map_err(|why| refuse(record, 0, why))?;
        }
        self.0.remove(namespace);
        let revision = self.0.revision();
        Ok(MetaReply::Namespace {
            namespace,
            revision,
        })
    }

    /// All shards have heard of a namespace's definition of this revision, or of its end.
    pub(super) fn told(&mut self, namespace: NamespaceId, revision: u64) -> MetaReply {
        self.0.told(namespace, revision);
        MetaReply::Namespace {
            namespace,
            revision,
        }
    }

    pub(super) fn by_name(&self, name: &NamespaceName) -> Option<&NamespaceRecord> {
        self.0.by_name(name)
    }

    /// Records by name, after one, as many as fit on a page.
    pub(super) fn page(&self, after: Option<&NamespaceName>, limit: u32) -> Page<NamespaceRecord> {
        self.0.page(after, limit)
    }

    /// The first changes that not every shard is known to have.
    pub(super) fn untold(&self, limit: u32) -> Vec<UntoldNamespace> {
        let untold = self.0.untold(limit);
        let untold = untold.map(|(namespace, record)| UntoldNamespace { namespace, record });
        untold.collect()
    }

    /// That of a cluster that is made of what is left of this one.
    pub(super) fn successor(&self) -> Self {
        Self(self.0.successor())
    }
}

fn refuse(record: &NamespaceRecord, expected: u64, why: Hindrance) -> MetaRefusal {
    match why {
        Hindrance::Managed(by) => MetaRefusal::NamespaceManaged {
            name: record.name.clone(),
            by,
        },
        Hindrance::OtherRevision(actual) => MetaRefusal::OtherRevision { expected, actual },
    }
}

impl Encode for NamespaceTable {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.0.encode_into(out);
    }
}

impl Decode for NamespaceTable {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let register = Register::<NamespaceRecord>::decode_from(input)?;
        let count = register.len() as u64;
        check_bounds("number of namespaces", count, 0, MAX_NAMESPACES as u64)?;
        Ok(Self(register))
    }
}
