//! The configuration of `lockstep-node dev`.
//!
//! Invariant: it is made of the defaults alone. No file, variable or flag has a part in it.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    path::Path,
    sync::Arc,
};

use super::{Checker, Config, Raw};

/// The ports of a node for development. They are bound already, so that no other program can take them meanwhile.
#[derive(Debug)]
pub struct DevSockets {
    /// For clients.
    pub client: TcpListener,
    /// For peers.
    pub peer: TcpListener,
    /// For health checks, the gateway and the console.
    pub http: TcpListener,
    /// For Redis clients.
    pub redis: TcpListener,
    /// For SQS clients.
    pub sqs: TcpListener,
}

impl DevSockets {
    /// The one that is bound to an address.
    #[must_use]
    pub fn at(&self, address: SocketAddr) -> Option<&TcpListener> {
        let all = [&self.client, &self.peer, &self.http, &self.redis, &self.sqs];
        all.into_iter()
            .find(|socket| socket.local_addr().is_ok_and(|own| own == address))
    }
}

/// The configuration of a single node with these ports.
///
/// # Errors
/// If the system does not tell a socket's address.
pub fn for_dev(data_dir: &Path, sockets: DevSockets) -> io::Result<Config> {
    let address = |socket: &TcpListener| socket.local_addr().map(|it| it.to_string());
    let raw = Raw {
        data_dir: data_dir.to_owned(),
        client_listen: address(&sockets.client)?,
        peer_listen: address(&sockets.peer)?,
        http_listen: address(&sockets.http)?,
        redis_listen: Some(address(&sockets.redis)?),
        sqs_listen: Some(address(&sockets.sqs)?),
        replication_factor: 1,
        log: "warn".to_owned(),
        ..Raw::default()
    };
    let mut config = Checker::default().check(raw).map_err(io::Error::other)?;
    config.dev = Some(Arc::new(sockets));
    Ok(config)
}
