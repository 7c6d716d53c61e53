//! The Redis protocol, on the cache. Database N is the namespace `redis-N`.
//!
//! A connection parses commands (`request`), checks them (`session`), and groups those that arrived together into a
//! `batch`. A batch that only reads runs here; any other goes as one `program` to the node that leads its shard.
//!
//! Invariant: neither Lua nor Redis's replies enter the log; only the writes that come of them do.

mod batch;
mod commands;
mod connection;
mod fault;
mod glob;
pub(super) mod hash_field;
mod lru;
mod number;
mod program;
mod reply;
mod request;
mod script;
mod session;
mod store;

use std::sync::Arc;

use tokio::{sync::Semaphore, task::JoinSet};
use tokio_util::sync::CancellationToken;

pub use self::program::RedisInterpreter;
use crate::{net::transport::Acceptor, service::Services};

/// Serves Redis's clients until `stop` is cancelled, and then lets them finish the commands that are running. While the node
/// cannot serve, connections are closed at once: clients take that for its death, and connect to another.
///
/// # Errors
/// Never: a connection that fails is closed.
pub async fn serve(
    mut acceptor: Acceptor,
    services: Services,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (mut connections, services) = (JoinSet::new(), Arc::new(services));
    let buffers = Arc::new(Semaphore::new(connection::MAX_NODE_BUFFER_BYTES));
    let sources = Arc::new(script::Sources::default());
    let mut id = 0;
    loop {
        let stream = tokio::select! {
            () = stop.cancelled() => break,
            () = services.entry.stops_serving(), if !connections.is_empty() => {
                connections.shutdown().await;
                continue;
            }
            Some(_) = connections.join_next() => continue,
            (stream, _) = acceptor.next() => stream,
        };
        if services.entry.serves().is_err() {
            continue;
        }
        id += 1;
        let scripts = script::LoadedScripts::new(Arc::clone(&sources));
        let session =
            session::Session::new(Arc::clone(&services), stream.remote().clone(), id, scripts);
        let serving = connection::serve(stream, session, Arc::clone(&buffers), stop.child_token());
        connections.spawn(Box::pin(serving));
    }
    drop(acceptor);
    while connections.join_next().await.is_some() {}
    Ok(())
}
