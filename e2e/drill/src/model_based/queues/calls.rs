//! Sends a program's calls about queues, checks their answers, and applies them to the reference model.
//!
//! Invariant: the model changes only by a call that the cluster has answered as expected.

use std::time::Instant;

use lockstep_proto::queue::v1 as pb;

use super::{
    consume,
    reference::{DEAD_LETTERS, Published, Queue, Queues, name},
};
use crate::model_based::{
    deadline::Call,
    finding::{Stop, agree, expect, refusal},
    nodes::Node,
    program::{Limit, NewMessage, QueueCall, QueueSettings, Span},
};

/// A dead consumer's messages come again after this.
pub(super) const VISIBILITY_MS: u64 = 2_000;
const NOT_FOUND: Option<&str> = Some("QUEUE_NOT_FOUND");

/// Makes a call. Returns more models if the manual allows several outcomes.
pub(in crate::model_based) async fn call(
    model: &mut Queues,
    node: &Node,
    at: usize,
    call: &QueueCall,
) -> Result<Vec<Queues>, Stop> {
    match call {
        QueueCall::Create(settings) => create(model, node, at, *settings).await?,
        QueueCall::Update(settings) => update(model, node, at, Some(*settings), None).await?,
        QueueCall::Pause(is_paused) => update(model, node, at, None, Some(*is_paused)).await?,
        QueueCall::Delete { if_empty } => delete(model, node, at, *if_empty).await?,
        QueueCall::Publish(messages) => publish(model, node, at, messages).await?,
        QueueCall::Receive(verdicts) => consume::receive(model, node, at, verdicts).await?,
        QueueCall::Settle(verdict) => consume::settle_held(model, node, at, *verdict).await?,
        QueueCall::Crash { prefetch } => return consume::crash(model, node, at, *prefetch).await,
        QueueCall::Purge => {
            let request = pb::PurgeRequest {
                queue: name(at),
                in_flight: false,
            };
            let expected = model.all.get_mut(&at).map(Queue::purge);
            let answer = expect(
                "purge",
                missing(expected.is_none()),
                node.queues().purge(request).await,
            )?;
            agree(
                "purge reports what it dropped",
                &expected,
                &answer.map(|it| it.messages),
            )?;
        }
        QueueCall::Redrive => {
            let request = pb::RedriveRequest { queue: name(at) };
            let expected = model.all.contains_key(&at).then(|| model.redrive(at));
            let answer = expect(
                "redrive",
                missing(expected.is_none()),
                node.queues().redrive(request).await,
            )?;
            agree(
                "redrive reports what it moved",
                &expected,
                &answer.map(|it| it.messages),
            )?;
        }
    }
    Ok(Vec::new())
}

const fn missing(is_missing: bool) -> Option<&'static str> {
    if is_missing { NOT_FOUND } else { None }
}

/// All settings, as the cluster shows them.
pub(super) fn encode(settings: QueueSettings, paused: bool) -> pb::QueueSettings {
    let (max_length, max_bytes) = match settings.limit {
        None => (0, 0),
        Some(Limit::Length(length)) => (length, 0),
        Some(Limit::Bytes(bytes)) => (0, bytes),
    };
    let overflow = if settings.drops_oldest {
        pb::Overflow::DropOldest
    } else {
        pb::Overflow::Reject
    };
    pb::QueueSettings {
        partitions: settings.partitions,
        visibility_ms: VISIBILITY_MS,
        max_deliveries: settings.max_deliveries,
        dead_letter_queue: if settings.has_dead_letter_queue {
            name(DEAD_LETTERS)
        } else {
            String::new()
        },
        single_active_consumer: settings.single_active_consumer,
        paused,
        max_length,
        max_bytes,
        overflow: overflow.into(),
        max_message_bytes: 10_000,
        id_window_ms: settings.id_window.millis(),
        max_in_flight: 100,
        ..Default::default()
    }
}

fn lacks_dead_letter_queue(model: &Queues, settings: QueueSettings) -> Option<&'static str> {
    let lacks = settings.has_dead_letter_queue && !model.all.contains_key(&DEAD_LETTERS);
    missing(lacks)
}

/// A worker that starts again creates its queue again, so an existing one is asked for as it is, and then otherwise.
async fn create(
    model: &mut Queues,
    node: &Node,
    at: usize,
    settings: QueueSettings,
) -> Result<(), Stop> {
    let request = |settings| pb::CreateQueueRequest {
        name: name(at),
        settings: Some(encode(settings, false)),
        ..Default::default()
    };
    let present = model.all.get(&at).map(|queue| queue.settings);
    if let Some(present) = present {
        let answer = node.queues().create_queue(request(present)).await;
        expect("creating a queue can be repeated", None, answer)?;
    }
    let exists = present
        .filter(|present| *present != settings)
        .map(|_| "QUEUE_EXISTS");
    let refusal = lacks_dead_letter_queue(model, settings).or(exists);
    expect(
        "create",
        refusal,
        node.queues().create_queue(request(settings)).await,
    )?;
    if refusal.is_none() {
        model.all.entry(at).or_insert_with(|| Queue::new(settings));
    }
    Ok(())
}

async fn update(
    model: &mut Queues,
    node: &Node,
    at: usize,
    settings: Option<QueueSettings>,
    is_paused: Option<bool>,
) -> Result<(), Stop> {
    let Some(queue) = model.all.get(&at) else {
        return Ok(());
    };
    let partitions = queue.settings.partitions;
    let settings = settings.map_or(queue.settings, |new| QueueSettings {
        partitions,
        limit: new.limit.filter(|_| partitions == 1),
        ..new
    });
    let is_paused = is_paused.unwrap_or(queue.is_paused);
    let present = node
        .queues()
        .get_queue(pb::GetQueueRequest {
            name: name(at),
            ..Default::default()
        })
        .await?;
    let request = pb::UpdateQueueRequest {
        name: name(at),
        settings: Some(encode(settings, is_paused)),
        expected_revision: present.into_inner().queue.map_or(0, |it| it.revision),
        ..Default::default()
    };
    let refusal = lacks_dead_letter_queue(model, settings);
    expect("update", refusal, node.queues().update_queue(request).await)?;
    if let Some(queue) = model.all.get_mut(&at).filter(|_| refusal.is_none()) {
        (queue.settings, queue.is_paused) = (settings, is_paused);
    }
    Ok(())
}

async fn delete(model: &mut Queues, node: &Node, at: usize, if_empty: bool) -> Result<(), Stop> {
    let is_used = at == DEAD_LETTERS
        && model
            .all
            .values()
            .any(|it| it.settings.has_dead_letter_queue);
    let refusal = match model.all.get(&at) {
        None => NOT_FOUND,
        Some(_) if is_used => Some("IS_DEAD_LETTER_QUEUE"),
        Some(queue) => (if_empty && !queue.messages.is_empty()).then_some("QUEUE_NOT_EMPTY"),
    };
    let request = pb::DeleteQueueRequest {
        name: name(at),
        if_empty,
        ..Default::default()
    };
    expect("delete", refusal, node.queues().delete_queue(request).await)?;
    if refusal.is_none() {
        model.delete(at);
    }
    Ok(())
}

pub(super) fn data(tag: u32, bytes: u64) -> Vec<u8> {
    let filler = std::iter::repeat(tag.to_le_bytes()).flatten();
    filler
        .take(usize::try_from(bytes).unwrap_or_default())
        .collect()
}

/// The tag at the start of a message's data.
pub(super) fn tag(message: Option<&pb::Message>) -> u32 {
    let first = message.and_then(|it| it.data.first_chunk());
    first.map_or(0, |first| u32::from_le_bytes(*first))
}

pub(super) fn key(key: Option<u8>) -> String {
    key.map_or_else(String::new, |key| format!("key-{key}"))
}

pub(super) fn message(tag: u32, new: &NewMessage) -> pb::Message {
    pb::Message {
        data: data(tag, new.bytes).into(),
        key: key(new.key),
        priority: new.priority,
        delay_ms: new.delay.map_or(0, Span::millis),
        ttl_ms: new.ttl.map_or(0, Span::millis),
        id: new.id.map_or_else(String::new, |id| format!("id-{id}")),
        ..Default::default()
    }
}

async fn publish(
    model: &mut Queues,
    node: &Node,
    at: usize,
    messages: &[NewMessage],
) -> Result<(), Stop> {
    let tags = model.last_tag + 1..;
    model.last_tag += u32::try_from(messages.len()).unwrap_or_default();
    let encoded = tags
        .clone()
        .zip(messages)
        .map(|(tag, new)| message(tag, new));
    let request = pb::PublishRequest {
        queue: name(at),
        messages: encoded.collect(),
        ..Default::default()
    };
    let sent = Instant::now();
    let answer = node.queues().publish(request).await;
    let call = Call::since(sent);
    let Some(queue) = model.all.get_mut(&at) else {
        return check_missing(answer);
    };
    let results = expect("publish", None, answer)?
        .map(|it| it.results)
        .unwrap_or_default();
    let seen: Vec<_> = results.iter().map(published).collect::<Result<_, _>>()?;
    let expected = queue.publish(tags.start, messages, call);
    agree("publish says what became of each message", &expected, &seen)
}

/// A node that still knows the queue's name refuses each message, and another node the request.
fn check_missing(
    answer: Result<tonic::Response<pb::PublishResponse>, tonic::Status>,
) -> Result<(), Stop> {
    let Ok(answer) = answer else {
        return expect("publish", NOT_FOUND, answer).map(drop);
    };
    let is_refused =
        |it: &pb::PublishResult| matches!(it.result, Some(pb::publish_result::Result::Failure(_)));
    agree(
        "a deleted queue takes no message",
        &true,
        &answer.get_ref().results.iter().all(is_refused),
    )
}

pub(super) fn published(result: &pb::PublishResult) -> Result<Published, Stop> {
    use pb::publish_result::Result::{Duplicate, Failure, Stored};
    match &result.result {
        Some(Stored(_)) => Ok(Published::Stored),
        Some(Duplicate(_)) => Ok(Published::Duplicate),
        Some(Failure(failure)) if failure.code == i32::from(tonic::Code::InvalidArgument) => {
            Ok(Published::Invalid)
        }
        Some(Failure(failure)) if refusal(failure.code, &failure.reason)? == "QUEUE_FULL" => {
            Ok(Published::Full)
        }
        Some(Failure(_)) | None => Err(Stop::found(
            "a valid message is not refused",
            format!("{result:?}"),
        )),
    }
}
