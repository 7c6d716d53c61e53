//! Sends a program's calls about topics, checks their answers, and applies them to the reference model.
//!
//! Invariant: a message of a topic is one ordinary publish to each queue whose filter it matches.

use std::{collections::HashMap, time::Instant};

use lockstep_proto::queue::v1 as pb;

use super::{
    calls::{message, published},
    reference::{self, Published, Queues, is_undeliverable},
};
use crate::model_based::{
    deadline::Call,
    finding::{Stop, agree, expect},
    nodes::Node,
    program::{NewMessage, TopicCall},
};

fn name(topic: usize) -> String {
    format!("topic-{topic}")
}

fn headers(value: Option<u8>) -> HashMap<String, String> {
    let header = value.map(|value| ("kind".to_owned(), value.to_string()));
    header.into_iter().collect()
}

/// The topics, as the cluster should list them.
pub(super) fn listed(model: &Queues) -> Vec<pb::Topic> {
    let topics = model.topics.iter().map(|(at, subscriptions)| {
        let subscriptions = subscriptions
            .iter()
            .map(|(queue, filter)| pb::Subscription {
                queue: reference::name(*queue),
                filter: headers(*filter),
                ..pb::Subscription::default()
            });
        pb::Topic {
            name: name(*at),
            subscriptions: subscriptions.collect(),
            manager: String::new(),
        }
    });
    topics.collect()
}

fn missing(model: &Queues, at: usize) -> Option<&'static str> {
    (!model.topics.contains_key(&at)).then_some("TOPIC_NOT_FOUND")
}

/// Makes a call.
pub(in crate::model_based) async fn call(
    model: &mut Queues,
    node: &Node,
    at: usize,
    call: &TopicCall,
) -> Result<(), Stop> {
    let (mut client, missing) = (node.topics(), missing(model, at));
    match call {
        TopicCall::Create => {
            let request = pb::CreateTopicRequest { name: name(at) };
            expect("create a topic", None, client.create_topic(request).await)?;
            model.topics.entry(at).or_default();
        }
        TopicCall::Delete => {
            let request = pb::DeleteTopicRequest {
                name: name(at),
                manager: String::new(),
            };
            expect(
                "delete a topic",
                missing,
                client.delete_topic(request).await,
            )?;
            model.topics.remove(&at);
        }
        TopicCall::Subscribe { queue, filter } => {
            let request = pb::SubscribeRequest {
                topic: name(at),
                queue: reference::name(*queue),
                filter: headers(*filter),
            };
            let no_queue = (!model.all.contains_key(queue)).then_some("QUEUE_NOT_FOUND");
            let refusal = missing.or(no_queue);
            expect("subscribe", refusal, client.subscribe(request).await)?;
            if let Some(topic) = model.topics.get_mut(&at).filter(|_| refusal.is_none()) {
                topic.insert(*queue, *filter);
            }
        }
        TopicCall::Unsubscribe { queue } => {
            let request = pb::UnsubscribeRequest {
                topic: name(at),
                queue: reference::name(*queue),
            };
            expect("unsubscribe", missing, client.unsubscribe(request).await)?;
            if let Some(topic) = model.topics.get_mut(&at) {
                topic.remove(queue);
            }
        }
        TopicCall::Publish(messages) => publish(model, node, at, messages).await?,
    }
    Ok(())
}

async fn publish(
    model: &mut Queues,
    node: &Node,
    at: usize,
    messages: &[(NewMessage, Option<u8>)],
) -> Result<(), Stop> {
    let tagged: Vec<_> = (model.last_tag + 1..).zip(messages).collect();
    model.last_tag += u32::try_from(messages.len()).unwrap_or_default();
    let encoded = tagged.iter().map(|(tag, (new, header))| pb::Message {
        headers: headers(*header),
        ..message(*tag, new)
    });
    let request = pb::PublishToTopicRequest {
        topic: name(at),
        messages: encoded.collect(),
        ..Default::default()
    };
    let sent = Instant::now();
    let answer = node.topics().publish(request).await;
    let call = Call::since(sent);
    let Some(answer) = expect("publish to a topic", missing(model, at), answer)? else {
        return Ok(());
    };
    let seen: Vec<_> = answer
        .results
        .iter()
        .map(published)
        .collect::<Result<_, _>>()?;
    let invalid = |(new, _): &(NewMessage, _)| is_undeliverable(new).then_some(Published::Invalid);
    let mut expected: Vec<_> = messages.iter().map(invalid).collect();
    for (queue, filter) in model.topics.get(&at).into_iter().flatten() {
        let Some(queue) = model.all.get_mut(queue) else {
            continue;
        };
        let mut is_behind = false;
        for ((tag, (new, header)), known) in tagged.iter().zip(&mut expected) {
            if filter.is_none() || filter == header {
                let result = queue.store(*tag, new, is_behind, call);
                is_behind |= result == Published::Full;
                *known = (*known).max(Some(result));
            }
        }
    }
    let expected = expected
        .into_iter()
        .map(|it| it.unwrap_or(Published::Stored));
    let rule = "a topic reports the worst of its subscriptions' results";
    agree(rule, &expected.collect(), &seen)
}
