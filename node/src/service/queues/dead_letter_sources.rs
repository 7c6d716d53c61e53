//! The queues that use a dead-letter queue: which may, and what becomes of them while it is deleted.
//!
//! SQS lets a dead-letter queue be deleted, and its sources use the next queue of that name. Here a definition never
//! names a missing queue, so a source is detached first, and keeps name and limit in a label.
//!
//! Invariant: a detached source gives no message up for its number of deliveries.

use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, Query, ShardId,
    meta::QueueRecord,
    queue::{
        Definition, Labels,
        definition::UNLIMITED_DELIVERIES,
        id::{QueueId, QueueName},
        labels::DetachedDeadLetter,
    },
};
use lockstep_proto::queue::v1 as pb;
use serde::Deserialize;

use super::{convert, definitions, entry::Queues, propagate, service::changed};
use crate::{
    auth::{Caller, Service, Verb},
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
};

/// Most queues that a policy names, as in SQS.
const MAX_ALLOWED_SOURCES: usize = 10;

/// SQS's `RedriveAllowPolicy`: which queues may choose this one as their dead-letter queue.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RedriveAllowPolicy {
    redrive_permission: Permission,
    source_queue_arns: Option<Vec<String>>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Permission {
    AllowAll,
    DenyAll,
    ByQueue,
}

impl RedriveAllowPolicy {
    /// The label that holds its JSON.
    pub const LABEL: &str = "sqs.RedriveAllowPolicy";

    /// None if it is not valid.
    #[must_use]
    pub fn parse(json: &str) -> Option<Self> {
        let policy: Self = serde_json::from_str(json).ok()?;
        let arns = policy.source_queue_arns.as_deref().unwrap_or_default();
        let is_valid = arns.is_empty() != (policy.redrive_permission == Permission::ByQueue)
            && arns.len() <= MAX_ALLOWED_SOURCES
            && arns.iter().all(|arn| name_in_arn(arn).is_some());
        is_valid.then_some(policy)
    }

    fn allows(&self, source: &str) -> bool {
        let mut arns = self.source_queue_arns.iter().flatten();
        self.redrive_permission == Permission::AllowAll
            || arns.any(|arn| name_in_arn(arn) == Some(source))
    }
}

/// The queue's name in `arn:aws:sqs:REGION:ACCOUNT:NAME`. Region and account mean nothing here.
#[must_use]
pub fn name_in_arn(arn: &str) -> Option<&str> {
    arn.splitn(6, ':').nth(5).filter(|name| !name.is_empty())
}

/// A label that is no valid policy allows nobody.
fn is_allowed(source: &QueueName, target: &Definition) -> bool {
    let allows =
        |json| RedriveAllowPolicy::parse(json).is_some_and(|policy| policy.allows(source.as_str()));
    target
        .labels
        .get(RedriveAllowPolicy::LABEL)
        .is_none_or(allows)
}

/// Checks that a new queue may have its `RedriveAllowPolicy`. It must not exclude a detached source,
/// whose `RedrivePolicy` would then look active and do nothing.
pub(super) async fn check_policy(
    router: &Router,
    name: &QueueName,
    definition: &Definition,
) -> Result<(), Fault> {
    if definition.labels.get(RedriveAllowPolicy::LABEL).is_none() {
        return Ok(());
    }
    let sources = Box::pin(list(router, name)).await?;
    let Some(source) = sources
        .iter()
        .find(|source| !is_allowed(&source.name, definition))
    else {
        return Ok(());
    };
    let words = format!(
        "the RedriveAllowPolicy excludes {}, whose RedrivePolicy names {name}: allow that queue, or change its RedrivePolicy first",
        source.name
    );
    Err(Fault::invalid("settings.labels", words))
}

/// Checks that `source` may begin to use `target`.
pub(super) fn check_allowed(source: &QueueName, target: &QueueRecord) -> Result<(), Fault> {
    if is_allowed(source, &target.definition) {
        return Ok(());
    }
    let words = format!(
        "the RedriveAllowPolicy of {} does not allow {source}: add it there, or choose another queue",
        target.name
    );
    Err(Fault::invalid("settings.dead_letter_queue", words))
}

/// The queues whose dead-letter queue has this name, detached ones too.
pub(super) async fn list(router: &Router, name: &QueueName) -> Result<Vec<QueueRecord>, Fault> {
    let mut all: Vec<QueueRecord> = Vec::new();
    loop {
        let query = Query::Meta(MetaQuery::DeadLetterSources {
            name: name.clone(),
            after: all.last().map(|record| record.queue).unwrap_or_default(),
        });
        let Answer::Meta(MetaAnswer::Queues(page)) = router.query(ShardId::META, query).await?
        else {
            return Ok(all);
        };
        all.extend(page.rows);
        if !page.more {
            return Ok(all);
        }
    }
}

/// Gives the queue of this name back to the sources that were detached from one of its name, if its policy allows them.
/// The policy does not bind those in `exempt`, which have used this very queue before.
pub(super) async fn reattach(
    router: &Router,
    name: &QueueName,
    exempt: &[QueueId],
) -> Result<(), Fault> {
    for mut source in list(router, name).await? {
        let Some(detached) = source.definition.labels.detached_dead_letter() else {
            continue;
        };
        let target = definitions::look_up(router, name).await?;
        if !exempt.contains(&source.queue) && !is_allowed(&source.name, &target.definition) {
            tracing::warn!(queue = %source.name, dead_letter_queue = %name, "a RedrivePolicy is inactive: the RedriveAllowPolicy excludes its queue");
            continue;
        }
        source.definition.max_deliveries = detached.max_deliveries;
        source.definition.dead_letter = Some(target.queue);
        source.definition.labels.remove(DetachedDeadLetter::LABEL);
        match update(router, source).await {
            Err(fault) if fault.reason == Reason::DeadLetterCycle => {
                tracing::warn!(dead_letter_queue = %name, fault.message, "a RedrivePolicy is inactive");
            }
            updated => updated?,
        }
    }
    Ok(())
}

fn detach(definition: &mut Definition, queue: &str) -> Result<(), Fault> {
    let max_deliveries = definition.max_deliveries;
    let value = DetachedDeadLetter {
        queue,
        max_deliveries,
    }
    .to_string();
    let labels = definition
        .labels
        .iter()
        .chain([(DetachedDeadLetter::LABEL, value.as_str())]);
    let labels = Labels::new(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    definition.labels =
        labels.map_err(|error| Fault::invalid("settings.labels", error.to_string()))?;
    definition.dead_letter = None;
    definition.max_deliveries = UNLIMITED_DELIVERIES;
    Ok(())
}

/// Stores a changed record, unless somebody else has changed it since it was read.
async fn update(router: &Router, mut record: QueueRecord) -> Result<(), Fault> {
    let command = MetaCommand::DefineQueue {
        name: record.name.clone(),
        manager: record.manager.clone(),
        definition: record.definition.clone(),
        expected: Some(record.revision),
    };
    let updated = async {
        (_, record.revision) = changed(router.command(ShardId::META, command.into()).await?)?;
        propagate::tell_definition(router, &record).await
    };
    match updated.await {
        // Tools delete a queue and its dead-letter queue at the same time.
        Err(fault) if fault.reason == Reason::QueueNotFound || definitions::is_gone(&fault) => {
            Ok(())
        }
        updated => updated,
    }
}

impl Queues {
    /// Reattaches the sources of a queue whose creation may have broken off before that. It needs no right: whoever
    /// detached them had the rights to both ends.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn finish_creation(&self, name: &str) -> Result<(), Fault> {
        let (router, name) = (self.0.entry.router()?, convert::name("name", name)?);
        Box::pin(reattach(&router, &name, &[])).await
    }

    /// Deletes a queue even if it is a dead-letter queue. That changes its sources, so it needs `admin` on them too.
    ///
    /// # Errors
    /// As [`Self::delete_queue`], which also refuses if a source has a manager.
    pub async fn detach_and_delete(&self, caller: &Caller, name: &str) -> Result<(), Fault> {
        let request = pb::DeleteQueueRequest {
            name: name.to_owned(),
            ..pb::DeleteQueueRequest::default()
        };
        let in_use = match self.delete_queue(caller, request.clone()).await {
            Err(fault) if fault.reason == Reason::IsDeadLetterQueue => fault,
            deleted => return deleted.map(drop),
        };
        let (router, name) = (self.0.entry.router()?, convert::name("name", name)?);
        let mut sources = list(&router, &name).await?;
        sources.retain(|source| source.definition.dead_letter.is_some());
        let access = caller.access(Service::Queue, "DeleteQueue");
        for source in &mut sources {
            access.may(Verb::Admin, [source.name.as_str()])?;
            if !source.manager.is_empty() {
                return Err(in_use);
            }
            detach(&mut source.definition, name.as_str())?;
        }
        let detached: Vec<_> = sources.iter().map(|source| source.queue).collect();
        let deleting = async {
            for source in sources {
                update(&router, source).await?;
            }
            self.delete_queue(caller, request).await.map(drop)
        };
        let deleted = Box::pin(deleting).await;
        if deleted.is_err()
            && let Err(fault) = Box::pin(reattach(&router, &name, &detached)).await
        {
            tracing::warn!(%name, fault.message, "queues stay detached from their dead-letter queue");
        }
        deleted
    }
}
