//! A stand-in for a running node of 7544b96: it answers probes as that release does, and counts requests for its vote.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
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

/// The field of that release's answer whose type has changed since.
#[derive(Clone, prost::Message)]
struct ProbeResponse {
    #[prost(bool, tag = "9")]
    ready: bool,
}

#[derive(Clone, Default)]
struct Calls {
    probes: Arc<AtomicUsize>,
    votes: Arc<AtomicUsize>,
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

    pub(super) fn votes(&self) -> usize {
        self.calls.votes.load(Ordering::Relaxed)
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

    /// Ready and not ready in turns: the two answers are recognized in different ways.
    fn call(&mut self, _probe: Request<()>) -> Self::Future {
        let is_ready = self
            .probes
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(2);
        ready(Ok(Response::new(ProbeResponse { ready: is_ready })))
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
            let path = request.uri().path();
            if path.ends_with("/Probe") {
                return Ok(Grpc::new(ProstCodec::default()).unary(calls, request).await);
            }
            let is_vote = usize::from(path.ends_with("/Vote"));
            calls.votes.fetch_add(is_vote, Ordering::Relaxed);
            Ok(Status::unimplemented("").into_http())
        })
    }
}
