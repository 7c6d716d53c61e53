//! The namespaces of the cache: their names, ids and definitions. Every data shard is told of each.
//!
//! Invariants: as those of [`Register`].

use super::{
    register::{Defined, Obstacle, Register, Rules, defined},
    reply::{MetaRefusal, MetaReply},
};
use crate::{
    cache::{id::NamespaceId, store::Definition},
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::name::Name,
};

/// Most namespaces of a cluster: each is in the memory of every node.
pub const MAX_NAMESPACES: usize = 10_000;

defined! {
    /// What the cluster knows of a namespace.
    NamespaceRecord { namespace: NamespaceId, definition: Definition },
    untold: UntoldNamespace,
    max: (MAX_NAMESPACES, "number of namespaces"),
    reply: Namespace,
    refusals: [NamespaceLeaving, TooManyNamespaces, NoSuchNamespace, NamespaceExists, NamespaceManaged],
}

pub(super) type NamespaceTable = Register<NamespaceRecord>;

impl Rules for NamespaceRecord {
    fn check_deletion(&self, _all: &Register<Self>) -> Result<(), MetaRefusal> {
        if self.definition.deletion_protection {
            let name = self.name.clone();
            return Err(MetaRefusal::NamespaceProtected { name });
        }
        Ok(())
    }
}
