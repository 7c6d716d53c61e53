//! A message that takes another way to its queue than a publish.
//!
//! Invariant: it is refused wherever a publish would be refused for the message's own sake.

use bytes::Bytes;
use lockstep_model::queue::command::NewMessage;
use lockstep_proto::queue::v1 as pb;

use super::{check, read};
use crate::{
    error::fault::Fault,
    service::queues::{definitions::Queue, sqs},
};

/// What the queue's shard is to be told of it, and its body.
pub(in super::super) fn prepare(
    queue: &Queue,
    message: pb::Message,
) -> Result<(NewMessage, Bytes), Fault> {
    let request = pb::PublishRequest {
        messages: vec![message],
        ..pb::PublishRequest::default()
    };
    check(&request)?;
    let Some(mut one) = read(request.messages, None)?.pop() else {
        return Err(Fault::invalid("message", "must be set"));
    };
    let refusal = one.undeliverable().or_else(|| one.outlasts(queue));
    if let Some(fault) = refusal.or_else(|| one.too_large(queue).map(Fault::from)) {
        return Err(fault);
    }
    let record = &queue.record;
    if sqs::is_fifo(record.name.as_str()) && sqs::deduplicates_by_group(&record.definition) {
        sqs::scope_id(&mut one.message);
    }
    Ok((one.for_shard(), one.body))
}
