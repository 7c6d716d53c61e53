//! The operations that find what is slow, hot or large.
//!
//! Invariant: any right is enough for them, because each leaves out what its [caller may not see](super::viewer).

use std::sync::Arc;

use lockstep_proto::diagnostics::v1 as pb;

use super::gather::DiagnosticsServer;
use crate::{
    net::transport::MAX_CLIENT_MESSAGE_BYTES,
    service::{context::EntryPoint, operation::operations},
};

operations! {
    /// The entry to the diagnostics. Cheap to clone.
    pub struct Diagnostics(DiagnosticsServer);
    grpc = "lockstep.diagnostics.v1.DiagnosticsService", rights = Cluster, max_request_bytes = MAX_CLIENT_MESSAGE_BYTES;

    unary ListSlowRequests list_slow_requests(pb::ListSlowRequestsRequest) -> pb::ListSlowRequestsResponse:
        Read, |_, need| need.any_rule();
    unary ListHottest list_hottest(pb::ListHottestRequest) -> pb::ListHottestResponse:
        Read, |_, need| need.any_rule();
    unary ListLargest list_largest(pb::ListLargestRequest) -> pb::ListLargestResponse:
        Read, |_, need| need.any_rule();
}

impl Diagnostics {
    /// The diagnostics at this way in.
    #[must_use]
    pub fn new(entry: EntryPoint) -> Self {
        Self(Arc::new(DiagnosticsServer::new(entry)))
    }
}
