//! Who takes the most of this node's memory.
//!
//! Invariant: it needs the right of the status, and names only the queues and namespaces that the caller may read.

use std::cmp::Reverse;

use lockstep_model::rule::What;
use serde_json::{Value, json};

use crate::{
    auth::{Caller, Service, Verb},
    error::fault::Fault,
    process::memory::{MemoryUser, Users},
    service::context::NodeContext,
};

/// Most rows of each ranking: those that matter fit on a screen.
const MAX_ROWS: usize = 20;

/// The largest `users` and `tenants` by the last measurement.
pub(super) fn rank(context: &NodeContext, caller: &Caller) -> Result<Value, Fault> {
    let access = |service| caller.access(service, "GetStatus");
    access(Service::Cluster).may_with_all(Service::Cluster, Verb::Read)?;
    let (queues, cache) = (access(Service::Queue), access(Service::Cache));
    // Copies, because rules are not asked while the next measurement waits for this one.
    let (mut users, mut tenants) = sizes(&context.memory.users());
    users.sort_by_key(|(.., bytes)| Reverse(*bytes));
    tenants.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let users = users.iter().filter(|(user, name, _)| match user {
        MemoryUser::Locks => true,
        MemoryUser::Queue(_) => queues.may_see(&What::Name(name.as_bytes())),
        MemoryUser::Namespace(_) => cache.may_see(&What::Name(name.as_bytes())),
    });
    let users = users.take(MAX_ROWS);
    let users =
        users.map(|(user, name, bytes)| json!({"kind": user.kind(), "name": name, "bytes": bytes}));
    let tenants = tenants.iter().take(MAX_ROWS);
    let tenants = tenants.map(|(name, bytes)| json!({"name": name, "bytes": bytes}));
    Ok(json!({
        "node": context.directory().me.0.to_string(),
        "dataBytes": context.memory.counted(),
        "users": users.collect::<Vec<_>>(),
        "tenants": tenants.collect::<Vec<_>>(),
    }))
}

type UserSize = (MemoryUser, String, u64);

fn sizes(measured: &Users) -> (Vec<UserSize>, Vec<(String, u64)>) {
    let users = measured.all().filter(|user| measured.size(*user) > 0);
    let users = users.filter_map(|user| Some((user, measured.name(user)?, measured.size(user))));
    let tenants = measured.tenants();
    let tenants = tenants.map(|(name, bytes)| (name.to_owned(), bytes));
    (users.collect(), tenants.collect())
}
