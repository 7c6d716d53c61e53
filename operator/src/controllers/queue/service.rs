//! Queues as their cluster knows them: calls of `lockstep.queue.v1`.
//!
//! Invariant: what is read of a queue and written back is the same: [`settings`] and [`definition`] are each other's
//! inverse.

use std::time::Duration;

use lockstep_proto::queue::v1::{
    CreateQueueRequest, DeleteQueueRequest, GetQueueRequest, GetQueueResponse, Labels, Overflow,
    PartitionInfo, QueueSettings, UpdateQueueRequest, queue_service_client::QueueServiceClient,
};
use tonic::Status;

use super::{definition::Definition, retry::RetryPolicy};
use crate::{
    controllers::external::{
        ExternalClient, Member, if_found,
        plan::{Manager, Resource},
    },
    crd::v1alpha1::SyncQueue,
};

impl ExternalClient for SyncQueue {
    type Definition = Definition;

    async fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> Result<Option<Resource<Definition>>, Status> {
        let mut client = QueueServiceClient::new(member.channel());
        let name = name.to_owned();
        let asked = member.request(GetQueueRequest {
            name,
            ..Default::default()
        });
        let answer = if_found(client.get_queue(asked).await)?;
        Ok(answer.and_then(|answer| resource(answer, this)))
    }

    async fn define_at(
        member: &Member,
        name: &str,
        this: &str,
        definition: &Definition,
        revision: Option<u64>,
    ) -> Result<(), Status> {
        let mut client = QueueServiceClient::new(member.channel());
        let (name, manager) = (name.to_owned(), this.to_owned());
        let settings = Some(settings(definition));
        match revision {
            None => {
                let create = CreateQueueRequest {
                    name,
                    settings,
                    manager,
                };
                client.create_queue(member.request(create)).await.map(drop)
            }
            Some(expected_revision) => {
                let update = UpdateQueueRequest {
                    name,
                    settings,
                    expected_revision,
                    manager,
                };
                client.update_queue(member.request(update)).await.map(drop)
            }
        }
    }

    async fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        if_empty: bool,
    ) -> Result<(), Status> {
        let mut client = QueueServiceClient::new(member.channel());
        let delete = DeleteQueueRequest {
            name: name.to_owned(),
            manager: this.to_owned(),
            if_empty,
        };
        if_found(client.delete_queue(member.request(delete)).await).map(drop)
    }
}

fn resource(answer: GetQueueResponse, this: &str) -> Option<Resource<Definition>> {
    let queue = answer.queue?;
    let contents = answer.partitions.iter().map(contents);
    Some(Resource {
        revision: queue.revision,
        definition: definition(queue.settings.unwrap_or_default()),
        manager: Manager::of(queue.manager, this),
        contents: contents.fold(0, u64::saturating_add),
    })
}

/// Messages of a partition, with dead ones and follow-ups.
fn contents(partition: &PartitionInfo) -> u64 {
    let PartitionInfo {
        ready,
        delayed,
        in_flight,
        dead,
        moving,
        follow_ups,
        ..
    } = partition;
    let all = [*ready, *delayed, *in_flight, *dead, *moving, *follow_ups].into_iter();
    all.fold(0, u64::saturating_add)
}

pub(crate) fn settings(definition: &Definition) -> QueueSettings {
    let Definition {
        partitions,
        visibility,
        max_message_bytes,
        id_window,
        max_in_flight,
        max_deliveries,
        dead_letter,
        is_single_consumer,
        max_messages,
        max_bytes,
        drops_oldest,
        is_paused,
        requires_encryption,
        retention,
        counts_timeouts,
        labels,
        retry,
        is_protected,
    } = definition;
    let millis = |time: &Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let overflow = if *drops_oldest {
        Overflow::DropOldest
    } else {
        Overflow::Reject
    };
    QueueSettings {
        partitions: *partitions,
        visibility_ms: millis(visibility),
        max_deliveries: *max_deliveries,
        dead_letter_queue: dead_letter.clone().unwrap_or_default(),
        single_active_consumer: *is_single_consumer,
        paused: *is_paused,
        require_encryption: *requires_encryption,
        max_length: max_messages.unwrap_or(0),
        max_bytes: max_bytes.unwrap_or(0),
        overflow: overflow.into(),
        // A definition is within its bounds.
        max_message_bytes: u32::try_from(*max_message_bytes).unwrap_or(u32::MAX),
        id_window_ms: millis(id_window),
        max_in_flight: *max_in_flight,
        retention_ms: Some(millis(retention)),
        count_timeouts: Some(*counts_timeouts),
        min_backoff_ms: Some(millis(&retry.min_backoff)),
        max_backoff_ms: Some(millis(&retry.max_backoff)),
        attempt_timeout_ms: Some(millis(&retry.attempt_timeout)),
        dead_letters_block_key: Some(retry.blocks_key),
        deletion_protection: Some(*is_protected),
        labels: Some(Labels {
            pairs: labels.clone().into_iter().collect(),
        }),
    }
}

pub(crate) fn definition(settings: QueueSettings) -> Definition {
    let drops_oldest = settings.overflow() == Overflow::DropOldest;
    Definition {
        partitions: settings.partitions,
        visibility: Duration::from_millis(settings.visibility_ms),
        max_message_bytes: settings.max_message_bytes.into(),
        id_window: Duration::from_millis(settings.id_window_ms),
        max_in_flight: settings.max_in_flight,
        max_deliveries: settings.max_deliveries,
        dead_letter: Some(settings.dead_letter_queue).filter(|name| !name.is_empty()),
        is_single_consumer: settings.single_active_consumer,
        max_messages: Some(settings.max_length).filter(|most| *most > 0),
        max_bytes: Some(settings.max_bytes).filter(|most| *most > 0),
        drops_oldest,
        is_paused: settings.paused,
        requires_encryption: settings.require_encryption,
        retention: Duration::from_millis(settings.retention_ms.unwrap_or(0)),
        counts_timeouts: settings.count_timeouts.unwrap_or(false),
        retry: RetryPolicy {
            min_backoff: Duration::from_millis(settings.min_backoff_ms.unwrap_or(0)),
            max_backoff: Duration::from_millis(settings.max_backoff_ms.unwrap_or(0)),
            attempt_timeout: Duration::from_millis(settings.attempt_timeout_ms.unwrap_or(0)),
            blocks_key: settings.dead_letters_block_key.unwrap_or(false),
        },
        is_protected: settings.deletion_protection.unwrap_or(false),
        labels: settings
            .labels
            .into_iter()
            .flat_map(|labels| labels.pairs)
            .collect(),
    }
}
