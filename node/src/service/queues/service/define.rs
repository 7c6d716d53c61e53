//! Makes or changes a queue's definition.
//!
//! Invariant: the meta shard has a definition before any other shard hears of it.

use lockstep_model::{
    MetaCommand, ShardId,
    meta::{MAX_MANAGER_BYTES, QueueRecord},
    queue::{Definition, id::QueueName, labels::DetachedDeadLetter},
};
use lockstep_proto::queue::v1 as pb;

use super::{QueueServer, changed};
use crate::{
    auth::Call,
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    process::config::QueueDefaults,
    service::{
        declared::Change,
        queues::{convert, dead_letter_maker, dead_letter_sources, definitions, propagate, sqs},
    },
};

impl QueueServer {
    /// Makes or changes a queue, and tells the shards of it.
    pub(in super::super) async fn define(
        &self,
        call: &Call,
        name: &str,
        manager: String,
        settings: Option<pb::QueueSettings>,
        change: Change,
    ) -> Result<pb::Queue, Fault> {
        let (name, expected) = (convert::name("name", name)?, change.expected());
        if manager.len() > MAX_MANAGER_BYTES {
            let words = format!("must have at most {MAX_MANAGER_BYTES} bytes");
            return Err(Fault::invalid("manager", words));
        }
        let router = self.entry.router()?;
        let mut settings = settings.unwrap_or_default();
        let dead_letter = match settings.dead_letter_queue.as_str() {
            "" => None,
            other => {
                let other = convert::name("settings.dead_letter_queue", other)?;
                Some(definitions::look_up(&router, &other).await?)
            }
        };
        let dead_letter_id = dead_letter.as_ref().map(|record| record.queue);
        let found = match definitions::look_up(&router, &name).await {
            Err(fault) if expected.is_none() && fault.reason == Reason::QueueNotFound => None,
            found => Some(found?),
        };
        let present = found.as_ref().map(|record| &record.definition);
        let is_update = expected.is_some();
        let kept = present.filter(|_| is_update || manager.is_empty());
        let dead_letter_before = kept.and_then(|kept| kept.dead_letter);
        let mut defaults = self.defaults;
        if sqs::wants_one_partition(name.as_str(), &settings) {
            defaults.partitions = present.map_or(1, |present| present.partitions);
        }
        if let Some(kept) = kept {
            defaults = keep(&mut settings, defaults, kept, is_update);
        }
        let mut definition = convert::definition(&settings, defaults, dead_letter_id)?;
        if let Some(target) = &dead_letter {
            definition.labels.remove(DetachedDeadLetter::LABEL);
            if dead_letter_id != dead_letter_before {
                dead_letter_sources::check_allowed(&name, target)?;
            }
        }
        let target = dead_letter.map(|record| record.name);
        let mut adopts = false;
        if let (Some(_), Some(found), Some(target)) = (expected, &found, &target) {
            adopts = !manager.is_empty() || self.is_suspended(found, target.as_str()).await?;
        }
        let next = (&name, &mut definition);
        dead_letter_maker::record(call.access(), next, present, target.as_ref(), adopts)?;
        if present.is_none() {
            dead_letter_sources::check_policy(&router, &name, &definition).await?;
        }
        if definition.require_encryption {
            self.entry.demand_encryption().await?;
        }
        let record = Self::store(&router, name, manager, definition, change).await?;
        let wire = convert::queue(&record, target);
        self.queues.remember(&router, record);
        Ok(wire)
    }

    pub(super) async fn is_suspended(
        &self,
        source: &QueueRecord,
        target: &str,
    ) -> Result<bool, Fault> {
        let router = self.entry.router()?;
        dead_letter_maker::is_suspended(&router, &self.authorizer, source, target).await
    }

    async fn store(
        router: &Router,
        name: QueueName,
        manager: String,
        definition: Definition,
        change: Change,
    ) -> Result<QueueRecord, Fault> {
        let expected = change.expected();
        let command = MetaCommand::DefineQueue {
            name: name.clone(),
            manager: manager.clone(),
            definition: definition.clone(),
            expected,
        };
        let (queue, revision) = changed(
            router
                .command(ShardId::META, change.command(command))
                .await?,
        )?;
        let record = QueueRecord {
            queue,
            name,
            revision,
            manager,
            definition,
        };
        if let Err(fault) = propagate::tell_definition(router, &record).await {
            // The queue is there; who uses it before all shards know of it has them told.
            tracing::debug!(%queue, fault.message, "not every shard knows of a queue yet");
        }
        if expected.is_none() {
            Box::pin(dead_letter_sources::reattach(router, &record.name, &[])).await?;
        }
        Ok(record)
    }
}

/// Fills in the settings that an existing queue keeps, and returns the defaults for the others.
fn keep(
    settings: &mut pb::QueueSettings,
    defaults: QueueDefaults,
    present: &Definition,
    is_update: bool,
) -> QueueDefaults {
    let defaults = if is_update {
        convert::defaults_of_update(defaults, present, settings)
    } else {
        // Programs declare their queues at every start, also after the cluster's defaults have changed.
        let defaults = convert::defaults_of_repetition(present, settings);
        // And while somebody has paused them.
        settings.paused = present.paused;
        defaults
    };
    convert::keep_unset(settings, present);
    defaults
}
