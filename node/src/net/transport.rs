//! The one place that creates listeners and channels.
//!
//! Invariant: every connection that this node accepts or opens is made here, so that what applies
//! to all of them (keep-alive, limits, TLS) is defined once. Each listener has its share of
//! the process's file descriptors (`descriptors.rs`) and uses no more (`acceptor.rs`).

mod acceptor;
pub mod collector;
mod connection;
pub mod descriptors;
mod dialer;
mod gathered;
mod handshake;
mod hangup;
pub mod origin;
pub mod tls;
pub mod window;

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::transport::Server;

use self::tls::{Port, Tls};
pub use self::{
    acceptor::{Acceptor, ListenerPolicy, incoming},
    connection::Connection,
    dialer::{DialError, Dialer},
    gathered::{Gathered, wake_behind_others},
};

/// How often an idle connection to a peer is probed. Together with [`KEEP_ALIVE_TIMEOUT`] this
/// bounds how long a silently broken connection goes unnoticed.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a probe may take: generous, because a starved process is not a dead one.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connection with an outside server may take to open, with the handshake of TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// What a peer gets for TCP's handshake, and again for that of TLS: any link that keeps a connection can also open one.
const PEER_HANDSHAKE_TIMEOUT: Duration = KEEP_ALIVE_TIMEOUT;
/// HTTP/2 flow control: unread bytes allowed in flight on one stream.
const STREAM_WINDOW: u32 = 4 << 20;
/// HTTP/2 flow control for all streams of a connection together.
const CONNECTION_WINDOW: u32 = 16 << 20;
/// Open streams allowed on one client connection: sessions and calls.
const MAX_STREAMS: u32 = 16_384;
/// Largest frame: each costs a system call, and a small message waits behind one for 1 ms at 1 Gbit/s.
const MAX_FRAME_BYTES: u32 = 128 << 10;
/// All headers of a call: room for a large JWT.
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// Streams that are reset before they were read, or for a protocol error. A connection with more is closed
/// (CVE-2023-44487).
const MAX_RESETS: usize = 256;
/// Largest message between peers: [`crate::raft::MAX_PAYLOAD_ENTRIES`] batches of the largest size.
pub const MAX_PEER_MESSAGE_BYTES: usize = 64 << 20;
/// Largest message that anyone may send, to health and reflection: the name of a service or a file.
pub const MAX_OPEN_MESSAGE_BYTES: usize = 4 << 10;
/// Largest message from a client: the largest acquisition, with a margin.
pub const MAX_CLIENT_MESSAGE_BYTES: usize = 1 << 20;
/// Largest message from a client that publishes: 1 MiB of data, and headers.
pub const MAX_PUBLISH_MESSAGE_BYTES: usize = 2 << 20;
/// Largest message from a client of the cache: the largest value, and as much as a few hundred small ones.
pub const MAX_CACHE_MESSAGE_BYTES: usize = 17 << 20;

/// How long a new connection may take until its first request. Clients send at once after
/// connecting, so this allows for slow networks and starved machines.
const FIRST_REQUEST: Duration = Duration::from_secs(10);
/// How long a connection for health checks and metrics may be idle: longer than scrapers pause.
const HTTP_IDLE: Duration = Duration::from_secs(120);

/// Connections of clients. Once they speak HTTP/2, pings show whether they live.
pub const CLIENTS: ListenerPolicy = ListenerPolicy {
    name: "clients",
    port: Port::Clients,
    first: FIRST_REQUEST,
    idle: None,
};
/// Connections of peers.
pub const PEERS: ListenerPolicy = ListenerPolicy {
    name: "peers",
    port: Port::Peers,
    first: FIRST_REQUEST,
    idle: None,
};
/// Connections for health checks and metrics.
pub const HTTP: ListenerPolicy = ListenerPolicy {
    name: "http",
    port: Port::Http,
    first: FIRST_REQUEST,
    idle: Some(HTTP_IDLE),
};
/// Connections of SQS clients. A long poll is silent for less than the idle timeout.
pub const SQS: ListenerPolicy = ListenerPolicy {
    name: "sqs",
    ..HTTP
};

/// Connections of Redis clients, which are never pinged: see [`Connection::allow_idle`].
pub const REDIS: ListenerPolicy = ListenerPolicy {
    name: "redis",
    port: Port::Redis,
    ..CLIENTS
};

/// Why a listener could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} for {what}: {source}; is another process using it?")]
pub struct ListenError {
    address: SocketAddr,
    what: &'static str,
    source: io::Error,
}

/// Opens a listener with at most this many connections at a time.
///
/// # Errors
/// If the address cannot be bound.
pub async fn listen(
    address: SocketAddr,
    policy: ListenerPolicy,
    most: usize,
    tls: &Tls,
) -> Result<Acceptor, ListenError> {
    let listener = TcpListener::bind(address)
        .await
        .map_err(|source| ListenError {
            address,
            what: policy.name,
            source,
        })?;
    Ok(Acceptor::new(listener, policy, most, tls.clone()))
}

/// As [`listen`], on a socket that is bound already.
///
/// # Errors
/// If the system does not share the socket.
pub fn adopt(
    socket: &std::net::TcpListener,
    policy: ListenerPolicy,
    most: usize,
    tls: &Tls,
) -> io::Result<Acceptor> {
    let socket = socket.try_clone()?;
    socket.set_nonblocking(true)?;
    let listener = TcpListener::from_std(socket)?;
    Ok(Acceptor::new(listener, policy, most, tls.clone()))
}

/// A connection with a server of another kind.
pub type Outside = Either<TcpStream, TlsStream<TcpStream>>;

/// Connects with a server of another kind: with TLS, if that is `secured`.
///
/// # Errors
/// If there is no connection in time, or the certificate is not believed.
pub async fn outside(
    host: &str,
    port: u16,
    secured: Option<tls::OutsideTls<'_>>,
) -> io::Result<Outside> {
    let connecting = async {
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        Ok(match secured {
            Some(secured) => Either::Right(tls::outside(stream, host, secured).await?),
            None => Either::Left(stream),
        })
    };
    let connected = timeout(CONNECT_TIMEOUT, connecting).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// The common settings of all gRPC servers.
#[must_use]
pub fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(MAX_STREAMS)
        .max_frame_size(MAX_FRAME_BYTES)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .http2_max_pending_accept_reset_streams(Some(MAX_RESETS))
        .http2_max_local_error_reset_streams(Some(MAX_RESETS))
}
