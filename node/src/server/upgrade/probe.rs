//! The one call that nodes of all releases have in common: `Probe`, in the first package of the peer protocol.
//!
//! By it a node learns which release another one runs. A node of an earlier release that is started in an upgraded cluster
//! learns the cluster's version, and exits.
//!
//! Invariant: every other call of that package is refused, so no vote and no entry passes between the releases.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use lockstep_proto::{cluster::v1::ClusterVersionRange, raft::v2 as pb};
use tonic::{Request, Response, Status, body::Body, server::NamedService, transport::Channel};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use crate::net::transport::origin::Remote;

const SERVICE: &str = "lockstep.raft.v1.PeerService";
const PATH: &str = "/lockstep.raft.v1.PeerService/Probe";

/// The fields of `ProbeResponse` that the upgrade needs. Some of the others had another type in an earlier release.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ProbeAnswer {
    /// The release, as its program prints it.
    #[prost(string, tag = "2")]
    pub(super) version: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) cluster_id: Bytes,
    #[prost(uint64, tag = "4")]
    pub(super) node_id: u64,
    /// Absent in the first two releases.
    #[prost(message, optional, tag = "18")]
    pub(super) cluster_versions: Option<ClusterVersionRange>,
    /// 0 until the node's replicas start.
    #[prost(uint32, tag = "19")]
    pub(super) cluster_version: u32,
}

/// Asks a node of any release. None if it does not answer.
pub(super) async fn ask(channel: Channel) -> Option<ProbeAnswer> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.ok()?;
    let request = Request::new(pb::ProbeRequest::default());
    let path = PathAndQuery::from_static(PATH);
    let answer = client.unary(request, path, ProstCodec::default()).await;
    answer.ok().map(Response::into_inner)
}

/// Answers that call on the peer port, and refuses the other calls of earlier releases.
#[derive(Clone)]
pub(in crate::server) struct ProbeService {
    answer: Arc<dyn Fn(pb::ProbeRequest) -> pb::ProbeResponse + Send + Sync>,
}

impl ProbeService {
    pub(in crate::server) fn new(
        answer: impl Fn(pb::ProbeRequest) -> pb::ProbeResponse + Send + Sync + 'static,
    ) -> Self {
        Self {
            answer: Arc::new(answer),
        }
    }
}

impl NamedService for ProbeService {
    const NAME: &'static str = SERVICE;
}

impl Service<http::Request<Body>> for ProbeService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let answer = Arc::clone(&self.answer);
        Box::pin(async move {
            if let Err(refusal) = admit(&request) {
                return Ok(refusal.into_http());
            }
            let method = service_fn(|request: Request<pb::ProbeRequest>| {
                std::future::ready(Ok(Response::new(answer(request.into_inner()))))
            });
            let mut server = tonic::server::Grpc::new(ProstCodec::default());
            Ok(server.unary(method, request).await)
        })
    }
}

fn admit(request: &http::Request<Body>) -> Result<(), Status> {
    Remote::of(request.extensions()).origin.is_node(None)?;
    if request.uri().path() == PATH {
        return Ok(());
    }
    Err(Status::permission_denied(format!(
        "the cluster runs release {}, which cannot serve together with an earlier one: start every node with that release",
        crate::build_info::version()
    )))
}
