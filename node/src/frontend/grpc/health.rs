//! `grpc.health.v1.Health`: the node's readiness, in the standard protocol.
//!
//! Invariant: a watch gets the status once and then only its changes, and it ends when the node stops.

use std::time::Duration;

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use lockstep_proto::{
    auth::v1::auth_service_server, cache::v1::cache_service_server,
    cluster::v1::cluster_service_server, lock::v1::lock_service_server,
    queue::v1::queue_service_server, session::v1::session_service_server,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_server::Health,
};

use crate::service::context::EntryPoint;

/// How often a watch looks at readiness.
const PERIOD: Duration = Duration::from_millis(250);

/// The empty name stands for the whole server.
const SERVICES: [&str; 7] = [
    "",
    auth_service_server::SERVICE_NAME,
    cache_service_server::SERVICE_NAME,
    cluster_service_server::SERVICE_NAME,
    lock_service_server::SERVICE_NAME,
    queue_service_server::SERVICE_NAME,
    session_service_server::SERVICE_NAME,
];

/// See the module.
#[derive(Clone)]
pub(super) struct Readiness {
    /// Knows whether the node is ready.
    pub(super) entry: EntryPoint,
    /// Cancelled when the node stops.
    pub(super) stop: CancellationToken,
}

impl Readiness {
    fn status(&self, service: &str) -> ServingStatus {
        if !SERVICES.contains(&service) {
            ServingStatus::ServiceUnknown
        } else if self.entry.ready().is_ok() && !self.stop.is_cancelled() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }

    /// The next status other than `last`; none once the node stops.
    async fn change(&self, service: &str, last: Option<ServingStatus>) -> Option<ServingStatus> {
        loop {
            // Read first, so that the last status sent is that of a stopping node.
            let is_stopping = self.stop.is_cancelled();
            let status = Some(self.status(service));
            if status != last {
                return status;
            }
            if is_stopping {
                return None;
            }
            self.stop.run_until_cancelled(sleep(PERIOD)).await;
        }
    }
}

#[tonic::async_trait]
impl Health for Readiness {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let status = self.status(&request.get_ref().service);
        if status == ServingStatus::ServiceUnknown {
            return Err(Status::not_found("there is no such service"));
        }
        let status = status.into();
        Ok(Response::new(HealthCheckResponse { status }))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let start = (self.clone(), request.into_inner().service, None);
        let changes = stream::unfold(start, |(readiness, service, last)| async move {
            let next = readiness.change(&service, last).await?;
            let status = next.into();
            let answer = Ok(HealthCheckResponse { status });
            Some((answer, (readiness, service, Some(next))))
        });
        Ok(Response::new(changes.boxed()))
    }
}
