//! `topic`: topics, their subscriptions, and publishing to them.
//!
//! Invariant: a change prints the topic as it is afterwards, if JSON is asked for.

use lockstep_client::{Client, Subscription, Topic, Topics};
use serde_json::{Value, json};

use super::{collect, queue::publish::send_input};
use crate::{
    args::{Format, PublishOptions, TopicAction},
    exit::Failure,
    output::Output,
    table::{Table, printable},
};

/// Does what was asked for.
pub(crate) async fn act(
    client: &Client,
    action: TopicAction,
    output: &Output,
) -> Result<(), Failure> {
    let topics = client.topics();
    match action {
        TopicAction::Create { name } => {
            topics.create(&name).await?;
            changed(&topics, &name, &format!("{name} created"), output).await
        }
        TopicAction::Ls { limit } => list(&client.listing_readable().topics(), limit, output).await,
        TopicAction::Describe { name } => describe(&topics.get(&name).await?, output),
        TopicAction::Subscribe {
            topic,
            queue,
            filter,
        } => {
            let words = format!("{queue} subscribes to {topic}");
            let subscription = subscription(queue, filter)?;
            topics.subscribe(&topic, subscription).await?;
            changed(&topics, &topic, &words, output).await
        }
        TopicAction::Unsubscribe { topic, queue } => {
            // A mistyped name must not look like the end of a subscription.
            let before = topics.get(&topic).await?.subscriptions;
            if before.iter().all(|one| one.queue != queue) {
                let words = format!("{queue} does not subscribe to {topic}: see `topic describe`");
                return Err(Failure::Other(words));
            }
            topics.unsubscribe(&topic, &queue).await?;
            let words = format!("{queue} no longer subscribes to {topic}");
            changed(&topics, &topic, &words, output).await
        }
        TopicAction::Publish(options) => publish(&topics, options, output).await,
        TopicAction::Rm { name, force } => {
            if force {
                topics.force_delete(&name).await?;
            } else {
                topics.delete(&name).await?;
            }
            match output.format() {
                Format::Json => output.json(&json!({"topic": name, "removed": true})),
                Format::Table => output.write(&format!("{} is removed\n", printable(&name))),
            }
        }
    }
}

fn subscription(queue: String, filter: Vec<(String, String)>) -> Result<Subscription, Failure> {
    let mut subscription = Subscription::new(queue);
    for (name, value) in filter {
        if subscription.filter.contains_key(&name) {
            let words = format!("--filter names {name} twice: a header can match only one value");
            return Err(Failure::Usage(words));
        }
        subscription.filter.insert(name, value);
    }
    Ok(subscription)
}

async fn publish(topics: &Topics, options: PublishOptions, output: &Output) -> Result<(), Failure> {
    let topic = topics.get(&options.queue).await?;
    let is_sent = |header: (&String, &String)| {
        let mut headers = options.headers.iter();
        headers.any(|(name, value)| (name, value) == header)
    };
    let mut subscriptions = topic.subscriptions.iter();
    if !subscriptions.any(|one| !one.is_suspended && one.filter.iter().all(is_sent)) {
        output.hint("no subscription matches, so the messages are dropped: see `topic describe`");
    }
    let row = |topic: String, stored: u64, duplicates: u64| json!({"topic": topic, "stored": stored, "duplicates": duplicates});
    send_input(topics.producer(topic.name), options, row, output).await
}

async fn changed(topics: &Topics, name: &str, words: &str, output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(&row(&topics.get(name).await?)),
        Format::Table => output.write(&format!("{}\n", printable(words))),
    }
}

async fn list(topics: &Topics, limit: u32, output: &Output) -> Result<(), Failure> {
    let page = |size, token: String| async move { topics.list(size, &token).await };
    let (all, more) = collect(limit, page).await?;
    if output.format() == Format::Json {
        let rows: Vec<_> = all.iter().map(row).collect();
        return output.json(&json!({"topics": rows, "truncated": more}));
    }
    let mut table = Table::new(["TOPIC", "SUBSCRIPTIONS", "MANAGED BY"]);
    for topic in all {
        let queues = topic.subscriptions.into_iter();
        let queues = queues.map(|one| match one.is_suspended {
            true => format!("{} (suspended)", one.queue),
            false => one.queue,
        });
        table.row([
            topic.name.into(),
            queues.collect::<Vec<_>>().join(", ").into(),
            topic.manager.unwrap_or_default().into(),
        ]);
    }
    if more {
        output.hint("there are more topics: raise --limit");
    }
    output.write(&table.render(output.has_colour()))
}

fn describe(topic: &Topic, output: &Output) -> Result<(), Failure> {
    if output.format() == Format::Json {
        return output.json(&row(topic));
    }
    let mut table = Table::new(["QUEUE", "FILTER", "MAKER", "STATE"]);
    for one in &topic.subscriptions {
        let headers = one.filter.iter();
        let headers: Vec<_> = headers
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        table.row([
            one.queue.as_str().into(),
            headers.join(", ").into(),
            one.maker.clone().unwrap_or_default().into(),
            if one.is_suspended {
                "suspended"
            } else {
                "active"
            }
            .into(),
        ]);
    }
    if topic.subscriptions.iter().any(|one| one.is_suspended) {
        output.hint(
            "a suspended subscription gets no messages: give its maker the right to the topic and the queue again, \
             or adopt it with `topic subscribe` and its filter",
        );
    }
    if let Some(manager) = &topic.manager {
        output.hint(format_args!("managed by {manager}"));
    }
    output.write(&table.render(output.has_colour()))
}

fn row(topic: &Topic) -> Value {
    let subscriptions = topic.subscriptions.iter();
    let subscriptions = subscriptions.map(|one| {
        json!({"queue": one.queue, "filter": one.filter, "maker": one.maker, "suspended": one.is_suspended})
    });
    json!({
        "name": topic.name,
        "subscriptions": subscriptions.collect::<Vec<_>>(),
        "manager": topic.manager,
    })
}
