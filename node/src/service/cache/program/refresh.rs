//! Does for keys what any program on them would, when none comes: deletes what has expired, and serves the clients that
//! wait. A client may just have begun to wait, or a key may have expired or been written through its line.
//!
//! Invariant: it goes through the namespace's queue, so it sees all programs before it.

use std::sync::Arc;

use lockstep_model::{ShardId, cache::id::CacheKey};
use tokio::time::Instant;

use super::{
    submit::attempt,
    task::{Code, Fences, Task},
};
use crate::service::{
    cache::coherence::{agent::CALL_TIMEOUT, namespaces::Namespace},
    context::NodeContext,
};

/// Refreshes keys whose home is here. They are ascending and distinct. False if that has failed.
pub(in crate::service::cache) async fn refresh(
    context: &Arc<NodeContext>,
    (shard, namespace): (ShardId, &Arc<Namespace>),
    keys: Vec<CacheKey>,
) -> bool {
    let task = Task {
        id: None,
        is_repeat: false,
        namespace: Arc::clone(namespace),
        code: Code::Refresh,
        keys,
        fences: Fences::new(),
        deadline: Instant::now() + CALL_TIMEOUT,
        // So it travels no further.
        forwarded: Some(Arc::default()),
        reply_credit: 0,
    };
    attempt(context, shard, Arc::new(task)).await.is_ok()
}
