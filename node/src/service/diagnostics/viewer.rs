//! What the diagnostics show to a caller.
//!
//! Invariant: a name is shown only to those who may see it in its own service. Other users need a right to the cluster.

use lockstep_model::rule::What;
use lockstep_proto::diagnostics::v1::Kind;

use crate::auth::{Access, Caller, Service};

pub(super) struct Viewer {
    pub(super) locks: Access,
    queues: Access,
    cache: Access,
    pub(super) reads_cluster: bool,
}

impl Viewer {
    pub(super) fn new(caller: &Caller) -> Self {
        let access = |service| caller.access(service, "Diagnostics");
        Self {
            locks: access(Service::Lock),
            queues: access(Service::Queue),
            cache: access(Service::Cache),
            reads_cluster: access(Service::Cluster).may_see(&What::All),
        }
    }

    pub(super) fn sees(&self, kind: Kind, name: &str) -> bool {
        let what = What::Name(name.as_bytes());
        match kind {
            Kind::Key | Kind::Namespace => self.cache.may_see(&what),
            Kind::Lock => self.locks.may_see(&what),
            Kind::Queue | Kind::Topic => self.queues.may_see(&what),
            Kind::User => self.reads_cluster || self.locks.name().is_some_and(|own| **own == *name),
            Kind::Tenant | Kind::Unspecified => self.reads_cluster,
        }
    }
}
