//! Serves watches: from one shard for a single lock, from all shards for a prefix.
//!
//! Invariant: each message concerns one shard, and events of a shard are in order. A watch that
//! cannot report everything ends with an error that says so.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, future::join_all, stream::BoxStream};
use lockstep_model::{ClusterId, Revision, ShardId};
use lockstep_proto::lock::v1 as pb;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::convert;
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    process::memory::{Buffers, MessageCharge, Outbox, PermitKind},
    service::locks::changes::{self, Broken, FOLLOWER_BYTES, News, target::Target},
};

/// Messages that wait for the connection.
const AHEAD: usize = 16;

/// What a client hears.
pub type Answers = BoxStream<'static, Result<pb::WatchResponse, Status>>;

/// A message is charged to the node's pool while it waits for the connection.
type Charged = (pb::WatchResponse, MessageCharge);
type Responses = mpsc::Sender<Result<Charged, Status>>;

/// Serves a watch until the client goes, or changes are missed.
///
/// # Errors
/// If a field is out of bounds.
pub fn serve(
    router: Arc<Router>,
    buffers: Buffers,
    request: pb::WatchRequest,
    stop: CancellationToken,
) -> Result<Answers, Fault> {
    let target = target(request.target)?;
    let directory = router.directory();
    let shards: Vec<ShardId> = match &target {
        Target::Name(name) => vec![directory.shard_of_lock(name)],
        // Also those without locks: applications wait until every data shard has caught up.
        Target::Prefix(_) => directory.data_shards().collect(),
    };
    let after = positions(directory.cluster, &shards, &request.after)?;
    let (outbox, outgoing) = Outbox::<Charged, Status>::open(buffers.clone(), AHEAD);
    tokio::spawn(async move {
        // Its stream is admitted already.
        let _permit = buffers.permit_anyway(PermitKind::Streams, shards.len() * FOLLOWER_BYTES);
        let responses = outbox.sender();
        let followed = shards.into_iter().map(|shard| {
            let position = after.get(&shard).copied();
            follow(
                Arc::clone(&router),
                buffers.clone(),
                shard,
                target.clone(),
                position,
                responses.clone(),
            )
        });
        tokio::select! {
            _ = join_all(followed) => {}
            () = responses.closed() => {}
            () = outbox.stalled() => {
                let words = "the watch was not read while this node lacked memory: resume it from its last positions";
                outbox.abort(Fault::unavailable(Reason::Overloaded, words).into());
            }
            () = stop.cancelled() => {
                let fault = Fault::unavailable(Reason::ShuttingDown, "this node is stopping");
                // A client that no longer reads need not know.
                let _ = responses.try_send(Err(fault.into()));
            }
        }
    });
    let answers = outgoing.map(|told| told.map(|(message, _charge)| message));
    Ok(answers.boxed())
}

/// Where the watch resumes.
fn positions(
    cluster: ClusterId,
    shards: &[ShardId],
    positions: &[pb::Position],
) -> Result<BTreeMap<ShardId, Revision>, Fault> {
    let mut after = BTreeMap::new();
    for (at, position) in positions.iter().enumerate() {
        let of = match position.cluster_id.as_str() {
            "" => Ok(cluster),
            id => id.parse::<ClusterId>(),
        };
        let of = of.map_err(|_| {
            Fault::invalid(
                format!("after[{at}].cluster_id"),
                "must be the cluster_id of the message that told the position",
            )
        })?;
        if of != cluster {
            let words = format!(
                "the positions are those of cluster {of}, and this is cluster {cluster}, which counts anew: begin with the present holders"
            );
            return Err(Fault::new(Code::OutOfRange, Reason::WatchCompacted, words)
                .with("cluster", cluster));
        }
        let shard = ShardId(position.shard);
        if !shards.contains(&shard) || after.insert(shard, Revision(position.revision)).is_some() {
            return Err(Fault::invalid(
                format!("after[{at}].shard"),
                format!("is {shard}; must be a shard of what is watched, and named once"),
            ));
        }
    }
    Ok(after)
}

fn target(target: Option<pb::watch_request::Target>) -> Result<Target, Fault> {
    match target {
        Some(pb::watch_request::Target::Name(name)) => {
            Ok(Target::Name(convert::name("name", &name)?))
        }
        Some(pb::watch_request::Target::Prefix(prefix)) => Target::prefix(prefix)
            .ok_or_else(|| Fault::invalid("prefix", "is longer than any lock's name")),
        None => Err(Fault::invalid("target", "must be a name or a prefix")),
    }
}

/// Reports the changes in one shard.
async fn follow(
    router: Arc<Router>,
    buffers: Buffers,
    shard: ShardId,
    target: Target,
    after: Option<Revision>,
    responses: Responses,
) {
    let (sender, mut news) = mpsc::channel(1);
    let cluster = router.directory().cluster;
    let following = changes::follow(router, buffers, shard, target, after, sender);
    let telling = async {
        while let Some(told) = news.recv().await {
            // A message copies the values that changes share, so it is built only once it has a place.
            let Ok(place) = responses.reserve().await else {
                return;
            };
            match told {
                Ok(told) => place.send(Ok(response(cluster, shard, told))),
                Err(broken) => {
                    place.send(Err(broken_off(shard, broken).into()));
                    return;
                }
            }
        }
    };
    tokio::join!(following, telling);
}

fn response(cluster: ClusterId, shard: ShardId, news: News) -> Charged {
    let message = pb::WatchResponse {
        cluster_id: cluster.to_string(),
        shard: shard.0,
        revision: news.revision.map_or(0, |revision| revision.0),
        changes: news.changes.into_iter().map(convert::change).collect(),
    };
    (message, news.charge)
}

fn broken_off(shard: ShardId, broken: Broken) -> Fault {
    match broken {
        Broken::Compacted(compacted) => {
            let words = compacted.to_string();
            Fault::new(Code::OutOfRange, Reason::WatchCompacted, words).with("shard", shard)
        }
        Broken::Unserved(error) => Fault::from(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(cluster: ClusterId, shard: u32) -> pb::Position {
        pb::Position {
            shard,
            revision: 1,
            cluster_id: cluster.to_string(),
        }
    }

    /// Revision 1 of one cluster is not revision 1 of another, even if both have one.
    #[test]
    fn positions_of_another_cluster_are_compacted() {
        let (own, other) = (ClusterId([1; 16]), ClusterId([2; 16]));
        let shards = [ShardId(1), ShardId(2)];
        let after = positions(own, &shards, &[position(own, 2)]).unwrap();
        assert_eq!(after, BTreeMap::from([(ShardId(2), Revision(1))]));
        // Also where it had more shards.
        for shard in [2, 9] {
            let fault = positions(own, &shards, &[position(other, shard)]).unwrap_err();
            assert_eq!(
                (fault.code, fault.reason),
                (Code::OutOfRange, Reason::WatchCompacted)
            );
        }
        for bad in [
            vec![position(own, 9)],
            vec![position(own, 1), position(own, 1)],
            vec![pb::Position {
                cluster_id: "no id".to_owned(),
                ..position(own, 1)
            }],
        ] {
            let fault = positions(own, &shards, &bad).unwrap_err();
            assert_eq!(fault.code, Code::InvalidArgument, "{bad:?}");
        }
    }
}
