//! Topics in the meta shard: reading and changing them. `publish/fan_out.rs` publishes to them.
//!
//! Invariant: no topic is cached, so every node acts on a change as soon as it is confirmed.

pub mod entry;
pub mod service;
pub mod suspension;

use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, Query, ShardId,
    name::Name,
    page::{MAX_PAGE, Page},
    topic::{Topic, TopicChange, TopicRefusal},
};

use super::propagate::answered;
use crate::{
    cluster::router::{RouteError, Router},
    error::fault::Fault,
};

/// The topic as it is now.
///
/// # Errors
/// If there is none, or the meta shard does not answer.
pub async fn look_up(router: &Router, name: Name) -> Result<Topic, Fault> {
    let query = MetaQuery::Topic { name: name.clone() };
    let MetaAnswer::Topic(topic) = ask(router, query).await? else {
        return Err(wrong_answer());
    };
    topic.ok_or_else(|| TopicRefusal::NoSuchTopic { topic: name }.into())
}

/// Topics by name, after one.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn page(router: &Router, after: Option<Name>, limit: u32) -> Result<Page<Topic>, Fault> {
    let MetaAnswer::Topics(page) = ask(router, MetaQuery::Topics { after, limit }).await? else {
        return Err(wrong_answer());
    };
    Ok(page)
}

/// The topics with only their `wanted` subscriptions, if they have any. That is asked with a topic's and a queue's name.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn subscriptions(
    router: &Router,
    wanted: impl Fn(&Name, &Name) -> bool,
) -> Result<Vec<Topic>, Fault> {
    let (mut found, mut after, mut more) = (Vec::new(), None, true);
    while more {
        let topics = page(router, after.take(), MAX_PAGE).await?;
        more = topics.more;
        for mut topic in topics.rows {
            let name = after.insert(topic.name.clone());
            topic.subscriptions.retain(|queue, _| wanted(name, queue));
            topic.makers.retain(|queue, _| wanted(name, queue));
            if !topic.subscriptions.is_empty() {
                found.push(topic);
            }
        }
    }
    Ok(found)
}

async fn ask(router: &Router, query: MetaQuery) -> Result<MetaAnswer, Fault> {
    let Answer::Meta(answer) = router.query(ShardId::META, Query::Meta(query)).await? else {
        return Err(wrong_answer());
    };
    Ok(answer)
}

fn wrong_answer() -> Fault {
    let what = "it gave another answer to a question about topics".to_owned();
    RouteError::Incompatible { what }.into()
}

async fn change(router: &Router, change: TopicChange) -> Result<(), Fault> {
    let command = MetaCommand::Topics(change);
    answered(router.command(ShardId::META, command.into()).await?).map(drop)
}
