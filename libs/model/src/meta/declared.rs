//! The queues and namespaces that applications have created for themselves, and no administrator has defined since.
//!
//! Invariant: they stand in no administrator's way. Creating one gives it the administrator's settings, and a restore
//! replaces those that hold no data.

use std::collections::BTreeSet;

use crate::{
    cache::id::NamespaceId,
    codec::{Decode, DecodeError, Encode, Reader, fields},
    queue::id::QueueId,
};

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declared {
    /// Each exists.
    pub queues: BTreeSet<QueueId>,
    /// Likewise.
    pub namespaces: BTreeSet<NamespaceId>,
}

fields!(Declared { queues, namespaces });
