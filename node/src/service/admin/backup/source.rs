//! What a backup reads: a consistent cut, or the live shards before cluster version 4.
//!
//! Invariant: a page comes with all its bodies.

use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Millis, Query, ShardId,
    backup::{BackupAnswer, BackupQuery, Found},
};

use super::{
    ask::{ask, wrong_answer},
    cut::Cut,
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
};

/// Bodies of a page that are read at once.
const READS_AT_ONCE: usize = 64;
/// How often a live page is read of which a body has gone meanwhile.
const MAX_TRIES: usize = 20;

/// The shards of a backup.
pub(super) enum Shards<'a> {
    /// Each answer is of another moment. Nodes of release 0.2.0 can do no more.
    Live(&'a Router),
    /// All answers are of one.
    Frozen(Cut),
}

impl Shards<'_> {
    pub(super) async fn meta(&mut self, query: MetaQuery) -> Result<MetaAnswer, Fault> {
        let query = Query::Meta(query);
        let answer = match self {
            Self::Live(router) => router.query(ShardId::META, query).await?,
            Self::Frozen(cut) => cut.query(ShardId::META, &query).await?.0,
        };
        let Answer::Meta(answer) = answer else {
            return Err(wrong_answer());
        };
        Ok(answer)
    }

    /// An answer, and the bodies that it refers to.
    pub(super) async fn page(
        &mut self,
        shard: ShardId,
        query: &BackupQuery,
    ) -> Result<(BackupAnswer, Vec<Bytes>), Fault> {
        match self {
            Self::Live(router) => live_page(router, shard, query).await,
            Self::Frozen(cut) => {
                let (answer, bodies) = cut.query(shard, &Query::Backup(query.clone())).await?;
                let Answer::Backup(answer) = answer else {
                    return Err(wrong_answer());
                };
                Ok((answer, bodies))
            }
        }
    }
}

async fn live_page(
    router: &Router,
    shard: ShardId,
    query: &BackupQuery,
) -> Result<(BackupAnswer, Vec<Bytes>), Fault> {
    for _ in 0..MAX_TRIES {
        let mut answer = ask(router, shard, query.clone()).await?;
        let answered = Instant::now();
        if let Some(bodies) = read_bodies(router, shard, &answer.found).await? {
            // The caller pairs this time with its wall clock.
            let passed = u64::try_from(answered.elapsed().as_millis()).unwrap_or(0);
            answer.now = answer.now.plus(Millis(passed));
            return Ok((answer, bodies));
        }
    }
    let words = format!("shard {shard} changes faster than it can be read: try again");
    Err(Fault::unavailable(Reason::Overloaded, words))
}

/// None if one of them is gone.
async fn read_bodies(
    router: &Router,
    shard: ShardId,
    found: &Found,
) -> Result<Option<Vec<Bytes>>, Fault> {
    let mut reads = Vec::new();
    for body in found.bodies() {
        reads.push(async move { router.read_body(shard, &body).await }.boxed());
    }
    let reads = stream::iter(reads).buffered(READS_AT_ONCE);
    let bodies: Vec<Option<Bytes>> = reads.try_collect().await?;
    Ok(bodies.into_iter().collect())
}
