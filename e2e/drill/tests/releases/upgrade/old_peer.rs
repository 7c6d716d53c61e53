//! A stand-in for a running node of an earlier release: it answers probes, and counts all calls.

use std::{
    convert::Infallible,
    future::ready,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use lockstep_proto::cluster::v1::ClusterVersionRange;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{BoxFuture, Context, Poll, Service, http},
    server::{Grpc, NamedService, UnaryService},
    transport::{Server, server::TcpIncoming},
};
use tonic_prost::ProstCodec;

#[derive(Clone, prost::Message)]
struct ProbeResponse {
    #[prost(string, tag = "2")]
    version: String,
    /// Of the first release. All later ones have a text here.
    #[prost(bool, tag = "9")]
    ready: bool,
    #[prost(message, optional, tag = "18")]
    cluster_versions: Option<ClusterVersionRange>,
}

#[derive(Clone, Default)]
struct Calls {
    probes: Arc<AtomicUsize>,
    others: Arc<AtomicUsize>,
}

pub(super) struct OldPeer {
    calls: Calls,
    stop: CancellationToken,
    serving: JoinHandle<Result<(), tonic::transport::Error>>,
}

impl OldPeer {
    pub(super) fn start(address: SocketAddr) -> anyhow::Result<Self> {
        let (calls, stop) = (Calls::default(), CancellationToken::new());
        let server = Server::builder().add_service(calls.clone());
        let (incoming, stopped) = (TcpIncoming::bind(address)?, stop.clone().cancelled_owned());
        let serving = tokio::spawn(server.serve_with_incoming_shutdown(incoming, stopped));
        Ok(Self {
            calls,
            stop,
            serving,
        })
    }

    pub(super) fn probes(&self) -> usize {
        self.calls.probes.load(Ordering::Relaxed)
    }

    /// Returns how many calls but probes it has understood.
    pub(super) async fn stop(self) -> anyhow::Result<usize> {
        self.stop.cancel();
        self.serving.await??;
        Ok(self.calls.others.load(Ordering::Relaxed))
    }
}

impl NamedService for Calls {
    const NAME: &str = "lockstep.raft.v1.PeerService";
}

impl UnaryService<()> for Calls {
    type Response = ProbeResponse;
    type Future = std::future::Ready<Result<Response<ProbeResponse>, Status>>;

    /// As the first release and the last one, in turns.
    fn call(&mut self, _probe: Request<()>) -> Self::Future {
        let is_first = self
            .probes
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(2);
        ready(Ok(Response::new(ProbeResponse {
            version: "old".to_owned(),
            ready: is_first,
            cluster_versions: (!is_first).then_some(ClusterVersionRange { min: 2, max: 5 }),
        })))
    }
}

impl Service<http::Request<Body>> for Calls {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let calls = self.clone();
        Box::pin(async move {
            if request.uri().path().ends_with("/Probe") {
                return Ok(Grpc::new(ProstCodec::default()).unary(calls, request).await);
            }
            calls.others.fetch_add(1, Ordering::Relaxed);
            Ok(Status::unavailable("").into_http())
        })
    }
}
