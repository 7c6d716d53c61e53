//! Namespaces whose writes go through to the home: its node's agent carries them out.
//!
//! Invariant: operations on a key that is written go to one agent, in their order. Where they go decides how long they
//! take, and never what comes of them.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, FutureExt as _, join, join_all};
use lockstep_model::{Millis, NodeId, ShardId, cache::id::BootTime};
use lockstep_proto::{
    cache::v1::{self as pb, operation_result::Result as Outcome},
    raft::v2 as wire,
};
use prost::Message;
use tokio::time::Instant;
use tonic::Status;

use super::{
    coherence::{agent::CALL_TIMEOUT, namespaces::Namespace, now},
    convert::{self, Asked, Checked, failure},
    definitions,
    forward::{self, Repeat, Retry},
    here::carry_out_here,
    program::task::Failure,
};
use crate::{cluster::router::time_left, error::fault::Fault, service::context::NodeContext};

/// What became of one operation.
type Done = Result<Outcome, Fault>;
/// An operation with its place in the request: as it was sent, and checked.
type Numbered = (usize, (pb::Operation, (Checked, Asked)));

/// What the operations of a request share.
#[derive(Clone, Copy)]
struct Request<'a> {
    context: &'a NodeContext,
    namespace: &'a Namespace,
    sent: BootTime,
    retry: Retry,
}

/// Carries operations out: what writes, and what reads the same keys, where the home is.
pub(super) async fn carry_out(
    context: &Arc<NodeContext>,
    namespace: &Namespace,
    operations: Vec<pb::Operation>,
    checked: Vec<(Checked, Asked)>,
    sent: BootTime,
) -> Vec<Done> {
    let left = CALL_TIMEOUT.saturating_sub(Duration::from_millis(now().since(sent).0));
    // Their ids are the client's, so only it can repeat them.
    let retry = Retry::new(Repeat::Unsafe, Instant::now() + left);
    let request = Request {
        context,
        namespace,
        sent,
        retry,
    };
    let operations = operations.into_iter().zip(checked).enumerate().collect();
    request.route(operations).await.into_values().collect()
}

impl<'a> Request<'a> {
    fn route(self, operations: Vec<Numbered>) -> BoxFuture<'a, BTreeMap<usize, Done>> {
        let (context, one_shard) = (self.context, self.namespace.record.definition.one_shard);
        let all = operations.iter().map(|(_, (_, (one, _)))| one);
        let writes = all.filter(|one| !one.operation.only_reads());
        let homes = writes.filter_map(|one| {
            let shard = context.directory().shard_of_cache_key(&one.key, one_shard);
            Some((
                one.key.clone(),
                (shard, forward::remote_home(context, shard)?),
            ))
        });
        let homes: HashMap<_, _> = homes.collect();
        let (mut here, mut places) = (Vec::new(), Vec::new());
        // A node that hangs loses all its shards, so it is enough to watch one.
        let mut there: BTreeMap<NodeId, (ShardId, Vec<_>)> = BTreeMap::new();
        for (at, (operation, checked)) in operations {
            if let Some(&(shard, home)) = homes.get(&checked.0.key) {
                let (_, sent) = there.entry(home).or_insert((shard, Vec::new()));
                sent.push((at, (operation, checked)));
            } else {
                here.push(checked);
                places.push(at);
            }
        }
        let there = there
            .into_iter()
            .map(|(home, (shard, all))| self.forward((shard, home), all));
        let here = carry_out_here(context, self.namespace, here, self.sent);
        let done = join(here, join_all(there)).map(|(here, there)| {
            let here = places.into_iter().zip(here);
            here.chain(there.into_iter().flatten()).collect()
        });
        done.boxed()
    }

    async fn forward(
        mut self,
        home: (ShardId, NodeId),
        operations: Vec<Numbered>,
    ) -> BTreeMap<usize, Done> {
        let done = match self.send(home, &operations).await {
            Ok(done) => done,
            Err(failure) => match self.retry.after(home.0, failure).await {
                Ok(()) => return self.route(operations).await,
                Err(fault) => vec![Err(fault); operations.len()],
            },
        };
        operations.iter().map(|(at, _)| *at).zip(done).collect()
    }

    async fn send(
        self,
        home: (ShardId, NodeId),
        operations: &[Numbered],
    ) -> Result<Vec<Done>, Failure> {
        let execute = Some(pb::ExecuteRequest {
            namespace: self.namespace.record.name.as_str().to_owned(),
            operations: operations.iter().map(|(_, (it, _))| it.clone()).collect(),
        });
        let (waited_ms, deadline) = (now().since(self.sent).0, self.retry.deadline);
        let bytes = execute.as_ref().map_or(0, Message::encoded_len);
        let arrival = (self.context.router).transit_deadline(home.1, bytes, time_left());
        let answer = forward::call(self.context, home, deadline, |mut client, to| async move {
            let request = wire::ExecuteInCacheRequest {
                to: Some(to),
                execute,
                waited_ms,
                deadline: arrival,
            };
            client.execute_in_cache(request).await
        });
        let results = answer.await?.executed.unwrap_or_default().results;
        let done = results.into_iter().filter_map(|it| match it.result {
            Some(Outcome::Failure(failure)) => Some(Err(forward::failed(failure))),
            done => done.map(Ok),
        });
        let done: Vec<_> = done.collect();
        (done.len() == operations.len())
            .then_some(done)
            .ok_or(Failure::Unknown)
    }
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
