//! Which namespaces a connection's databases are: `redis-N`, or a tenant's own `TENANT.redis-N`.
//!
//! Invariants: a caller with a right to any `redis-N` gets those. Only a login changes a connection's databases, so a
//! change of rules never redirects its commands.

use std::sync::{Arc, LazyLock};

use lockstep_model::rule::What;

use crate::{
    auth::{Caller, Service, Verb},
    service::broker::{Databases, TenantId},
};

/// Each is a namespace once it is used.
pub(super) const DATABASES: u8 = 64;

static SHARED: LazyLock<Tenant> = LazyLock::new(|| Tenant::new(TenantId::SHARED, "redis-"));

/// A set of databases, with its own channels and scripts. Cheap to clone.
#[derive(Clone)]
pub(super) struct Tenant {
    pub(super) id: TenantId,
    /// What its namespaces have before their number.
    pub(super) prefix: Arc<str>,
    /// By number.
    pub(super) namespaces: Arc<[String]>,
}

impl Tenant {
    fn new(id: TenantId, prefix: &str) -> Self {
        Self {
            id,
            prefix: prefix.into(),
            namespaces: (0..DATABASES)
                .map(|number| format!("{prefix}{number}"))
                .collect(),
        }
    }

    pub(super) fn shared() -> Self {
        SHARED.clone()
    }

    pub(super) fn of(caller: &Caller) -> Self {
        match caller.tenant(Service::Cache) {
            Some(name) if SHARED.allowed(caller, Verb::Read) == Databases(0) => {
                Self::new(TenantId::of(name), &format!("{name}.redis-"))
            }
            Some(_) | None => Self::shared(),
        }
    }

    pub(super) fn namespace(&self, number: u8) -> String {
        format!("{}{number}", self.prefix)
    }

    /// The databases to which the caller has this right.
    pub(super) fn allowed(&self, caller: &Caller, verb: Verb) -> Databases {
        if caller.name().is_none() {
            return Databases(u64::MAX);
        }
        let (_, rules) = caller.describe();
        Databases(self.namespaces.iter().rev().fold(0, |bits, name| {
            let what = What::Name(name.as_bytes());
            let is_allowed = rules
                .iter()
                .any(|rule| rule.allows(Service::Cache, verb, &what));
            (bits << 1) | u64::from(is_allowed)
        }))
    }
}
