//! Consumers: those that settle what they receive, and those that die.
//!
//! Invariant: which of the deliverable messages come is the cluster's choice, and the model follows it.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use lockstep_proto::queue::v1::{self as pb, queue_service_client::QueueServiceClient};

use super::{
    calls::{VISIBILITY_MS, tag},
    reference::{Queue, Queues, State, name},
};
use crate::{
    channel,
    model_based::{
        deadline::Call,
        finding::{Stop, agree, expect},
        nodes::Node,
        program::{Span, Verdict},
    },
};

/// How long a message that can be delivered may take.
const WAIT: Duration = Duration::from_secs(15);
const STARVED: &str = "a consumer gets a message that is ready";

/// True if a new consumer must get something. An earlier one that holds messages may keep its place as the only active
/// one.
fn must_deliver(queue: &Queue) -> bool {
    let is_held = queue
        .messages
        .iter()
        .any(|it| matches!(it.state, State::InFlight(_)));
    let may_wait = is_held
        && (queue.settings.single_active_consumer || queue.messages.iter().any(|it| it.is_suspect));
    !may_wait && queue.deliverable().next().is_some()
}

/// Checks that these deliveries were allowed, and leases them.
fn lease(queue: &mut Queue, deliveries: &[pb::Delivery]) -> Result<(), Stop> {
    let is_in_turn =
        queue.settings.partitions == 1 && !queue.messages.iter().any(|it| it.is_suspect);
    for delivery in deliveries {
        let tag = tag(delivery.message.as_ref());
        let allowed: Vec<u32> = queue.deliverable().map(|it| it.tag).collect();
        let highest = queue.deliverable().map(|it| it.priority).max();
        let Some(message) = queue.message(tag).filter(|_| allowed.contains(&tag)) else {
            let detail = format!("message {tag} came, but only {allowed:?} may");
            return Err(Stop::found(
                "only the first ready message of a key is delivered",
                detail,
            ));
        };
        if is_in_turn {
            agree(
                "the highest priority goes first",
                &highest,
                &Some(message.priority),
            )?;
        }
        agree(
            "a delivery counts its failed tries",
            &message.attempts,
            &delivery.attempts,
        )?;
        message.state = State::InFlight(delivery.receipt.clone());
    }
    Ok(())
}

pub(super) async fn receive(
    model: &mut Queues,
    node: &Node,
    at: usize,
    verdicts: &[Verdict],
) -> Result<(), Stop> {
    let Some(queue) = model.all.get_mut(&at) else {
        return Ok(());
    };
    let must = must_deliver(queue);
    let request = pb::ReceiveRequest {
        queue: name(at),
        max_messages: u32::try_from(verdicts.len()).unwrap_or_default(),
        wait_ms: if must { WAIT.as_secs() * 1_000 } else { 0 },
    };
    let answer = expect("receive", None, node.queues().receive(request).await)?;
    let deliveries = answer.map(|it| it.deliveries).unwrap_or_default();
    if deliveries.is_empty() {
        return agree(STARVED, &false, &must);
    }
    agree(
        "no more is delivered than was asked for",
        &true,
        &(deliveries.len() <= verdicts.len()),
    )?;
    lease(queue, &deliveries)?;
    let verdicts = deliveries.iter().zip(verdicts);
    let all: Vec<_> = verdicts
        .map(|(it, verdict)| (tag(it.message.as_ref()), it.receipt.clone(), *verdict))
        .collect();
    settle(queue, node, at, &all).await
}

pub(super) async fn settle_held(
    model: &mut Queues,
    node: &Node,
    at: usize,
    verdict: Verdict,
) -> Result<(), Stop> {
    let Some(queue) = model.all.get_mut(&at) else {
        return Ok(());
    };
    let held = queue.messages.iter().find_map(|message| {
        let State::InFlight(receipt) = &message.state else {
            return None;
        };
        Some((message.tag, receipt.clone(), verdict))
    });
    match held {
        Some(held) => settle(queue, node, at, &[held]).await,
        None => Ok(()),
    }
}

async fn settle(
    queue: &mut Queue,
    node: &Node,
    at: usize,
    all: &[(u32, Bytes, Verdict)],
) -> Result<(), Stop> {
    use pb::settlement::Verdict as Wire;
    let settlements = all.iter().map(|(_, receipt, verdict)| pb::Settlement {
        receipt: receipt.clone(),
        verdict: Some(match verdict {
            Verdict::Ack => Wire::Ack(pb::Ack::default()),
            Verdict::Nack(delay) => Wire::Nack(pb::Nack {
                delay_ms: delay.map_or(0, Span::millis),
                ..Default::default()
            }),
            Verdict::Reject => Wire::Reject(pb::Reject::default()),
            Verdict::GiveBack => Wire::GiveBack(pb::GiveBack::default()),
            Verdict::Hold => Wire::Extend(pb::Extend {
                by_ms: Span::Long.millis(),
            }),
        }),
    });
    let request = pb::SettleRequest {
        queue: name(at),
        settlements: settlements.collect(),
    };
    let sent = Instant::now();
    let answer = expect("settle", None, node.queues().settle(request).await)?;
    let call = Call::since(sent);
    let failures = answer
        .into_iter()
        .flat_map(|it| it.results)
        .filter_map(|it| it.failure);
    let failures: Vec<_> = failures.map(|it| it.reason).collect();
    if !failures.is_empty() && sent.elapsed() > Duration::from_millis(VISIBILITY_MS / 2) {
        return Err(Stop::Inconclusive("settling took half a lease".to_owned()));
    }
    agree(
        "a delivery can be settled while its lease lasts",
        &Vec::new(),
        &failures,
    )?;
    for (tag, _, verdict) in all {
        queue.settle(*tag, *verdict, call);
    }
    Ok(())
}

/// Only the message that the handler saw may be charged: this try, and earlier ones that were not counted. It must be if
/// nothing else can have been delivered; otherwise the cluster cannot know which one it was. Returns the other outcomes.
pub(super) async fn crash(
    model: &mut Queues,
    node: &Node,
    at: usize,
    prefetch: u32,
) -> Result<Vec<Queues>, Stop> {
    let Some(queue) = model.all.get_mut(&at).filter(|queue| must_deliver(queue)) else {
        return Ok(Vec::new());
    };
    let ready: Vec<u32> = queue.deliverable().map(|it| it.tag).collect();
    let sent = Instant::now();
    let endpoint = node.endpoint.clone();
    let first = tokio::task::spawn_blocking(move || die_with_first(&endpoint, at, prefetch));
    let Some(first) = first.await.context("the consumer that dies")?? else {
        return Err(Stop::found(STARVED, format!("none of {ready:?} came")));
    };
    let (seen, call) = (tag(first.message.as_ref()), Call::since(sent));
    lease(queue, &[first])?;
    for message in queue
        .messages
        .iter_mut()
        .filter(|it| ready.contains(&it.tag))
    {
        message.is_suspect = true;
    }
    let most = 1 + queue.message(seen).map_or(0, |it| it.uncounted);
    let least = u32::from(prefetch == 1 || ready.len() == 1);
    let before = model.clone();
    let outcome = |tries| {
        let mut model = before.clone();
        if let Some(queue) = model.all.get_mut(&at) {
            queue.lapse(seen, tries, call);
        }
        model
    };
    let mut outcomes = (least..=most).map(outcome);
    *model = outcomes.next().unwrap_or_default();
    Ok(outcomes.collect())
}

/// Has a runtime of its own, whose end closes the connection without a word, as the end of a process does.
fn die_with_first(
    endpoint: &str,
    at: usize,
    prefetch: u32,
) -> anyhow::Result<Option<pb::Delivery>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let open = pb::OpenConsumer {
        queue: name(at),
        credit: prefetch,
        ..Default::default()
    };
    let open = pb::ConsumeRequest {
        request: Some(pb::consume_request::Request::Open(open)),
    };
    let first = async {
        let mut client = QueueServiceClient::new(channel::open(endpoint)?);
        let mut answers = client
            .consume(stream::iter([open]).chain(stream::pending()))
            .await?
            .into_inner();
        while let Some(answer) = answers.message().await? {
            if let Some(pb::consume_response::Response::Deliveries(some)) = answer.response {
                return Ok(some.deliveries.into_iter().next());
            }
        }
        anyhow::bail!("the node ended the consumer's stream")
    };
    runtime.block_on(async { tokio::time::timeout(WAIT, first).await.unwrap_or(Ok(None)) })
}
