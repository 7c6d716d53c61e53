//! A stand-in for a running node of 7544b96: it answers probes as that release does.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    net::SocketAddr,
};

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

/// A part of that release's answer. It names no cluster versions, and the field `ready` has another type today.
#[derive(Clone, prost::Message)]
struct ProbeResponse {
    #[prost(string, tag = "2")]
    version: String,
    #[prost(bool, tag = "9")]
    ready: bool,
}

#[derive(Clone)]
struct Calls;

pub(super) struct OldPeer {
    stop: CancellationToken,
    serving: JoinHandle<Result<(), tonic::transport::Error>>,
}

impl OldPeer {
    pub(super) fn start(address: SocketAddr) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let server = Server::builder().add_service(Calls);
        let (incoming, stopped) = (TcpIncoming::bind(address)?, stop.clone().cancelled_owned());
        let serving = tokio::spawn(server.serve_with_incoming_shutdown(incoming, stopped));
        Ok(Self { stop, serving })
    }

    pub(super) async fn stop(self) -> anyhow::Result<()> {
        self.stop.cancel();
        Ok(self.serving.await??)
    }
}

impl NamedService for Calls {
    const NAME: &str = "lockstep.raft.v1.PeerService";
}

impl UnaryService<()> for Calls {
    type Response = ProbeResponse;
    type Future = Ready<Result<Response<ProbeResponse>, Status>>;

    fn call(&mut self, _probe: Request<()>) -> Self::Future {
        ready(Ok(Response::new(ProbeResponse {
            version: "0.1.0".to_owned(),
            ready: true,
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
        Box::pin(async move {
            if request.uri().path().ends_with("/Probe") {
                return Ok(Grpc::new(ProstCodec::default()).unary(Self, request).await);
            }
            Ok(Status::unimplemented("").into_http())
        })
    }
}
