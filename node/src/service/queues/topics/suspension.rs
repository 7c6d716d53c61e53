//! A subscription delivers only while its maker has the rights that subscribing needs.
//!
//! Invariant: no suspension is stored. Each node judges by its present rules, so a change of the file `rights` counts too,
//! and a subscription resumes when its maker has the right again. One without a maker always delivers.

use lockstep_model::{
    queue::id::QueueName,
    topic::{Maker, Topic},
};

use crate::{
    auth::{Authorizer, Service, Verb},
    cluster::router::Router,
    error::fault::Fault,
    service::rights,
};

/// Judges subscriptions by rules that are recent enough.
pub struct SubscriptionCheck<'a>(&'a Authorizer);

impl<'a> SubscriptionCheck<'a> {
    /// For these topics.
    ///
    /// # Errors
    /// If the rules have to be read, and the meta shard does not answer.
    pub async fn of(
        router: &Router,
        authorizer: &'a Authorizer,
        topics: &[Topic],
    ) -> Result<Self, Fault> {
        let judge = Self(authorizer);
        if topics.iter().any(|topic| !topic.makers.is_empty()) {
            let delivers = |topic: &Topic| !topic.makers.keys().any(|it| judge.suspends(topic, it));
            rights::prepare(router, authorizer, || topics.iter().all(delivers)).await?;
        }
        Ok(judge)
    }

    /// Whether a queue's subscription gets no messages now.
    #[must_use]
    pub fn suspends(&self, topic: &Topic, queue: &QueueName) -> bool {
        let keeps_rights = |maker: &Maker| {
            let mut needed = rights_of(topic.name.as_str(), queue.as_str()).into_iter();
            needed.all(|(verb, name)| self.0.allows_maker(maker, Service::Queue, verb, name))
        };
        !topic.makers.get(queue).is_none_or(keeps_rights)
    }
}

/// What the maker of a subscription needs.
pub(super) const fn rights_of<'a>(topic: &'a str, queue: &'a str) -> [(Verb, &'a str); 2] {
    [(Verb::Consume, topic), (Verb::Use, queue)]
}
