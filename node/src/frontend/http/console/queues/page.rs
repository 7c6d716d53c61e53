//! A page of queues by name, with what they hold now.
//!
//! Invariants: only the queues on the page are looked at. A shard that does not answer is named, and what it holds is
//! missing.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join, join_all, try_join_all};
use lockstep_model::{
    ShardId,
    queue::{id::PartitionNumber, route::shard_of_partition},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Holding, MAX_ROWS, Row, SHARD_LIMIT};
use crate::{
    auth::Access,
    cluster::router::Router,
    error::fault::Fault,
    service::queues::{dead_letter_counts, definitions::view, listing},
};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::frontend::http::console) struct Asked {
    pub(in crate::frontend::http::console) prefix: String,
    /// The `next` of the page before.
    after: String,
    rows: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::frontend::http::console) struct Page {
    rows: Vec<Row>,
    next: String,
    silent_shards: Vec<u32>,
}

pub(in crate::frontend::http::console) async fn read(
    router: &Router,
    access: &Access,
    asked: &Asked,
) -> Result<Page, Fault> {
    let limit = u32::try_from(asked.rows.clamp(1, MAX_ROWS)).unwrap_or(1);
    let listed = listing::page(router, access, &asked.prefix, &asked.after, limit).await?;
    let shards = router.directory().settings.queue_shards();
    let mut by_shard: BTreeMap<ShardId, BTreeSet<_>> = BTreeMap::new();
    for record in &listed.records {
        for number in 0..record.definition.partitions {
            let shard = shard_of_partition(record.queue, PartitionNumber(number), shards);
            by_shard.entry(shard).or_default().insert(record.queue);
        }
    }
    let answers = by_shard.into_iter().map(|(shard, queues)| async move {
        let received =
            dead_letter_counts::on_shard(router, shard, Vec::from_iter(queues.clone()), None);
        let views = queues.into_iter().map(|queue| view(router, queue, shard));
        (
            shard,
            timeout(SHARD_LIMIT, join(try_join_all(views), received)).await,
        )
    });
    let (mut holdings, mut silent_shards) = (BTreeMap::<_, Holding>::new(), Vec::new());
    for (shard, answer) in join_all(answers).await {
        let Ok((Ok(views), Ok(received))) = answer else {
            silent_shards.push(shard.0);
            continue;
        };
        for (partition, count) in received {
            holdings.entry(partition.queue).or_default().dead += count;
        }
        for view in views.into_iter().flatten() {
            let holding = holdings.entry(view.queue).or_default();
            for partition in &view.partitions {
                holding.add_partition(&Holding::of(partition, view.now));
            }
        }
    }
    let rows = listed.records.iter().map(|record| Row {
        holding: holdings.get(&record.queue).copied().unwrap_or_default(),
        ..Row::empty(record)
    });
    Ok(Page {
        rows: rows.collect(),
        next: listed.next,
        silent_shards,
    })
}
