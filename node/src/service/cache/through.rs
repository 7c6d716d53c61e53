//! Namespaces whose writes go through to the home: its node's agent carries them out.
//!
//! Invariant: operations on a key that is written go to one agent, in their order. Where they go decides how long they
//! take, and never what comes of them.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::{join, join_all};
use lockstep_model::{Millis, NodeId, ShardId, cache::id::BootTime};
use lockstep_proto::{
    cache::v1::{self as pb, operation_result::Result as Outcome},
    raft::v1 as wire,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::{
    convert::{self, Asked, Checked, failure},
    definitions,
    here::carry_out_here,
};
use crate::{
    cluster::router::RouteError,
    error::{fault::Fault, reason::Reason},
    service::{
        cache::coherence::{agent::CALL_TIMEOUT, namespaces::Namespace, now},
        context::NodeContext,
    },
};

/// How long a home that has a successor may still take to answer. One that has handed over does so at once.
const GRACE: Duration = Duration::from_millis(500);

/// What became of one operation.
type Done = Result<Outcome, Fault>;

/// Carries operations out: what writes, and what reads the same keys, where the home is.
pub(super) async fn carry_out(
    context: &Arc<NodeContext>,
    namespace: &Namespace,
    operations: Vec<pb::Operation>,
    checked: Vec<(Checked, Asked)>,
    sent: BootTime,
) -> Vec<Done> {
    let count = operations.len();
    let writes = checked
        .iter()
        .filter(|(one, _)| !one.operation.only_reads());
    let written: HashSet<_> = writes.map(|(one, _)| one.key.clone()).collect();
    let directory = context.directory();
    let (mut here, mut places_here) = (Vec::new(), Vec::new());
    let mut there: BTreeMap<NodeId, (ShardId, Vec<_>)> = BTreeMap::new();
    for (at, (operation, checked)) in operations.into_iter().zip(checked).enumerate() {
        let shard =
            directory.shard_of_cache_key(&checked.0.key, namespace.record.definition.one_shard);
        let home = directory.leader(shard).filter(|home| *home != directory.me);
        match home.filter(|_| written.contains(&checked.0.key)) {
            Some(home) => {
                let (_, sent) = there.entry(home).or_insert((shard, Vec::new()));
                sent.push((at, operation));
            }
            None => {
                here.push(checked);
                places_here.push(at);
            }
        }
    }
    let told = there
        .into_iter()
        .map(|(home, (shard, operations))| async move {
            let (places, operations): (Vec<_>, Vec<_>) = operations.into_iter().unzip();
            let count = places.len();
            // A node that hangs loses all its shards, so it is enough to watch one.
            let answer = tokio::select! {
                answer = send(context, namespace, home, operations, sent) => answer,
                () = given_up(context, shard, home) => Err(unknown()),
            };
            let done = match answer {
                Ok(done) if done.len() == count => done,
                Ok(_) => vec![Err(unknown()); count],
                Err(fault) => vec![Err(fault); count],
            };
            places.into_iter().zip(done)
        });
    let (here, there) = join(
        carry_out_here(context, namespace, here, sent),
        join_all(told),
    )
    .await;
    let done = places_here.into_iter().zip(here);
    let done: BTreeMap<usize, Done> = done.chain(there.into_iter().flatten()).collect();
    debug_assert_eq!(done.len(), count, "each operation has one result");
    done.into_values().collect()
}

/// Returns when no answer is expected from a node any more.
pub(super) async fn given_up(context: &NodeContext, shard: ShardId, home: NodeId) {
    let began = Instant::now();
    let is_replaced = || {
        context
            .directory()
            .leader(shard)
            .is_some_and(|it| it != home)
    };
    while began.elapsed() < CALL_TIMEOUT && !is_replaced() {
        sleep(GRACE / 4).await;
    }
    sleep(GRACE).await;
}

/// What is told of operations whose answer was lost.
fn unknown() -> Fault {
    let words = "the key's home was lost before it answered: the operation may or may not have taken effect; check before you repeat it";
    Fault::new(Code::Unknown, Reason::UnknownOutcome, words)
}

async fn send(
    context: &NodeContext,
    namespace: &Namespace,
    home: NodeId,
    operations: Vec<pb::Operation>,
    sent: BootTime,
) -> Result<Vec<Done>, Fault> {
    let nobody = || {
        Fault::from(RouteError::NoLeader {
            shard: ShardId::META,
        })
    };
    let node = context.directory().node(home).ok_or_else(nobody)?;
    let peer = context.peers().get(home, &node.peer_address);
    let mut client = peer.map_err(|_| nobody())?.client();
    let waited = now().since(sent);
    let request = wire::ExecuteInCacheRequest {
        waited_ms: waited.0,
        to: Some(context.peers().addressee(home, ShardId::META)),
        execute: Some(pb::ExecuteRequest {
            namespace: namespace.record.name.as_str().to_owned(),
            operations,
        }),
    };
    // A home that has stopped finds the end of the call right behind it.
    let left = CALL_TIMEOUT.saturating_sub(Duration::from_millis(waited.0));
    let answer = timeout(left, client.execute_in_cache(request)).await;
    let answer = answer.map_err(|_| unknown())?.map_err(|_| unknown())?;
    let answer = answer.into_inner().executed;
    let results = answer.unwrap_or_default().results.into_iter();
    let results = results.map(|result| match result.result {
        Some(Outcome::Failure(failure)) => Err(failed(failure)),
        Some(done) => Ok(done),
        None => Err(unknown()),
    });
    Ok(results.collect())
}

/// A failure that another node told of.
pub(super) fn failed(failure: pb::Failure) -> Fault {
    let reason = Reason::parse(&failure.reason).unwrap_or(Reason::UnknownOutcome);
    let mut fault = Fault::new(Code::from(failure.code), reason, failure.message);
    fault.metadata = failure.metadata;
    fault.retry_ms = u32::try_from(failure.retry_after_ms).unwrap_or(u32::MAX);
    fault
}

/// Carries out here what another node's clients asked for, and have waited for so long.
///
/// # Errors
/// If the request is malformed: two versions disagree.
pub async fn serve(
    context: &Arc<NodeContext>,
    request: pb::ExecuteRequest,
    waited: Millis,
) -> Result<pb::ExecuteResponse, Status> {
    let sent = now().before(waited);
    let namespace = definitions::find(context, &request.namespace);
    let namespace = namespace.await?;
    let mut checked = Vec::with_capacity(request.operations.len());
    for operation in &request.operations {
        checked.push(convert::operation("", &namespace.record, operation)?);
    }
    let results = carry_out_here(context, &namespace, checked, sent).await;
    let results = results.into_iter().map(|result| pb::OperationResult {
        result: Some(result.unwrap_or_else(|fault| Outcome::Failure(failure(fault)))),
    });
    Ok(pb::ExecuteResponse {
        results: results.collect(),
        routing: None,
    })
}
