//! Reconciles topics with their `SyncTopic`.
//!
//! Invariant: all subscriptions change in one step, so no publish meets half of a new spec.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use lockstep_proto::queue::v1::{
    DeleteTopicRequest, GetTopicRequest, PutTopicRequest, Subscription,
    topic_service_client::TopicServiceClient,
};
use tonic::Status;

use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{
            External, ExternalClient, Member, if_found,
            plan::{self, Manager, Resource},
            tenant,
        },
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services, SyncTopic},
};

/// Longest name of a topic or queue, in bytes; this and the next three as the nodes have them.
const MAX_NAME_BYTES: usize = 255;
const MAX_SUBSCRIPTIONS: usize = 100;
const MAX_FILTER_HEADERS: usize = 8;
const MAX_FILTER_BYTES: usize = 1 << 10;
const QUEUE_FIELD: &str = "spec.subscriptions[].queueName";

/// What a topic is to be: the filter of each queue that subscribes to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition(BTreeMap<String, BTreeMap<String, String>>);

impl plan::Definition for Definition {
    const CONTENTS: &'static str = "messages";

    fn conflict(&self, _: &Self) -> Option<String> {
        None
    }
}

impl External for SyncTopic {
    const NAME_FIELD: &'static str = "spec.topicName";
    /// A subscription ends with its queue, and no event says when another queue has that name.
    const RECHECK: Duration = Duration::from_secs(30);

    fn cluster(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn external_name(&self) -> Cow<'_, str> {
        let own = self.metadata.name.as_deref().unwrap_or_default();
        self.spec.topic_name.as_deref().unwrap_or(own).into()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy.into()
    }

    fn status(&self) -> Option<&ExternalStatus> {
        self.status.as_ref()
    }

    fn define(&self, _: &Services, _: Option<&Definition>) -> Result<Definition, Vec<Problem>> {
        let given = &self.spec.subscriptions;
        let all = given
            .iter()
            .map(|one| (one.queue_name.clone(), one.filter.clone()));
        let all: BTreeMap<_, _> = all.collect();
        let checks = [
            (
                Self::NAME_FIELD,
                is_name(&self.external_name()),
                "must have 1 to 255 bytes, without control characters",
            ),
            (
                "spec.subscriptions",
                all.len() == given.len() && all.len() <= MAX_SUBSCRIPTIONS,
                "must name at most 100 queues, each once",
            ),
            (
                QUEUE_FIELD,
                all.keys().all(|queue| is_name(queue)),
                "must have 1 to 255 bytes, without control characters",
            ),
            (
                "spec.subscriptions[].filter",
                all.values().all(is_filter),
                "must have at most 8 headers, each with a name, and 1024 bytes together",
            ),
        ];
        let wrong = checks.into_iter().filter(|(_, is_good, _)| !is_good);
        let problems = wrong.map(|(field, _, remedy)| Problem {
            field,
            remedy: remedy.to_owned(),
        });
        let problems: Vec<_> = problems.collect();
        if problems.is_empty() {
            Ok(Definition(all))
        } else {
            Err(problems)
        }
    }

    fn trespasses(&self, tenant: &str) -> Vec<Problem> {
        let own = tenant::confine(tenant, Self::NAME_FIELD, &self.external_name());
        let mut all = self.spec.subscriptions.iter();
        let foreign = all.find_map(|one| tenant::confine(tenant, QUEUE_FIELD, &one.queue_name));
        own.into_iter().chain(foreign).collect()
    }
}

impl ExternalClient for SyncTopic {
    type Definition = Definition;

    async fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> Result<Option<Resource<Definition>>, Status> {
        let mut client = TopicServiceClient::new(member.channel());
        let name = name.to_owned();
        let asked = member.request(GetTopicRequest { name });
        let Some(answer) = if_found(client.get_topic(asked).await)? else {
            return Ok(None);
        };
        let topic = answer.topic.unwrap_or_default();
        let all = topic.subscriptions.into_iter();
        let all = all.map(|one| (one.queue, one.filter.into_iter().collect()));
        Ok(Some(Resource {
            revision: 0,
            definition: Definition(all.collect()),
            manager: Manager::of(topic.manager, this),
            contents: 0,
        }))
    }

    async fn define_at(
        member: &Member,
        name: &str,
        this: &str,
        definition: &Definition,
        _: Option<u64>,
    ) -> Result<(), Status> {
        let subscriptions = definition.0.iter().map(|(queue, filter)| Subscription {
            queue: queue.clone(),
            filter: filter.clone().into_iter().collect(),
            ..Subscription::default()
        });
        let put = PutTopicRequest {
            name: name.to_owned(),
            subscriptions: subscriptions.collect(),
            manager: this.to_owned(),
        };
        let mut client = TopicServiceClient::new(member.channel());
        client.put_topic(member.request(put)).await.map(drop)
    }

    async fn delete_at(member: &Member, name: &str, this: &str, _: bool) -> Result<(), Status> {
        let delete = DeleteTopicRequest {
            name: name.to_owned(),
            manager: this.to_owned(),
        };
        let mut client = TopicServiceClient::new(member.channel());
        if_found(client.delete_topic(member.request(delete)).await).map(drop)
    }
}

fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
}

fn is_filter(filter: &BTreeMap<String, String>) -> bool {
    let bytes: usize = filter
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    filter.len() <= MAX_FILTER_HEADERS && bytes <= MAX_FILTER_BYTES && !filter.contains_key("")
}
