//! Reads queues, the cache and accounts for a backup, while the cluster serves.
//!
//! Invariants: a message that was stored before the backup began, and is still there when its page is read, is in the
//! backup, even if it is dead-lettered meanwhile. Whatever forbids the backup at its beginning is found before its first
//! part is sent.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use lockstep_model::{
    Answer, FencingToken, MetaAnswer, MetaQuery, MetaRefusal, Query, ShardId,
    backup::{BackupQuery, Found, Moment, Phase, Piece},
    cache::memory::WritePolicy,
    meta::{NamespaceRecord, QueueRecord},
    name::Name,
    page::MAX_PAGE,
    queue::{
        export::Cursor,
        id::{PartitionId, PartitionNumber},
        route::shard_of_partition,
    },
};
use lockstep_proto::cluster::v1 as pb;
use tonic::Status;

use super::{
    ask::{Summary, ask, summaries, summary, wrong_answer},
    stream::{PieceWriter, Sender},
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    process::clock,
    service::{accounts::following, cache::scan, context::NodeContext, queues::topics},
};

/// Queues in one piece: a restore tells their shards of all these at once.
const QUEUES_PER_PIECE: usize = 64;
/// Namespaces in one piece: each may have some certificates, and every shard is told of each.
const NAMESPACES_PER_PIECE: usize = 8;
/// Topics in one piece: a page has at most a megabyte, however many these are.
const TOPICS_PER_PIECE: u32 = 256;
/// Bodies of a page that are read at once.
const READS_AT_ONCE: usize = 64;
/// How often a page is read of which a body has gone meanwhile.
const MAX_TRIES: usize = 20;

/// What a backup is going to hold.
pub(super) struct Export {
    /// Each after its dead-letter queue.
    queues: Vec<QueueRecord>,
    namespaces: Vec<NamespaceRecord>,
    shards: Vec<Summary>,
    is_encrypted: bool,
}

impl Export {
    /// Lists what there is, for a client that encrypts the backup or does not.
    pub(super) async fn plan(router: &Router, is_encrypted: bool) -> Result<Self, Fault> {
        let shards = summaries(router).await?;
        let restore = shards.first().and_then(|(_, meta, _)| meta.restore);
        if restore.is_some_and(|restore| restore.phase == Phase::Importing) {
            return Err(MetaRefusal::RestoreUnfinished.into());
        }
        let mut export = Self {
            queues: targets_first(queues(router).await?)?,
            namespaces: namespaces(router).await?,
            shards,
            is_encrypted,
        };
        if let Some(name) = export.requiring_encryption() {
            export.check_encryption(name)?;
        }
        // Manifests adopt them again, maybe under other names. A deletion that is under way is called off.
        for record in &mut export.queues {
            record.manager.clear();
            record.definition.closed = false;
        }
        for record in &mut export.namespaces {
            record.manager.clear();
        }
        Ok(export)
    }

    fn requiring_encryption(&self) -> Option<&Name> {
        let mut queues = self.queues.iter();
        let queue = queues.find(|it| it.definition.require_encryption);
        let mut namespaces = self.namespaces.iter();
        let namespace = namespaces.find(|it| it.definition.require_encryption);
        queue.map(|it| &it.name).or(namespace.map(|it| &it.name))
    }

    /// Refuses to send something that requires encryption in the clear.
    fn check_encryption(&self, name: &Name) -> Result<(), Fault> {
        if self.is_encrypted {
            return Ok(());
        }
        let words = format!("{name} requires encryption: give --encryption-key-file");
        Err(Fault::invalid("encrypted", words))
    }

    /// The greatest token that each data shard has given.
    pub(super) fn last_tokens(&self) -> Vec<(ShardId, FencingToken)> {
        let shards = self.shards.iter().skip(1);
        shards
            .map(|(shard, it, _)| (*shard, it.last_token))
            .collect()
    }

    /// What the head says of the contents.
    pub(super) fn describe(&self) -> pb::BackupContents {
        let shards = || self.shards.iter().skip(1);
        let redis = self.namespaces.iter();
        let redis = redis.filter_map(|it| it.definition.redis.as_ref());
        pb::BackupContents {
            backup_id: rand::random(),
            queues: self.queues.len() as u64,
            namespaces: self.namespaces.len() as u64,
            redis_credentials: redis
                .filter(|redis| **redis != redis.without_secrets())
                .count() as u64,
            requires_encryption: self.requiring_encryption().is_some(),
            terms_before: shards()
                .map(|(_, it, _)| it.terms_before.0)
                .fold(0, u64::max),
            history_ms: shards().map(|(_, _, now)| now.0).fold(0, u64::max),
        }
    }

    /// Sends all pieces, and returns the end that follows them.
    pub(super) async fn send(
        &self,
        router: &Arc<NodeContext>,
        parts: &Sender,
    ) -> Result<pb::BackupEnd, Status> {
        let mut out = PieceWriter { parts, offset: 0 };
        for records in self.queues.chunks(QUEUES_PER_PIECE) {
            out.write(&Piece::Queues(records.to_vec()), &[]).await?;
        }
        for records in self.namespaces.chunks(NAMESPACES_PER_PIECE) {
            out.write(&Piece::Namespaces(records.to_vec()), &[]).await?;
        }
        self.send_topics(router, &mut out).await?;
        let shards = router.directory().settings.shards;
        let (mut messages, mut keys) = (0, 0);
        // Sources first: in the other order, a message that is dead-lettered between the two readings is in neither.
        for record in self.queues.iter().rev() {
            let queue = record.queue;
            for number in (0..record.definition.partitions).map(PartitionNumber) {
                let first = BackupQuery::Messages {
                    partition: PartitionId { queue, number },
                    after: Cursor::default(),
                };
                let shard = shard_of_partition(queue, number, shards);
                messages += self
                    .pages(router, shard, &record.name, first, &mut out)
                    .await?;
            }
        }
        for record in &self.namespaces {
            let namespace = record.namespace;
            if let WritePolicy::BackLocal(delay) = record.definition.write_policy {
                scan::write_back(router, namespace, delay).await?;
            }
            for shard in (1..=shards).map(ShardId) {
                let after = None;
                let first = BackupQuery::Values { namespace, after };
                keys += self
                    .pages(router, shard, &record.name, first, &mut out)
                    .await?;
            }
        }
        let (_, meta, _) = summary(router, ShardId::META).await?;
        out.write(&Piece::LastQueue(meta.last_queue), &[]).await?;
        let mut accounts = following::read(router, 0).await.map_err(Fault::from)?;
        // A manifest brings its user back, with the credential in its Secret.
        accounts.users.retain(|_, user| user.manager.is_empty());
        out.write(&Piece::Accounts(accounts), &[]).await?;
        Ok(pb::BackupEnd {
            shards,
            piece_bytes: out.offset,
            messages,
            keys,
        })
    }

    /// Sends the topics, without subscriptions of queues that are newer than the backup.
    async fn send_topics(&self, router: &Router, out: &mut PieceWriter<'_>) -> Result<(), Status> {
        let saved: HashSet<_> = self.queues.iter().map(|record| &record.name).collect();
        let mut after = None;
        loop {
            let mut page = topics::page(router, after, TOPICS_PER_PIECE).await?;
            let Some(last) = page.rows.last() else {
                return Ok(());
            };
            after = Some(last.name.clone());
            for topic in &mut page.rows {
                topic.manager.clear();
                topic.subscriptions.retain(|queue, _| saved.contains(queue));
            }
            out.write(&Piece::Topics(page.rows), &[]).await?;
        }
    }

    /// Sends a page and all after it; how many bodies they have. Empty ones are sent too, to show progress.
    async fn pages(
        &self,
        router: &Router,
        shard: ShardId,
        name: &Name,
        first: BackupQuery,
        out: &mut PieceWriter<'_>,
    ) -> Result<u64, Status> {
        let (mut next, mut count, mut tries) = (Some(first), 0, 0);
        while let Some(query) = next.take() {
            let answer = ask(router, shard, query.clone()).await?;
            let taken = Moment {
                time: answer.now,
                wall: clock::now(),
            };
            if answer.requires_encryption {
                self.check_encryption(name)?;
            }
            let (piece, following) = piece_of(&query, answer.found, taken)?;
            if let Some(bodies) = read_bodies(router, shard, &piece).await? {
                out.write(&piece, &bodies).await?;
                count += bodies.len() as u64;
                (next, tries) = (following, 0);
            } else if tries < MAX_TRIES {
                (next, tries) = (Some(query), tries + 1);
            } else {
                let words = format!("{name} changes faster than it can be read: try again");
                return Err(Fault::unavailable(Reason::Overloaded, words).into());
            }
        }
        Ok(count)
    }
}

/// The piece in an answer, and the query for the next page.
fn piece_of(
    query: &BackupQuery,
    found: Found,
    taken: Moment,
) -> Result<(Piece, Option<BackupQuery>), Fault> {
    match (query, found) {
        (&BackupQuery::Messages { partition, .. }, Found::Messages { items, next }) => {
            let piece = Piece::Messages {
                partition,
                taken,
                items,
            };
            let next = next.map(|after| BackupQuery::Messages { partition, after });
            Ok((piece, next))
        }
        (&BackupQuery::Values { namespace, .. }, Found::Values { values, next }) => {
            let next = next.map(|after| BackupQuery::Values {
                namespace,
                after: Some(after),
            });
            Ok((Piece::Values { taken, values }, next))
        }
        _ => Err(wrong_answer()),
    }
}

/// None if one of them is gone.
async fn read_bodies(
    router: &Router,
    shard: ShardId,
    piece: &Piece,
) -> Result<Option<Vec<Bytes>>, Fault> {
    let mut reads = Vec::new();
    for body in piece.bodies() {
        reads.push(async move { router.read_body(shard, &body).await }.boxed());
    }
    let reads = stream::iter(reads).buffered(READS_AT_ONCE);
    let bodies: Vec<Option<Bytes>> = reads.try_collect().await?;
    Ok(bodies.into_iter().collect())
}

async fn queues(router: &Router) -> Result<Vec<QueueRecord>, Fault> {
    let mut all: Vec<QueueRecord> = Vec::new();
    loop {
        let (after, limit) = (all.last().map(|last| last.name.clone()), MAX_PAGE);
        let query = Query::Meta(MetaQuery::Queues { after, limit });
        let Answer::Meta(MetaAnswer::Queues(page)) = router.query(ShardId::META, query).await?
        else {
            return Err(wrong_answer());
        };
        all.extend(page.rows);
        if !page.more {
            return Ok(all);
        }
    }
}

async fn namespaces(router: &Router) -> Result<Vec<NamespaceRecord>, Fault> {
    let mut all: Vec<NamespaceRecord> = Vec::new();
    loop {
        let (after, limit) = (all.last().map(|last| last.name.clone()), MAX_PAGE);
        let query = Query::Meta(MetaQuery::Namespaces { after, limit });
        let Answer::Meta(MetaAnswer::Namespaces(page)) = router.query(ShardId::META, query).await?
        else {
            return Err(wrong_answer());
        };
        all.extend(page.rows);
        if !page.more {
            return Ok(all);
        }
    }
}

/// Puts each queue after its dead-letter queue. Pages of different moments may lack that one, or show a cycle.
fn targets_first(queues: Vec<QueueRecord>) -> Result<Vec<QueueRecord>, Fault> {
    let mut sources: HashMap<_, Vec<QueueRecord>> = HashMap::new();
    for record in queues {
        let target = record.definition.dead_letter;
        sources.entry(target).or_default().push(record);
    }
    let mut ordered = sources.remove(&None).unwrap_or_default();
    let mut at = 0;
    while let Some(target) = ordered.get(at).map(|record| record.queue) {
        ordered.extend(sources.remove(&Some(target)).unwrap_or_default());
        at += 1;
    }
    if sources.is_empty() {
        return Ok(ordered);
    }
    let words = "dead-letter queues were changed while they were listed: try again";
    Err(Fault::unavailable(Reason::Overloaded, words))
}
