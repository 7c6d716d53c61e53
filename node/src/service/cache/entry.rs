//! The operations on the cache, and the rights that they need.
//!
//! Invariant: rights are on namespaces, never on single keys.

use lockstep_proto::cache::v1 as pb;

use super::service::CacheServer;
use crate::{net::transport::MAX_CACHE_MESSAGE_BYTES, service::operation::operations};

operations! {
    /// The entry to the cache. Cheap to clone.
    pub struct Caches(CacheServer);
    grpc = "lockstep.cache.v1.CacheService", rights = Cache, max_request_bytes = MAX_CACHE_MESSAGE_BYTES;

    unary CreateNamespace create_namespace(pb::CreateNamespaceRequest) -> pb::CreateNamespaceResponse:
        Admin, |it, need| need.name(&it.name);
    unary DeclareNamespace declare_namespace(pb::DeclareNamespaceRequest) -> pb::DeclareNamespaceResponse:
        Use, |it, need| need.name(&it.name);
    unary UpdateNamespace update_namespace(pb::UpdateNamespaceRequest) -> pb::UpdateNamespaceResponse:
        Admin, |it, need| need.name(&it.name);
    unary DeleteNamespace delete_namespace(pb::DeleteNamespaceRequest) -> pb::DeleteNamespaceResponse:
        Admin, |it, need| need.name(&it.name);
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
