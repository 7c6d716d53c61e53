//! Topics, each described by a `SyncTopic`. The members have every queue but the one named `missing`.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use kube::Client;
use lockstep_operator::{controllers::external::External as _, crd::v1alpha1::SyncTopic};
use lockstep_proto::queue::v1::{
    self as pb,
    topic_service_server::{TopicService, TopicServiceServer},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use crate::{
    api,
    member::serve,
    objects::condition,
    queues::settle_held,
    settle,
    world::{Shared, World},
};

/// By name.
pub(crate) type Topics = BTreeMap<String, pb::Topic>;
type Answer<T> = Result<Response<T>, Status>;

pub(crate) struct Door(Shared);

pub(crate) fn service(world: Shared) -> TopicServiceServer<Door> {
    TopicServiceServer::new(Door(world))
}

impl Door {
    fn replace<T: Default>(&self, name: &str, manager: &str, next: Option<pb::Topic>) -> Answer<T> {
        let mut world = self.0.lock();
        let present = world.topics.get(name);
        if present.is_some_and(|it| !it.manager.is_empty() && it.manager != manager) {
            return Err(Status::failed_precondition("TOPIC_MANAGED"));
        }
        world.topics.remove(name);
        world
            .topics
            .extend(next.map(|next| (name.to_owned(), next)));
        world.changed();
        Ok(Response::new(T::default()))
    }
}

#[tonic::async_trait]
impl TopicService for Door {
    async fn get_topic(
        &self,
        request: Request<pb::GetTopicRequest>,
    ) -> Answer<pb::GetTopicResponse> {
        let topic = self.0.lock().topics.get(&request.get_ref().name).cloned();
        let topic = Some(topic.ok_or_else(|| Status::not_found("no such topic"))?);
        Ok(Response::new(pb::GetTopicResponse { topic }))
    }

    async fn put_topic(
        &self,
        request: Request<pb::PutTopicRequest>,
    ) -> Answer<pb::PutTopicResponse> {
        let asked = request.into_inner();
        if asked.subscriptions.iter().any(|it| it.queue == "missing") {
            return Err(Status::not_found("there is no queue missing"));
        }
        let topic = pb::Topic {
            name: asked.name.clone(),
            subscriptions: asked.subscriptions,
            manager: asked.manager.clone(),
        };
        self.replace(&asked.name, &asked.manager, Some(topic))
    }

    async fn delete_topic(
        &self,
        request: Request<pb::DeleteTopicRequest>,
    ) -> Answer<pb::DeleteTopicResponse> {
        let asked = request.into_inner();
        self.replace(&asked.name, &asked.manager, None)
    }

    async fn create_topic(
        &self,
        _: Request<pb::CreateTopicRequest>,
    ) -> Answer<pb::CreateTopicResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn list_topics(
        &self,
        _: Request<pb::ListTopicsRequest>,
    ) -> Answer<pb::ListTopicsResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn subscribe(&self, _: Request<pb::SubscribeRequest>) -> Answer<pb::SubscribeResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn unsubscribe(
        &self,
        _: Request<pb::UnsubscribeRequest>,
    ) -> Answer<pb::UnsubscribeResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn publish(&self, _: Request<pb::PublishToTopicRequest>) -> Answer<pb::PublishResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn close_producer(
        &self,
        _: Request<pb::CloseTopicProducerRequest>,
    ) -> Answer<pb::CloseProducerResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }
}

fn object(subscriptions: &Value) -> Value {
    json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncTopic",
        "metadata": {"name": "sales", "namespace": "default", "uid": "topic", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "deletionPolicy": "Delete", "subscriptions": subscriptions},
    })
}

/// Changes the spec. Gives the reason of `Available`, and the filter of each queue that subscribes afterwards.
async fn apply(world: &Shared, client: &Client, subscriptions: Value) -> Value {
    let patch = json!({"spec": {"subscriptions": subscriptions}});
    world
        .lock()
        .patch("synctopics", "sales", &patch, false, false)
        .unwrap();
    settle_held::<SyncTopic>(world, client, "sales").await;
    let world = world.lock();
    let topic = &world.topics["sales"];
    assert_eq!(topic.manager, "SyncTopic default/sales");
    let all: BTreeMap<_, _> = topic
        .subscriptions
        .iter()
        .map(|it| (&it.queue, &it.filter))
        .collect();
    let object = world.get("synctopics", "sales").unwrap();
    json!([condition(&object, "Available").unwrap()[1], all])
}

#[tokio::test]
async fn a_topic_is_created_changed_and_deleted_as_its_object_says() {
    let network = Ipv4Addr::new(127, 100, 0, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, json!({}))));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    world.lock().plant("synctopics/sales", object(&json!([])));

    let both = json!([{"queueName": "eu", "filter": {"region": "eu"}}, {"queueName": "all"}]);
    let made = json!({"all": {}, "eu": {"region": "eu"}});
    assert_eq!(
        apply(&world, &client, both.clone()).await,
        json!(["AsWanted", made])
    );
    // A queue was deleted, and created again.
    world
        .lock()
        .topics
        .get_mut("sales")
        .unwrap()
        .subscriptions
        .pop();
    assert_eq!(
        apply(&world, &client, both).await,
        json!(["AsWanted", made])
    );
    for (wrong, reason) in [
        (json!([{"queueName": "missing"}]), "ClusterRefuses"),
        (
            json!([{"queueName": "all"}, {"queueName": "all"}]),
            "InvalidSpec",
        ),
        (
            json!([{"queueName": "all", "filter": {"": "v"}}]),
            "InvalidSpec",
        ),
    ] {
        assert_eq!(apply(&world, &client, wrong).await, json!([reason, made]));
    }
    let one = apply(&world, &client, json!([{"queueName": "eu"}])).await;
    assert_eq!(one, json!(["AsWanted", {"eu": {}}]));

    world.lock().uproot("synctopics/sales");
    settle_held::<SyncTopic>(&world, &client, "sales").await;
    assert_eq!(world.lock().topics, Topics::new());
    assert!(world.lock().get("synctopics", "sales").is_err());
    members.abort();
}

#[test]
fn a_tenant_names_only_its_own_topics_and_queues() {
    let subscriptions = json!([{"queueName": "shop.mail"}, {"queueName": "bank.ledger"}]);
    let topic: SyncTopic = serde_json::from_value(object(&subscriptions)).unwrap();
    let fields: Vec<_> = topic.trespasses("shop").iter().map(|it| it.field).collect();
    assert_eq!(fields, ["spec.topicName", "spec.subscriptions[].queueName"]);
}
