//! Topics: which queues get a copy of what is published under a name.
//!
//! Invariants: a topic holds no messages. Every subscription is of a queue that exists. What has a manager is changed by
//! nobody else, and a change that is repeated changes nothing. No data shard knows of topics: a node reads the topic from
//! the meta shard for each publish.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    codec::{
        Decode, DecodeError, Encode, Reader, Sink, check_bounds, count_within, fields, tagged,
    },
    queue::id::QueueName,
    types::{name::Name, page::Page},
};

/// Most topics of a cluster: up to 800 bytes each, in the meta shard's memory and in each of its snapshots.
pub const MAX_TOPICS: usize = 10_000;
/// Most subscriptions of a topic: a publish writes to all of them before it is answered.
pub const MAX_SUBSCRIPTIONS: usize = 100;
/// Most subscriptions of a cluster: 26 MB if all have the longest names and filters.
pub const MAX_ALL_SUBSCRIPTIONS: usize = 20_000;
/// Most headers of a filter: each is looked up in every message.
pub const MAX_FILTER_HEADERS: usize = 8;
/// Most bytes of a filter's names and values together: every publish reads them.
pub const MAX_FILTER_BYTES: usize = 1 << 10;
/// Most groups of a maker: two for the topic, and two for the queue.
pub const MAX_MAKER_GROUPS: usize = 4;

/// The headers that a message must have, with exactly these values. An empty one matches every message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter(BTreeMap<String, String>);

/// Why some headers are no [`Filter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "must have at most {MAX_FILTER_HEADERS} headers, each with a name, and {MAX_FILTER_BYTES} bytes together"
)]
pub struct BadFilter;

impl Filter {
    /// Checks the bounds.
    ///
    /// # Errors
    /// If there are too many headers or bytes, or a name is empty.
    pub fn new(headers: BTreeMap<String, String>) -> Result<Self, BadFilter> {
        let bytes = headers.iter().map(|(name, value)| name.len() + value.len());
        let fits = headers.len() <= MAX_FILTER_HEADERS && bytes.sum::<usize>() <= MAX_FILTER_BYTES;
        if fits && !headers.contains_key("") {
            Ok(Self(headers))
        } else {
            Err(BadFilter)
        }
    }

    /// Its names and values.
    #[must_use]
    pub const fn headers(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    /// Whether it lets a message pass; `header` looks up one of that message's headers.
    pub fn matches<'a>(&self, header: impl Fn(&str) -> Option<&'a String>) -> bool {
        let mut wanted = self.0.iter();
        wanted.all(|(name, value)| header(name) == Some(value))
    }
}

/// The user on whose rights a subscription rests: the last one who has made it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Maker {
    /// Its name.
    pub name: String,
    /// Groups through which it had these rights: at most [`MAX_MAKER_GROUPS`].
    pub groups: Vec<String>,
    /// It had a token of this cluster, so it is gone when there is no such user.
    pub had_token: bool,
}

/// What the cluster knows of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: Name,
    /// Who alone may change it, such as a Kubernetes object; empty: anybody.
    pub manager: String,
    /// The queues that get its messages.
    pub subscriptions: BTreeMap<QueueName, Filter>,
    /// Of those subscriptions that were made by a known caller.
    pub makers: BTreeMap<QueueName, Maker>,
}

impl Topic {
    /// One without a manager or subscriptions.
    #[must_use]
    pub const fn new(name: Name) -> Self {
        Self {
            name,
            manager: String::new(),
            subscriptions: BTreeMap::new(),
            makers: BTreeMap::new(),
        }
    }
}

/// A change of the topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicChange {
    /// Creates a topic, unless it exists.
    Create {
        /// Its name.
        topic: Name,
    },
    /// Creates a topic, or replaces it.
    Put(Topic),
    /// Deletes a topic, if it exists.
    Delete {
        /// Its name.
        topic: Name,
        /// Who asks.
        manager: String,
    },
    /// Subscribes a queue, or replaces its filter and its maker.
    Subscribe {
        /// The topic.
        topic: Name,
        /// The queue.
        queue: QueueName,
        /// What it gets.
        filter: Filter,
        /// None if the node does not ask who calls.
        maker: Option<Maker>,
    },
    /// Ends a subscription, if there is one.
    Unsubscribe {
        /// The topic.
        topic: Name,
        /// The queue.
        queue: QueueName,
    },
}

impl TopicChange {
    /// True if the state may grow.
    #[must_use]
    pub const fn grows(&self) -> bool {
        match self {
            Self::Create { .. } | Self::Put(_) | Self::Subscribe { .. } => true,
            Self::Delete { .. } | Self::Unsubscribe { .. } => false,
        }
    }
}

/// Why the topics were not changed. Each says what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicRefusal {
    /// The topic does not exist.
    #[error("there is no topic {topic}: create it first")]
    NoSuchTopic {
        /// Its name.
        topic: Name,
    },
    /// The queue that is to be subscribed does not exist.
    #[error("there is no queue {queue}: create it first")]
    NoSuchQueue {
        /// Its name.
        queue: QueueName,
    },
    /// The topic belongs to something that defines it.
    #[error("topic {topic} is managed by {by}: change it there")]
    Managed {
        /// Its name.
        topic: Name,
        /// By what.
        by: String,
    },
    /// There is no room for another topic.
    #[error("the cluster has {MAX_TOPICS} topics, the maximum: delete some first")]
    TooManyTopics,
    /// There is no room for another subscription.
    #[error(
        "a topic can have {MAX_SUBSCRIPTIONS} subscriptions, and a cluster {MAX_ALL_SUBSCRIPTIONS}: end some first"
    )]
    TooManySubscriptions,
}

/// All topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics(BTreeMap<Name, Topic>);

impl Topics {
    /// The topic of a name.
    #[must_use]
    pub fn get(&self, name: &Name) -> Option<&Topic> {
        self.0.get(name)
    }

    /// True if there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Topics by name, after one, as many as fit on a page.
    #[must_use]
    pub fn page(&self, after: Option<&Name>, limit: u32) -> Page<Topic> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let topics = self.0.range::<Name, _>((from, Bound::Unbounded));
        Page::of(topics.map(|(_, topic)| topic.clone()), limit)
    }

    /// Applies a change; `exists` says which queues there are.
    ///
    /// # Errors
    /// If it is refused; it has then changed nothing.
    pub fn apply(
        &mut self,
        change: TopicChange,
        exists: impl Fn(&QueueName) -> bool,
    ) -> Result<(), TopicRefusal> {
        let next = match change {
            TopicChange::Create { topic } if self.0.contains_key(&topic) => return Ok(()),
            TopicChange::Create { topic } => Topic::new(topic),
            TopicChange::Put(topic) => topic,
            TopicChange::Delete { topic, manager } => {
                self.check_manager(&topic, &manager)?;
                self.0.remove(&topic);
                return Ok(());
            }
            TopicChange::Subscribe {
                topic,
                queue,
                filter,
                maker,
            } => {
                let mut next = self.unmanaged_copy(topic)?;
                next.makers.remove(&queue);
                next.makers.extend(maker.map(|it| (queue.clone(), it)));
                next.subscriptions.insert(queue, filter);
                next
            }
            TopicChange::Unsubscribe { topic, queue } => {
                let mut next = self.unmanaged_copy(topic)?;
                next.subscriptions.remove(&queue);
                next.makers.remove(&queue);
                next
            }
        };
        self.put(next, exists)
    }

    /// Ends the subscriptions of the queues that no longer exist.
    pub fn retain_queues(&mut self, exists: impl Fn(&QueueName) -> bool) {
        for topic in self.0.values_mut() {
            topic.subscriptions.retain(|queue, _| exists(queue));
            topic.makers.retain(|queue, _| exists(queue));
        }
    }

    fn unmanaged_copy(&self, topic: Name) -> Result<Topic, TopicRefusal> {
        let Some(present) = self.0.get(&topic) else {
            return Err(TopicRefusal::NoSuchTopic { topic });
        };
        Ok(Topic {
            manager: String::new(),
            ..present.clone()
        })
    }

    fn put(
        &mut self,
        next: Topic,
        exists: impl Fn(&QueueName) -> bool,
    ) -> Result<(), TopicRefusal> {
        let present = self.0.get(&next.name);
        // Programs subscribe at every start, also where a manifest has done it for them. Its maker stays then.
        let is_same = present.is_some_and(|present| {
            present.subscriptions == next.subscriptions
                && (present.makers == next.makers || !present.manager.is_empty())
        });
        if is_same && next.manager.is_empty() {
            return Ok(());
        }
        self.check_manager(&next.name, &next.manager)?;
        if let Some(queue) = next.subscriptions.keys().find(|queue| !exists(queue)) {
            let queue = queue.clone();
            return Err(TopicRefusal::NoSuchQueue { queue });
        }
        if present.is_none() && self.0.len() >= MAX_TOPICS {
            return Err(TopicRefusal::TooManyTopics);
        }
        let (own, replaced) = (
            next.subscriptions.len(),
            present.map_or(0, |present| present.subscriptions.len()),
        );
        let is_over =
            own > replaced && self.subscriptions() + own - replaced > MAX_ALL_SUBSCRIPTIONS;
        if is_over || own > MAX_SUBSCRIPTIONS {
            return Err(TopicRefusal::TooManySubscriptions);
        }
        self.0.insert(next.name.clone(), next);
        Ok(())
    }

    fn subscriptions(&self) -> usize {
        self.0.values().map(|topic| topic.subscriptions.len()).sum()
    }

    fn check_manager(&self, topic: &Name, manager: &str) -> Result<(), TopicRefusal> {
        match self.0.get(topic).map(|present| &present.manager) {
            Some(by) if !by.is_empty() && by != manager => Err(TopicRefusal::Managed {
                topic: topic.clone(),
                by: by.clone(),
            }),
            Some(_) | None => Ok(()),
        }
    }
}

impl Encode for Filter {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for Filter {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::new(Decode::decode_from(input)?).map_err(|BadFilter| DecodeError::Inconsistent {
            what: "a filter that is out of its bounds",
        })
    }
}

impl Encode for Topics {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for Topics {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let topics = Self(Decode::decode_from(input)?);
        check_bounds(
            "number of topics",
            topics.0.len() as u64,
            0,
            MAX_TOPICS as u64,
        )?;
        let is_sound = |(name, topic): (&Name, &Topic)| {
            *name == topic.name && topic.subscriptions.len() <= MAX_SUBSCRIPTIONS
        };
        if topics.0.iter().all(is_sound) && topics.subscriptions() <= MAX_ALL_SUBSCRIPTIONS {
            return Ok(topics);
        }
        Err(DecodeError::Inconsistent {
            what: "a topic under another name, or too many subscriptions",
        })
    }
}

/// Begins a topic that has makers. Any other begins with the length of its name, which is never 0, so it has the bytes
/// that it had in logs, snapshots and backups before there were makers.
const WITH_MAKERS: u8 = 0;

impl Encode for Topic {
    fn encode_into(&self, out: &mut dyn Sink) {
        if !self.makers.is_empty() {
            out.push(WITH_MAKERS);
            self.makers.encode_into(out);
        }
        self.name.encode_into(out);
        self.manager.encode_into(out);
        self.subscriptions.encode_into(out);
    }
}

impl Decode for Topic {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut makers = BTreeMap::new();
        if input.clone().byte()? == WITH_MAKERS {
            input.byte()?;
            makers = count_within("number of makers", 1..=MAX_SUBSCRIPTIONS)(input)?;
        }
        let topic = Self {
            name: Decode::decode_from(input)?,
            manager: Decode::decode_from(input)?,
            subscriptions: Decode::decode_from(input)?,
            makers,
        };
        let is_subscribed = |queue| topic.subscriptions.contains_key(queue);
        if !topic.makers.keys().all(is_subscribed) {
            let what = "a maker without a subscription";
            return Err(DecodeError::Inconsistent { what });
        }
        Ok(topic)
    }
}

fields!(Maker {
    name,
    groups: count_within("number of groups", 0..=MAX_MAKER_GROUPS),
    had_token
});

/// The tag says that there is one.
fn decode_maker(input: &mut Reader<'_>) -> Result<Option<Maker>, DecodeError> {
    let what = "a subscription lacks its maker";
    let maker = Option::decode_from(input)?;
    maker.map(Some).ok_or(DecodeError::Inconsistent { what })
}

tagged!(TopicChange, "change of topics", {
    1 => Create { topic },
    2 => Put(topic),
    3 => Delete { topic, manager },
    4 => Subscribe { topic, queue, filter; maker: None },
    5 => Unsubscribe { topic, queue },
    180 => Subscribe { topic, queue, filter, maker: decode_maker },
});

tagged!(TopicRefusal, "refusal about topics", {
    1 => NoSuchTopic { topic },
    2 => NoSuchQueue { queue },
    3 => Managed { topic, by },
    4 => TooManyTopics,
    5 => TooManySubscriptions,
});
