//! Accepts connections, up to the listener's share.
//!
//! Invariant: a listener uses at most its share of descriptors, and [`LEAVING`] more for a moment.
//! When it is full, a new connection replaces the one that has been silent, or a stranger, for longest; it is
//! turned away only if there is none. So neither idle connections nor strangers keep callers out. A failure to
//! accept causes a pause and a log line, never a busy loop. A handshake of TLS holds up no other connection: there is no
//! bound on those that are under way but the listener's share, because whoever was slow on purpose could use it up.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

use super::{
    connection::{Connection, ConnectionSlot, Order, Wire},
    gathered::Gathered,
    handshake::greet,
    origin::Origin,
    tls::{Port, Tls},
};
use crate::{
    process::{
        crowd::Crowd,
        memory::{Buffers, Permit, PermitKind},
    },
    telemetry::{metrics, throttle::Throttle},
};

/// Connections that were told to close and have not yet: their task has to run once more.
const LEAVING: usize = 32;
/// Pause after the system refused to accept a connection: descriptors only become free when
/// connections end.
const PAUSE: Duration = Duration::from_millis(200);

/// What an idle connection takes, about.
const CONNECTION_BYTES: usize = 32 << 10;
/// The same on the Redis port, where it has no buffers.
const REDIS_CONNECTION_BYTES: usize = 5 << 10;
/// The same with those of TLS.
const REDIS_TLS_CONNECTION_BYTES: usize = 12 << 10;
/// Silence after which TCP probes a connection, as in Redis. HTTP's own checks come sooner.
const KEEPALIVE: Duration = Duration::from_secs(300);

/// What a listener is for, and how long its connections may be silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerPolicy {
    /// In metrics and logs.
    pub name: &'static str,
    /// What is spoken in TLS.
    pub port: Port,
    /// How long a new connection may take until its first request, or HTTP/2's preface, is there.
    pub first: Duration,
    /// How long it may be silent after that; `None` if HTTP/2 pings check it.
    pub idle: Option<Duration>,
}

/// A listener with a bounded number of connections.
pub struct Acceptor {
    listener: TcpListener,
    room: Arc<ConnectionTable>,
    failing: Throttle,
    tls: Tls,
    /// None where the handshake failed.
    greeted: JoinSet<Option<(Connection, SocketAddr)>>,
    handshakes: Crowd,
    /// The connections that axum serves.
    served: Crowd,
}

/// The connections of a listener.
#[derive(Debug)]
pub(super) struct ConnectionTable {
    pub(super) policy: ListenerPolicy,
    most: usize,
    /// Of a listener that takes fewer connections when memory is nearly used up.
    pub(super) buffers: OnceLock<Buffers>,
    present: Mutex<Present>,
    full: Throttle,
    pub(super) failed: Throttle,
}

#[derive(Debug, Default)]
struct Present {
    /// Including those that were told to close.
    count: usize,
    /// For them all; none if memory does not bound them.
    permit: Option<Permit>,
    /// What each counts for.
    bytes_each: usize,
    /// So many may overdraw that permit.
    spare: usize,
    arrivals: u64,
    /// Those that may be told to close, longest silent first.
    silent: BTreeMap<Place, Arc<Order>>,
}

/// The order in which connections were heard last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(u64);

impl Present {
    fn set_count(&mut self, count: usize, listener: &'static str) {
        self.count = count;
        if let Some(permit) = &mut self.permit {
            permit.resize_anyway(count * self.bytes_each);
        }
        metrics::get().connections.present(listener, count);
    }

    fn place(&mut self, order: Arc<Order>) -> Place {
        let place = Place(self.arrivals);
        self.arrivals += 1;
        self.silent.insert(place, order);
        place
    }
}

impl ConnectionTable {
    pub(super) fn new(policy: ListenerPolicy, most: usize) -> Arc<Self> {
        metrics::get().connections.most(policy.name, most);
        Arc::new(Self {
            policy,
            most,
            buffers: OnceLock::new(),
            present: Mutex::default(),
            full: Throttle::new(),
            failed: Throttle::new(),
        })
    }

    /// A place for a connection, if necessary that of a silent one; `None` if there is none.
    pub(super) fn enter(&self, order: &Arc<Order>) -> Option<Place> {
        let mut present = self.present.lock();
        let count = present.count + 1;
        let bytes = count.saturating_sub(present.spare) * present.bytes_each;
        let lacks_memory = |it: &Permit| !it.may_have(bytes);
        let is_full = count > self.most || present.permit.as_ref().is_some_and(lacks_memory);
        if is_full {
            self.say_full();
            if present.count >= self.most + LEAVING {
                return None;
            }
            let mut oldest = std::iter::from_fn(|| present.silent.pop_first());
            let (_, silent) = oldest.find(|(_, order)| !order.stays())?;
            silent.go();
            metrics::get().connections.crowded_out(self.policy.name);
        }
        present.set_count(count, self.policy.name);
        Some(present.place(Arc::clone(order)))
    }

    fn say_full(&self) {
        if let Some(times) = self.full.happened() {
            tracing::warn!(
                listener = self.policy.name,
                most = self.most,
                times,
                "as many connections are open as this listener may have: one that is silent makes room for each new one, or else the new one is turned away; raise the limit of open files for more, or add memory if that is low"
            );
        }
    }

    /// It has sent something.
    pub(super) fn heard(&self, place: &mut Place, order: &Arc<Order>) {
        let mut present = self.present.lock();
        // One that was told to close is not taken back.
        if present.silent.remove(place).is_some() {
            *place = present.place(Arc::clone(order));
        }
    }

    /// It has sent its first request, and may stay.
    pub(super) fn stays(&self, place: Place) {
        self.present.lock().silent.remove(&place);
    }

    /// It is gone.
    pub(super) fn left(&self, place: Place) {
        let mut present = self.present.lock();
        present.silent.remove(&place);
        let count = present.count - 1;
        present.set_count(count, self.policy.name);
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.present.lock().count
    }
}

impl Acceptor {
    /// Accepts at most `most` connections at a time.
    #[must_use]
    pub(super) fn new(
        listener: TcpListener,
        policy: ListenerPolicy,
        most: usize,
        tls: Tls,
    ) -> Self {
        Self {
            listener,
            room: ConnectionTable::new(policy, most),
            failing: Throttle::new(),
            tls,
            greeted: JoinSet::new(),
            handshakes: Crowd::default(),
            served: Crowd::default(),
        }
    }

    /// Also counts as full while the node has no memory for more connections.
    #[must_use]
    pub fn within(self, buffers: Buffers, kind: PermitKind) -> Self {
        let mut present = self.room.present.lock();
        present.permit = Some(buffers.permit_anyway(kind, 0));
        present.bytes_each = match kind == PermitKind::RedisConnections {
            true if self.tls.mode().is_some() => REDIS_TLS_CONNECTION_BYTES,
            true => REDIS_CONNECTION_BYTES,
            false => CONNECTION_BYTES,
        };
        drop(present);
        self.room.buffers.get_or_init(|| buffers);
        self
    }

    /// Takes so many connections more than the node has memory for. Its front end decides who may keep these places.
    pub fn add_spare_places(&self, places: usize) {
        self.room.present.lock().spare += places;
    }

    /// What each connection counts for.
    #[must_use]
    pub fn connection_bytes(&self) -> usize {
        self.room.present.lock().bytes_each
    }

    /// The next connection.
    pub async fn next(&mut self) -> (Connection, SocketAddr) {
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, from)) => {
                        if let Some(connection) = self.admit(stream, from) {
                            return (connection, from);
                        }
                    }
                    Err(error) if is_of_one_connection(&error) => {}
                    Err(error) => pause(&self.room, &self.failing, &error).await,
                },
                Some(greeted) = self.greeted.join_next() => {
                    if let Ok(Some(connection)) = greeted {
                        return connection;
                    }
                }
            }
        }
    }

    /// Gives the connection a place. None if there is none, or if its handshake has begun.
    fn admit(&mut self, stream: TcpStream, from: SocketAddr) -> Option<Connection> {
        // A socket that is closed already fails at the first read.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
        let Some(slot) = ConnectionSlot::take(&self.room) else {
            metrics::get()
                .connections
                .turned_away(self.room.policy.name);
            return None;
        };
        let Some(credentials) = self.tls.now() else {
            return Some(Connection::new(
                Wire::Plain(stream),
                Origin::Unasked,
                from,
                slot,
            ));
        };
        let tls = self.tls.clone();
        let greeting = Box::pin(async move {
            let connection = greet(stream, from, slot, &tls, &credentials).await?;
            Some((connection, from))
        });
        self.greeted.spawn(self.handshakes.run(greeting));
        None
    }
}

/// The system refused to accept a connection.
async fn pause(room: &ConnectionTable, failing: &Throttle, error: &std::io::Error) {
    let name = room.policy.name;
    metrics::get().connections.accept_failed(name);
    if let Some(times) = failing.happened() {
        tracing::error!(
            listener = name,
            times,
            %error,
            "cannot accept connections; retrying"
        );
    }
    sleep(PAUSE).await;
}

/// True if the next connection may be accepted at once: this one was over before it was accepted.
fn is_of_one_connection(error: &std::io::Error) -> bool {
    use std::io::ErrorKind;
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset
    )
}

/// The connections, for tonic. It never ends.
pub fn incoming(acceptor: Acceptor) -> impl Stream<Item = std::io::Result<Gathered<Connection>>> {
    stream::unfold(acceptor, |mut acceptor| async move {
        let (connection, _) = acceptor.next().await;
        Some((Ok(Gathered::new(connection)), acceptor))
    })
    .boxed()
}

impl axum::serve::Listener for Acceptor {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let (mut connection, from) = self.next().await;
        connection.join(&self.served);
        (connection, from)
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
