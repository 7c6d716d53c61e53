//! The operations on the cache, and the rights that they need.
//!
//! Redis's commands are no rows of the table. Each is admitted here, and reaches keys only through a [`Database`].
//!
//! Invariant: rights are on namespaces, never on single keys.

use futures::future::join_all;
use lockstep_proto::cache::v1 as pb;

use super::{program::Database, service::CacheServer};
use crate::{
    auth::{AuditGuard, Caller, Charge, Service, Urgency, Verb},
    error::{fault::Fault, reason::Reason},
    net::transport::MAX_CACHE_MESSAGE_BYTES,
    service::operation::operations,
};

operations! {
    /// The entry to the cache. Cheap to clone.
    pub struct Caches(CacheServer);
    grpc = "lockstep.cache.v1.CacheService", rights = Cache, max_request_bytes = MAX_CACHE_MESSAGE_BYTES;

    unary CreateNamespace create_namespace(pb::CreateNamespaceRequest) -> pb::CreateNamespaceResponse:
        Admin, |it, need| need.name(&it.name), deduplicated;
    unary DeclareNamespace declare_namespace(pb::DeclareNamespaceRequest) -> pb::DeclareNamespaceResponse:
        Use, |it, need| need.name(&it.name), deduplicated;
    unary UpdateNamespace update_namespace(pb::UpdateNamespaceRequest) -> pb::UpdateNamespaceResponse:
        Admin, |it, need| need.name(&it.name), deduplicated;
    unary DeleteNamespace delete_namespace(pb::DeleteNamespaceRequest) -> pb::DeleteNamespaceResponse:
        Admin, |it, need| need.name(&it.name), deduplicated;
    unary GetNamespace get_namespace(pb::GetNamespaceRequest) -> pb::GetNamespaceResponse:
        Read, |it, need| need.name(&it.name);
    unary ListNamespaces list_namespaces(pb::ListNamespacesRequest) -> pb::ListNamespacesResponse:
        Read, |it, need| need.listing("", it.readable_only);

    unary Get get(pb::GetRequest) -> pb::GetResponse:
        Read, |it, need| need.name(&it.namespace);
    unary GetElements get_elements(pb::GetElementsRequest) -> pb::GetElementsResponse:
        Read, |it, need| need.name(&it.namespace);
    unary Put put(pb::PutRequest) -> pb::PutResponse:
        Use, |it, need| need.name(&it.namespace);
    unary Delete delete(pb::DeleteRequest) -> pb::DeleteResponse:
        Use, |it, need| need.name(&it.namespace);
    unary Increment increment(pb::IncrementRequest) -> pb::IncrementResponse:
        Use, |it, need| need.name(&it.namespace);
    unary Touch touch(pb::TouchRequest) -> pb::TouchResponse:
        Use, |it, need| need.name(&it.namespace);
    unary Execute execute(pb::ExecuteRequest) -> pb::ExecuteResponse:
        Read, |_, need| need.any(), checked_by_body;
    bidirectional ExecuteStream execute_stream(pb::ExecuteStreamRequest) -> pb::ExecuteStreamResponse:
        Read, |_, need| need.any(), checked_by_body;
    unary Transact transact(pb::TransactRequest) -> pb::TransactResponse:
        Use, |it, need| need.name(&it.namespace);
    unary ImportKeys import_keys(pb::ImportKeysRequest) -> pb::ImportKeysResponse:
        Use, |it, need| need.name(&it.namespace);
    bidirectional Borrow borrow(pb::BorrowRequest) -> pb::BorrowResponse:
        Read, |_, need| need.any(), checked_by_body;

    unary Scan scan(pb::ScanRequest) -> pb::ScanResponse:
        Read, |it, need| need.name(&it.namespace);
    server_stream Watch watch(pb::WatchRequest) -> pb::WatchResponse:
        Read, |it, need| need.name(&it.namespace);
    unary Inspect inspect(pb::InspectRequest) -> pb::InspectResponse:
        Read, |it, need| need.name(&it.namespace);
    unary GetActivity get_activity(pb::GetActivityRequest) -> pb::GetActivityResponse:
        Read, |_, need| need.any();
}

/// What a front end's command does with a namespace.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    /// As the audit log shows it.
    pub name: &'static str,
    /// Whose keys or channels it uses.
    pub namespace: &'a str,
    /// True if it may change something.
    pub writes: bool,
}

impl Caches {
    /// Counts a request against its caller's limits, and checks the right for its `command`, if it uses a namespace.
    ///
    /// # Errors
    /// If the caller lacks the right or is over a limit.
    pub fn admit(
        caller: &Caller,
        bytes: usize,
        command: Option<Command<'_>>,
    ) -> Result<Option<Charge>, Fault> {
        let charge = caller.charge_bytes(bytes)?;
        command.map_or_else(|| caller.check_proof(), |it| Self::authorize(caller, it))?;
        Ok(charge)
    }

    /// Checks and audits the right alone, for a command that was admitted earlier.
    ///
    /// # Errors
    /// If the caller lacks it.
    pub fn authorize(caller: &Caller, command: Command<'_>) -> Result<(), Fault> {
        let verb = if command.writes {
            Verb::Use
        } else {
            Verb::Read
        };
        caller.check_lease(Urgency::Ordinary)?;
        let access = caller.access(Service::Cache, command.name);
        access.may(verb, [command.namespace])
    }

    /// A namespace that does only what this caller may do.
    ///
    /// # Errors
    /// If there is none, or it has no transactions.
    pub async fn database(&self, caller: &Caller, name: &str) -> Result<Database, Fault> {
        Database::open(&self.0.entry.context()?, caller, name).await
    }

    /// Empties those of the namespaces that exist.
    ///
    /// # Errors
    /// If the caller may not write one of them: none is changed then. If a shard does not answer.
    pub async fn flush(
        &self,
        caller: &Caller,
        command: &'static str,
        names: &[String],
    ) -> Result<(), Fault> {
        let opened = join_all(names.iter().map(|name| self.database(caller, name))).await;
        let (mut databases, mut flushed) = (Vec::new(), Vec::new());
        for (name, database) in names.iter().zip(opened) {
            if !database
                .as_ref()
                .is_err_and(|it| it.reason == Reason::NamespaceNotFound)
            {
                databases.push(database?);
                flushed.push(name.as_str());
            }
        }
        let access = caller.access(Service::Cache, command);
        access.may(Verb::Use, flushed.iter().copied())?;
        let audit = Self::audit_flush(caller, command, &flushed);
        let results = join_all(databases.iter().map(Database::flush)).await;
        let result: Result<(), Fault> = results.into_iter().collect();
        audit.finish(&result);
        result
    }

    /// Audits a command that empties namespaces, once it ends.
    pub fn audit_flush(caller: &Caller, command: &'static str, names: &[&str]) -> AuditGuard {
        let access = caller.access(Service::Cache, command);
        access.audit(|| serde_json::json!({ "namespaces": names }))
    }
}
