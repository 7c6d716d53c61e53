//! The Redis protocol, on the cache. Database N is the namespace `redis-N`, or a tenant's `TENANT.redis-N`.
//!
//! A connection parses commands (`request`), checks them (`session`), and groups those that arrived together into a
//! `batch`. A batch is one program of [`crate::service::redis`]. It runs on this node if it only reads, or else on the node that
//! leads its shard.
//!
//! Invariant: a connection's commands take effect in their order.

mod batch;
mod clients;
mod connection;
mod request;
mod session;
mod stalls;

use std::sync::Arc;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{
    net::transport::Acceptor,
    process::{crowd::Crowd, memory::PermitKind},
    service::Services,
};

/// Connections beyond those that the node has memory for. Only users with few connections keep these places.
const SPARE_PLACES: usize = 128;

/// Serves Redis's clients until the node stops. Then, and while it cannot serve, connections finish the commands that
/// are running and are closed: clients take that for its death, and connect to another.
///
/// # Errors
/// Never: a connection that fails is closed.
pub async fn serve(
    acceptor: Acceptor,
    services: Services,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (mut connections, services) = (JoinSet::new(), Arc::new(services));
    let mut acceptor = acceptor.within(
        services.entry.memory().buffers(),
        PermitKind::RedisConnections,
    );
    if services.authorizer.authenticates() {
        acceptor.add_spare_places(SPARE_PLACES);
    }
    let clients = clients::Clients::new(acceptor.connection_bytes());
    let drain = services.entry.drain();
    let connected = services.entry.connected();
    connected.set_redis(Arc::<clients::Clients>::clone(&clients));
    // Shared by the connections that have not been sent away.
    let mut dismissal = None::<CancellationToken>;
    let crowd = Crowd::default();
    let stalls = Arc::new(stalls::Stalls::new());
    loop {
        stalls.tick();
        let ticks = services.entry.router().ok().map(|it| it.ticks);
        let stream = tokio::select! {
            () = ticks.unwrap_or_default().sleep(stalls::TICK) => continue,
            () = stop.cancelled() => break,
            // Earlier than `stop`, which cuts off the peers that running commands need.
            () = drain.begun() => break,
            () = services.entry.stops_serving(), if dismissal.is_some() => {
                dismissal.take().unwrap_or_default().cancel();
                continue;
            }
            Some(_) = connections.join_next() => continue,
            (stream, _) = acceptor.next() => stream,
        };
        let (Ok(()), Ok(running)) = (services.entry.serves(), drain.guard()) else {
            continue;
        };
        let remote = stream.remote().clone();
        let client = clients.register(remote.address);
        let session = session::Session::new(Arc::clone(&services), remote, client);
        let dismissed = dismissal.get_or_insert_default().child_token();
        let serving = connection::serve(stream, session, Arc::clone(&stalls), dismissed, running);
        connections.spawn(crowd.run(Box::pin(serving)));
    }
    drop(acceptor);
    dismissal.unwrap_or_default().cancel();
    while connections.join_next().await.is_some() {}
    Ok(())
}
