//! Defining topics and their subscriptions. Each operation takes the topic's `name`.
//!
//! Invariant: each can be repeated with the same effect.

use lockstep_client::{Client, Subscription, Topics};

use crate::{
    Error, Value,
    call::{Call, Started, run},
    value::map,
};

fn named(call: &mut Call) -> Result<(Topics, String), Error> {
    Ok((call.this::<Client>()?.topics(), call.required("name")?))
}

/// Creates the topic, unless it exists.
pub(super) fn create(call: &mut Call) -> Started {
    let (topics, name) = named(call)?;
    run(async move { Ok(topics.create(&name).await?) })
}

pub(super) fn delete(call: &mut Call) -> Started {
    let (topics, name) = named(call)?;
    run(async move { Ok(topics.delete(&name).await?) })
}

/// `queue`, and `filter?`: the headers that a message must have.
pub(super) fn subscribe(call: &mut Call) -> Started {
    let (topics, name) = named(call)?;
    let mut subscription = Subscription::new(call.required::<String>("queue")?);
    subscription.filter = call.optional("filter")?.unwrap_or_default();
    run(async move { Ok(topics.subscribe(&name, subscription).await?) })
}

/// `queue`.
pub(super) fn unsubscribe(call: &mut Call) -> Started {
    let ((topics, name), queue) = (named(call)?, call.required::<String>("queue")?);
    run(async move { Ok(topics.unsubscribe(&name, &queue).await?) })
}

/// Gives `[{queue, filter, suspended}]`.
pub(super) fn subscriptions(call: &mut Call) -> Started {
    let (topics, name) = named(call)?;
    run(async move {
        let all = topics.get(&name).await?.subscriptions.into_iter();
        let all = all
            .map(|it| map! {"queue": it.queue, "filter": it.filter, "suspended": it.is_suspended});
        Ok(all.collect::<Value>())
    })
}
