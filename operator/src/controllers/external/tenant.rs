//! Objects that refer to a cluster in another namespace: its tenants.
//!
//! Invariants: only the cluster's own spec admits a namespace. A tenant gets only the names that begin with its
//! namespace and a dot, and locks that have `cache-load/` before that. No namespace has a dot or a slash in its name, so no
//! two tenants share a name.

use super::External;
use crate::controllers::cluster::validate::Problem;

/// The namespace of the object's cluster.
pub(crate) fn cluster_namespace<K: External>(object: &K) -> &str {
    let named = object.cluster().namespace.as_deref();
    named
        .or(object.meta().namespace.as_deref())
        .unwrap_or_default()
}

/// The object's namespace, unless that is its cluster's.
pub(crate) fn of<K: External>(object: &K) -> Option<&str> {
    let own = object.meta().namespace.as_deref();
    own.filter(|own| *own != cluster_namespace(object))
}

/// What is wrong if a tenant uses this name.
pub(crate) fn confine(tenant: &str, field: &'static str, name: &str) -> Option<Problem> {
    (!name.starts_with(&format!("{tenant}."))).then(|| Problem {
        field,
        remedy: format!("must begin with `{tenant}.`, because the cluster is in another namespace"),
    })
}

/// That a tenant may not ask for this.
pub(crate) fn forbid(field: &'static str, what: &str) -> Problem {
    Problem {
        field,
        remedy: format!("only objects in the cluster's namespace may ask for {what}"),
    }
}
