//! Compares all that the cluster shows of its queues with the reference model.
//!
//! Invariant: the order in which moving messages arrive is the cluster's choice; everything else is the model's.

use std::collections::BTreeMap;

use lockstep_proto::queue::v1 as pb;

use super::{
    calls::{data, encode, key, tag},
    reference::{Message, Queue, Queues, State, name},
    topics,
};
use crate::model_based::{
    finding::{Stop, agree},
    nodes::Node,
};

/// What describing and peeking show, by the queue's name; and the topics.
pub(in crate::model_based) struct Observed(BTreeMap<String, Shown>, Vec<pb::Topic>);

struct Shown {
    described: pb::GetQueueResponse,
    /// By partition and sequence.
    messages: Vec<pb::PeekedMessage>,
}

impl Observed {
    fn find(&self, queue: usize, wanted: u32) -> Option<&pb::PeekedMessage> {
        let mut messages = self.0.get(&name(queue))?.messages.iter();
        messages.find(|it| tag(it.message.as_ref()) == wanted)
    }

    /// Fails if a message that the model has dropped, for its TTL or otherwise, could still be delivered.
    pub(in crate::model_based) fn check_nothing_returns(&self, model: &Queues) -> Result<(), Stop> {
        let known = || model.all.values().flat_map(|queue| &queue.messages);
        let ready = self
            .0
            .values()
            .flat_map(|shown| &shown.messages)
            .filter(|it| it.state() == pb::MessageState::Ready);
        let tags = ready.map(|it| tag(it.message.as_ref()));
        let extra: Vec<_> = tags
            .filter(|tag| !known().any(|it| it.tag == *tag))
            .collect();
        agree(
            "a message that is gone or expired is never ready",
            &Vec::new(),
            &extra,
        )
    }
}

pub(in crate::model_based) async fn observe(node: &Node) -> Result<Observed, Stop> {
    let mut client = node.queues();
    let mut all = BTreeMap::new();
    let listed = client.list_queues(pb::ListQueuesRequest::default()).await?;
    for pb::Queue { name, .. } in listed.into_inner().queues {
        let described = client
            .get_queue(pb::GetQueueRequest {
                name: name.clone(),
                ..Default::default()
            })
            .await?
            .into_inner();
        let mut messages = Vec::new();
        for partition in &described.partitions {
            let mut request = pb::PeekRequest {
                queue: name.clone(),
                partition: partition.partition,
                limit: 1_000,
                ..Default::default()
            };
            loop {
                let page = client.peek(request.clone()).await?.into_inner().messages;
                let Some(last) = page.last() else { break };
                request.after_sequence = last.sequence;
                messages.extend(page);
            }
        }
        all.insert(
            name,
            Shown {
                described,
                messages,
            },
        );
    }
    let request = pb::ListTopicsRequest::default();
    let topics = node
        .topics()
        .list_topics(request)
        .await?
        .into_inner()
        .topics;
    Ok(Observed(all, topics))
}

/// Lets the messages arrive that have moved, and then compares.
pub(in crate::model_based) fn compare(model: &mut Queues, observed: &Observed) -> Result<(), Stop> {
    let names: Vec<_> = model.all.keys().map(|at| name(*at)).collect();
    agree(
        "the list of queues",
        &names,
        &observed.0.keys().cloned().collect(),
    )?;
    agree("the list of topics", &topics::listed(model), &observed.1)?;
    follow_moves(model, observed)?;
    for (queue, shown) in model.all.values().zip(observed.0.values()) {
        let settings = shown
            .described
            .queue
            .as_ref()
            .and_then(|it| it.settings.clone());
        agree(
            "a queue's settings",
            &Some(encode(queue.settings, queue.is_paused)),
            &settings,
        )?;
        compare_messages(queue, shown)?;
        compare_order(queue, shown)?;
        compare_counts(shown)?;
    }
    let moving = model.all.values().flat_map(|queue| &queue.messages);
    for (message, to) in moving.filter_map(|it| Some((it, it.target()?))) {
        if model
            .all
            .get(&to)
            .is_some_and(|to| to.clone().make_room(message.bytes))
        {
            let detail = format!("message {} does not arrive in {}", message.tag, name(to));
            return Err(Stop::found("a message moves once there is room", detail));
        }
    }
    Ok(())
}

fn follow_moves(model: &mut Queues, observed: &Observed) -> Result<(), Stop> {
    let mut left = Vec::new();
    for (from, queue) in &mut model.all {
        let has_left =
            |it: &mut Message| it.target().is_some() && observed.find(*from, it.tag).is_none();
        left.extend(
            queue
                .messages
                .extract_if(.., has_left)
                .map(|message| (*from, message)),
        );
    }
    // One that is nowhere came first, and was dropped as the oldest.
    left.sort_by_key(|(_, it)| {
        it.target()
            .and_then(|to| observed.find(to, it.tag))
            .map(|seen| seen.sequence)
    });
    for (from, message) in left {
        let Some(to) = message.target().and_then(|to| model.all.get_mut(&to)) else {
            continue;
        };
        if !to.make_room(message.bytes) {
            let detail = format!("message {} has left {}", message.tag, name(from));
            return Err(Stop::found("a message waits for a full queue", detail));
        }
        let origin = (message.state == State::DeadLettering).then_some(from);
        to.messages.push(message.anew(origin));
    }
    Ok(())
}

fn compare_messages(queue: &Queue, shown: &Shown) -> Result<(), Stop> {
    let mut expected: Vec<_> = queue.messages.iter().collect();
    expected.sort_by_key(|it| it.tag);
    let mut seen: Vec<_> = shown.messages.iter().collect();
    seen.sort_by_key(|it| tag(it.message.as_ref()));
    agree(
        "a queue holds each of its messages once",
        &expected.iter().map(|it| it.tag).collect::<Vec<_>>(),
        &seen.iter().map(|it| tag(it.message.as_ref())).collect(),
    )?;
    for (expected, seen) in expected.into_iter().zip(seen) {
        let (tag, content) = (expected.tag, seen.message.clone().unwrap_or_default());
        let state = match expected.state {
            State::Ready => pb::MessageState::Ready,
            State::Delayed(_) | State::Retrying(_) => pb::MessageState::Delayed,
            State::InFlight(_) => pb::MessageState::InFlight,
            State::Dead => pb::MessageState::Dead,
            State::DeadLettering | State::Redriving(_) => pb::MessageState::Moving,
        };
        agree(
            "a message keeps its data, key and priority",
            &(tag, true, key(expected.key), expected.priority),
            &(
                tag,
                content.data == data(tag, expected.bytes),
                content.key,
                content.priority,
            ),
        )?;
        agree(
            "a try counts when a handler saw the message",
            &(tag, expected.attempts),
            &(tag, seen.attempts),
        )?;
        agree("a message's state", &(tag, state), &(tag, seen.state()))?;
        let origin = seen.origin.as_ref().map(|it| it.queue.clone());
        agree(
            "a dead letter names its queue",
            &(tag, expected.origin.map(name)),
            &(tag, origin),
        )?;
    }
    Ok(())
}

/// The order of each key, or of everything if there is one partition.
fn compare_order(queue: &Queue, shown: &Shown) -> Result<(), Stop> {
    let is_whole = queue.settings.partitions == 1;
    let group = |key: String| {
        if is_whole {
            Some(String::new())
        } else {
            (!key.is_empty()).then_some(key)
        }
    };
    let ordered = |all: &mut dyn Iterator<Item = (String, u32)>| {
        let mut all: Vec<_> = all
            .filter_map(|(key, tag)| Some((group(key)?, tag)))
            .collect();
        all.sort_by(|one, other| one.0.cmp(&other.0));
        all
    };
    let mut expected = queue.messages.iter().map(|it| (key(it.key), it.tag));
    let seen = shown.messages.iter().filter_map(|it| it.message.as_ref());
    let mut seen = seen.map(|it| (it.key.clone(), tag(Some(it))));
    agree(
        "messages keep their order",
        &ordered(&mut expected),
        &ordered(&mut seen),
    )
}

fn compare_counts(shown: &Shown) -> Result<(), Stop> {
    use pb::MessageState::{Dead, Delayed, InFlight, Moving, Ready};
    for info in &shown.described.partitions {
        let here = || {
            shown
                .messages
                .iter()
                .filter(|it| it.partition == info.partition)
        };
        let counts = [Ready, Delayed, InFlight, Dead, Moving]
            .map(|state| here().filter(|it| it.state() == state).count() as u64);
        agree(
            "describe counts what peek shows",
            &(counts, here().map(|it| u64::from(it.bytes)).sum()),
            &(
                [
                    info.ready,
                    info.delayed,
                    info.in_flight,
                    info.dead,
                    info.moving,
                ],
                info.bytes,
            ),
        )?;
    }
    Ok(())
}
