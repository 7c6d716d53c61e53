//! Asks where a new producer or consumer costs least.
//!
//! Invariant: without an answer, any node and any id do.

use std::time::Duration;

use lockstep_model::id::ShardId;
use lockstep_proto::queue::v1::{LocateQueueRequest, LocateQueueResponse};
use tokio::time::timeout;

use crate::{Client, placement::Key};

/// How long the advice is waited for.
const PATIENCE: Duration = Duration::from_millis(500);

/// The shard whose leader to connect to, and for a producer its id.
pub(super) async fn locate(client: &Client, queue: &str, for_producer: bool) -> (Key, Option<u64>) {
    let asking = async {
        let address = client.candidates(&Key::Any).into_iter().next()?;
        let queue = queue.to_owned();
        let request = LocateQueueRequest {
            queue,
            for_producer,
        };
        let answer = client
            .channels()
            .queues(&address)
            .locate_queue(request)
            .await;
        Some(answer.ok()?.into_inner())
    };
    match timeout(PATIENCE, Box::pin(asking)).await {
        Ok(Some(LocateQueueResponse { shard, producer_id })) => (
            Key::Shard(ShardId(shard)),
            (producer_id != 0).then_some(producer_id),
        ),
        Ok(None) | Err(_) => (Key::Any, None),
    }
}
