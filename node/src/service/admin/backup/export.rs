//! Reads queues, the cache and accounts for a backup, while the cluster serves.
//!
//! Invariants: all of it is of one [cut](super::cut). Whatever forbids the backup is found before its first part is sent.
//! Only an encrypted backup has the credentials of a backing Redis.

use std::{collections::HashMap, sync::Arc};

use futures::future::try_join_all;
use lockstep_model::{
    Answer, FencingToken, MetaAnswer, MetaQuery, MetaRefusal, Query, ShardId, Timestamp,
    backup::{BackupQuery, Found, Moment, Phase, Piece},
    cache::store::{WritePolicy, redis::Redis},
    meta::{NamespaceRecord, QueueRecord, Settings},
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
    ask::{Summary, summary_in, wrong_answer},
    cut::Cut,
    stream::{PieceWriter, Sender},
};
use crate::{
    cluster::wall_time::{Median, WallTime},
    error::fault::Fault,
    process::memory::Buffers,
    service::{cache::scan, context::NodeContext},
};

/// Queues in one piece: a restore tells their shards of all these at once.
const QUEUES_PER_PIECE: usize = 64;
/// Namespaces in one piece: each may have some certificates, and every shard is told of each.
const NAMESPACES_PER_PIECE: usize = 8;
/// Topics in one piece: a page has at most a megabyte, however many these are.
const TOPICS_PER_PIECE: u32 = 256;

/// What a backup is going to hold.
pub(super) struct Export {
    /// Each after its dead-letter queue.
    queues: Vec<QueueRecord>,
    namespaces: Vec<NamespaceRecord>,
    shards: Vec<Summary>,
    is_encrypted: bool,
    time: WallTime,
}

impl Export {
    /// Freezes the shards, and lists what they have, for a client that encrypts the backup or does not.
    pub(super) async fn plan(
        node: &Arc<NodeContext>,
        is_encrypted: bool,
    ) -> Result<(Self, Cut), Fault> {
        write_back(node).await?;
        let time = WallTime::read(node, Median::Later).await?;
        let mut cut = Cut::take(node).await?;
        let mut shards = Vec::new();
        for shard in (0..=node.directory().settings.shards).map(ShardId) {
            shards.push(summary(&mut cut, shard).await?);
        }
        let restore = shards.first().and_then(|(_, meta, _)| meta.restore);
        if restore.is_some_and(|restore| restore.phase == Phase::Importing) {
            return Err(MetaRefusal::RestoreUnfinished.into());
        }
        let mut export = Self {
            queues: targets_first(queues(&mut cut).await?)?,
            namespaces: namespaces(&mut cut).await?,
            shards,
            is_encrypted,
            time,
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
            if let Some(redis) = record.definition.redis.as_mut().filter(|_| !is_encrypted) {
                *redis = redis.without_secrets();
            }
        }
        Ok((export, cut))
    }

    /// The Unix time, by the nodes' clocks together.
    pub(super) fn now(&self) -> Timestamp {
        self.time.now()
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
            redis_credentials: redis.filter(|redis| redis.has_secrets()).count() as u64,
            requires_encryption: self.requiring_encryption().is_some(),
            terms_before: shards()
                .map(|(_, it, _)| it.terms_before.0)
                .fold(0, u64::max),
            history_ms: shards().map(|(_, _, now)| now.0).fold(0, u64::max),
            consistent: true,
        }
    }

    /// Sends all pieces, and returns the end that follows them.
    pub(super) async fn send(
        &self,
        mut cut: Cut,
        settings: Settings,
        parts: &Sender,
        buffers: Buffers,
    ) -> Result<pb::BackupEnd, Status> {
        let shards = settings.shards;
        let mut out = PieceWriter {
            parts,
            buffers,
            offset: 0,
        };
        for records in self.queues.chunks(QUEUES_PER_PIECE) {
            out.write(&Piece::Queues(records.to_vec()), &[]).await?;
        }
        for records in self.namespaces.chunks(NAMESPACES_PER_PIECE) {
            out.write(&Piece::Namespaces(records.to_vec()), &[]).await?;
        }
        send_topics(&mut cut, &mut out).await?;
        send_schedules(&mut cut, &mut out).await?;
        send_move_tasks(&mut cut, &mut out).await?;
        for shard in (1..=shards).map(ShardId) {
            send_lock_records(&mut cut, shard, &mut out).await?;
        }
        let (mut messages, mut keys) = (0, 0);
        for record in &self.queues {
            let queue = record.queue;
            for number in (0..record.definition.partitions).map(PartitionNumber) {
                let first = BackupQuery::Messages {
                    partition: PartitionId { queue, number },
                    after: Cursor::default(),
                };
                let shard = shard_of_partition(queue, number, settings.queue_shards());
                messages += self
                    .pages(&mut cut, shard, &record.name, first, &mut out)
                    .await?;
            }
        }
        for record in &self.namespaces {
            for shard in (1..=shards).map(ShardId) {
                keys += self.send_keys(&mut cut, shard, record, &mut out).await?;
            }
        }
        let (_, meta, _) = summary(&mut cut, ShardId::META).await?;
        out.write(&Piece::LastQueue(meta.last_queue), &[]).await?;
        send_accounts(&mut cut, &mut out).await?;
        Ok(pb::BackupEnd {
            shards,
            piece_bytes: out.offset,
            messages,
            keys,
        })
    }

    /// Sends what a shard has of a namespace; how many keys that is.
    async fn send_keys(
        &self,
        cut: &mut Cut,
        shard: ShardId,
        record: &NamespaceRecord,
        out: &mut PieceWriter<'_>,
    ) -> Result<u64, Status> {
        let (namespace, name, after, from) = (record.namespace, &record.name, None, None);
        let first = BackupQuery::Values { namespace, after };
        let values = self.pages(cut, shard, name, first, out).await?;
        let first = BackupQuery::Collections { namespace, from };
        Ok(values + self.pages(cut, shard, name, first, out).await?)
    }

    /// Sends a page and all after it; how many messages or keys they have. Empty ones show progress.
    async fn pages(
        &self,
        cut: &mut Cut,
        shard: ShardId,
        name: &Name,
        first: BackupQuery,
        out: &mut PieceWriter<'_>,
    ) -> Result<u64, Status> {
        let (mut next, mut count) = (Some(first), 0);
        while let Some(query) = next {
            let (answer, bodies) = cut.page(shard, &query).await?;
            let taken = Moment {
                time: answer.now,
                wall: self.now(),
            };
            if answer.requires_encryption {
                self.check_encryption(name)?;
            }
            let (piece, following) = piece_of(&query, answer.found, taken)?;
            out.write(&piece, &bodies).await?;
            count += piece.count();
            next = following;
        }
        Ok(count)
    }
}

/// Sends users, roles and quotas.
async fn send_accounts(cut: &mut Cut, out: &mut PieceWriter<'_>) -> Result<(), Status> {
    let MetaAnswer::Accounts(accounts) = cut.meta(MetaQuery::Accounts { known: 0 }).await? else {
        return Err(wrong_answer().into());
    };
    let mut accounts = accounts.unwrap_or_default();
    // A manifest brings its user back, with the credential in its Secret.
    accounts.users.retain(|_, user| user.manager.is_empty());
    out.write(&Piece::Accounts(accounts), &[]).await?;
    if let MetaAnswer::Quotas(mut quotas) = cut.meta(MetaQuery::Quotas).await?
        && !quotas.0.is_empty()
    {
        // A manifest takes them over again.
        for quota in quotas.0.values_mut() {
            quota.manager.clear();
        }
        out.write(&Piece::Quotas(quotas), &[]).await?;
    }
    Ok(())
}

async fn send_move_tasks(cut: &mut Cut, out: &mut PieceWriter<'_>) -> Result<(), Status> {
    let query = MetaQuery::MoveTasks {
        source: None,
        active_only: false,
    };
    if let MetaAnswer::MoveTasks(tasks) = cut.meta(query).await?
        && !tasks.is_empty()
    {
        out.write(&Piece::MoveTasks(tasks), &[]).await?;
    }
    Ok(())
}

async fn send_topics(cut: &mut Cut, out: &mut PieceWriter<'_>) -> Result<(), Status> {
    let mut after = None;
    loop {
        let limit = TOPICS_PER_PIECE;
        let MetaAnswer::Topics(mut page) = cut.meta(MetaQuery::Topics { after, limit }).await?
        else {
            return Err(wrong_answer().into());
        };
        let Some(last) = page.rows.last() else {
            return Ok(());
        };
        after = Some(last.name.clone());
        for topic in &mut page.rows {
            topic.manager.clear();
        }
        out.write(&Piece::Topics(page.rows), &[]).await?;
    }
}

async fn send_schedules(cut: &mut Cut, out: &mut PieceWriter<'_>) -> Result<(), Status> {
    let (mut after, limit) = (None, MAX_PAGE);
    loop {
        let query = MetaQuery::Schedules { after, limit };
        let MetaAnswer::Schedules(mut page) = cut.meta(query).await? else {
            return Err(wrong_answer().into());
        };
        let Some(last) = page.rows.last() else {
            return Ok(());
        };
        after = Some(last.name.clone());
        for schedule in &mut page.rows {
            schedule.manager.clear();
        }
        out.write(&Piece::Schedules(page.rows), &[]).await?;
    }
}

async fn send_lock_records(
    cut: &mut Cut,
    shard: ShardId,
    out: &mut PieceWriter<'_>,
) -> Result<(), Status> {
    let mut after = None;
    loop {
        let (answer, _) = cut.page(shard, &BackupQuery::LockRecords { after }).await?;
        let Found::LockRecords(records) = answer.found else {
            return Err(wrong_answer().into());
        };
        let Some((last, _)) = records.last() else {
            return Ok(());
        };
        after = Some(last.clone());
        out.write(&Piece::LockRecords(records), &[]).await?;
    }
}

/// Has all nodes commit the `back-local` writes that they have acknowledged so far.
async fn write_back(node: &Arc<NodeContext>) -> Result<(), Fault> {
    let mut listed = Vec::new();
    loop {
        let query = Query::Meta(next_namespaces(&listed));
        let Answer::Meta(MetaAnswer::Namespaces(page)) = node.query(ShardId::META, query).await?
        else {
            return Err(wrong_answer());
        };
        listed.extend(page.rows);
        if !page.more {
            break;
        }
    }
    let mut all = Vec::new();
    for record in listed {
        if let WritePolicy::BackLocal(delay) = record.definition.write_policy {
            all.push(scan::write_back(node, record.namespace, delay));
        }
    }
    try_join_all(all).await.map(drop)
}

async fn summary(cut: &mut Cut, shard: ShardId) -> Result<Summary, Fault> {
    let (answer, _) = cut.page(shard, &BackupQuery::Summary).await?;
    summary_in(shard, answer)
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
        (&BackupQuery::Collections { namespace, .. }, Found::Collections { parts, next }) => {
            let next = next.map(|from| BackupQuery::Collections {
                namespace,
                from: Some(from),
            });
            Ok((Piece::Collections { taken, parts }, next))
        }
        _ => Err(wrong_answer()),
    }
}

async fn queues(cut: &mut Cut) -> Result<Vec<QueueRecord>, Fault> {
    let mut all: Vec<QueueRecord> = Vec::new();
    loop {
        let (after, limit) = (all.last().map(|last| last.name.clone()), MAX_PAGE);
        let MetaAnswer::Queues(page) = cut.meta(MetaQuery::Queues { after, limit }).await? else {
            return Err(wrong_answer());
        };
        all.extend(page.rows);
        if !page.more {
            return Ok(all);
        }
    }
}

async fn namespaces(cut: &mut Cut) -> Result<Vec<NamespaceRecord>, Fault> {
    let mut all: Vec<NamespaceRecord> = Vec::new();
    loop {
        let MetaAnswer::Namespaces(page) = cut.meta(next_namespaces(&all)).await? else {
            return Err(wrong_answer());
        };
        all.extend(page.rows);
        if !page.more {
            return Ok(all);
        }
    }
}

/// Refuses to send the shards' whole state in the clear if it has the credentials of a Redis.
pub(super) async fn check_whole_state(node: &NodeContext) -> Result<(), Fault> {
    let mut last = Vec::new();
    loop {
        let query = Query::Meta(next_namespaces(&last));
        let Answer::Meta(MetaAnswer::Namespaces(page)) = node.query(ShardId::META, query).await?
        else {
            return Err(wrong_answer());
        };
        let has_secrets =
            |it: &&NamespaceRecord| it.definition.redis.as_ref().is_some_and(Redis::has_secrets);
        if let Some(NamespaceRecord { name, .. }) = page.rows.iter().find(has_secrets) {
            let words = format!(
                "must be true unless with_contents is: the shards' state has the Redis credentials of {name}"
            );
            return Err(Fault::invalid("encrypted", words));
        }
        if !page.more {
            return Ok(());
        }
        last = page.rows;
    }
}

/// The query for the namespaces that follow these.
fn next_namespaces(listed: &[NamespaceRecord]) -> MetaQuery {
    let (after, limit) = (listed.last().map(|last| last.name.clone()), MAX_PAGE);
    MetaQuery::Namespaces { after, limit }
}

/// Puts each queue after its dead-letter queue. The meta shard allows no cycle and no missing one, but no queue may be
/// left out silently.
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
    sources
        .is_empty()
        .then_some(ordered)
        .ok_or_else(wrong_answer)
}
