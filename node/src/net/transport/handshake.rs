//! The beginning of an accepted connection where TLS is on.
//!
//! Invariant: it ends within the time until the first request. Who speaks plain text comes through, marked as such, to
//! be told so in his own protocol; nothing else is answered to him.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use super::{
    connection::{Connection, ConnectionSlot, Wire},
    origin::Origin,
    tls::{Credentials, Port, Shown, Tls},
};
use crate::{process::config::TlsMode, telemetry::metrics};

/// The first byte of TLS: a record of a handshake.
const HANDSHAKE: u8 = 22;
/// How long a connection stays open whose handshake has failed: a round trip around the world, and a little.
const FAREWELL: Duration = Duration::from_secs(1);
/// What is read meanwhile: more than a client sends before it has an answer.
const MOST_READ: u64 = 64 << 10;

/// Makes TLS of a connection. None if that failed.
pub(super) async fn greet(
    stream: TcpStream,
    from: SocketAddr,
    slot: ConnectionSlot,
    tls: &Tls,
    credentials: &Arc<Credentials>,
) -> Option<Connection> {
    let room = Arc::clone(&slot.room);
    match shake_hands(stream, from, slot, tls, credentials).await {
        Ok(connection) => Some(connection),
        // Who only looks whether the port is open.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
        Err(error) => {
            let listener = room.policy.name;
            metrics::get().connections.handshake_failed(listener);
            if let Some(times) = room.failed.happened() {
                tracing::warn!(listener, %from, times, "a TLS handshake failed: {error}");
            }
            None
        }
    }
}

/// Gives the other side time to read why: closing before all was read that it sent would take that away from it.
async fn part(mut stream: TcpStream) {
    let _gone = stream.shutdown().await;
    let mut rest = stream.take(MOST_READ);
    let _late = timeout(FAREWELL, copy(&mut rest, &mut sink())).await;
}

async fn shake_hands(
    stream: TcpStream,
    from: SocketAddr,
    mut slot: ConnectionSlot,
    tls: &Tls,
    credentials: &Arc<Credentials>,
) -> io::Result<Connection> {
    let mut first = [0];
    if slot.before_first(stream.peek(&mut first)).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if first != [HANDSHAKE] {
        let origin = match tls.mode() {
            Some(TlsMode::Mesh) if slot.room.policy.port != Port::Peers => Origin::Mesh,
            Some(TlsMode::Mesh | TlsMode::Require) => Origin::Plain,
            Some(TlsMode::Accept | TlsMode::Prefer) | None => Origin::Unasked,
        };
        return Ok(Connection::new(Wire::Plain(stream), origin, from, slot));
    }
    let config = credentials.server(slot.room.policy.port);
    let shaking = async {
        let shaken = TlsAcceptor::from(config).accept(stream).into_fallible();
        match shaken.await {
            Ok(stream) => Ok(stream),
            Err((error, stream)) => {
                part(stream).await;
                Err(error)
            }
        }
    };
    let stream = slot.before_first(shaking).await?;
    let (_, session) = stream.get_ref();
    let shown = session.peer_certificates().map(<[_]>::to_vec);
    let origin = Origin::of(shown.as_deref(), &credentials.subject.realm);
    let fingerprint = shown.as_deref().and_then(super::tls::fingerprint_of);
    let stream = tls.watch_over(stream, shown, Shown::ByCaller, credentials);
    let connection = Connection::new(Wire::Tls(Box::new(stream)), origin, from, slot);
    Ok(connection.with_certificate(fingerprint))
}
