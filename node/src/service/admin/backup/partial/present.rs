//! What has a name now, and whether a restore may replace it.
//!
//! Invariant: every shard is asked. Messages count in any state, and a namespace with a Redis behind it is never empty.

use futures::future::try_join_all;
use lockstep_model::{
    Answer, CacheAnswer, CacheQuery, Query,
    meta::{NamespaceRecord, QueueRecord},
    name::Name,
    text::several,
};

use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::{cache, context::NodeContext, queues},
};

pub(super) async fn namespace(
    node: &NodeContext,
    name: &Name,
) -> Result<Option<NamespaceRecord>, Fault> {
    match cache::definitions::look_up(node, name).await {
        Err(fault) if fault.reason == Reason::NamespaceNotFound => Ok(None),
        found => found.map(Some),
    }
}

pub(super) async fn check_no_messages(router: &Router, record: &QueueRecord) -> Result<(), Fault> {
    let shards = router.directory().data_shards();
    let views = shards.map(|shard| queues::definitions::view(router, record.queue, shard));
    let views = try_join_all(views).await?.into_iter().flatten();
    let partitions = views.flat_map(|view| view.partitions);
    match partitions
        .map(|it| it.counts.length() + it.counts.follow_ups)
        .sum::<u64>()
    {
        0 => Ok(()),
        count => Err(not_empty(
            "queue",
            &record.name,
            &format!("holds {}", several(count, "message")),
        )),
    }
}

pub(super) async fn check_no_keys(router: &Router, record: &NamespaceRecord) -> Result<(), Fault> {
    let (namespace, name) = (record.namespace, &record.name);
    if record.definition.redis.is_some() {
        return Err(not_empty("namespace", name, "has its keys in a Redis"));
    }
    let describe = Query::Cache(CacheQuery::Describe { namespace });
    let shards = router.directory().data_shards();
    let mut count = 0;
    for answer in try_join_all(shards.map(|shard| router.query(shard, describe.clone()))).await? {
        if let Answer::Cache(CacheAnswer::Namespace(Some(view))) = answer {
            count += view.usage.keys;
        }
    }
    match count {
        0 => Ok(()),
        count => Err(not_empty(
            "namespace",
            name,
            &format!("holds {}", several(count, "key")),
        )),
    }
}

fn not_empty(kind: &str, name: &Name, why: &str) -> Fault {
    let words = format!(
        "nothing was restored, because {kind} {name} {why}: restore under another name, or stop its writers and delete it"
    );
    Fault::failed(Reason::NotEmpty, words).with(kind, name)
}
