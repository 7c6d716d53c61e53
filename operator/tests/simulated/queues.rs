//! Queues, each described by a `SyncQueue`: they are created, changed and deleted as that says, and nobody else's are
//! touched.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use futures::stream::Empty;
use kube::{
    Client,
    runtime::{controller::Action as Requeue, reflector::ObjectRef},
};
use lockstep_operator::{
    controllers::external::{self, External},
    crd::v1alpha1::SyncQueue,
};
use lockstep_proto::queue::v1::{
    self as pb,
    queue_service_server::{QueueService, QueueServiceServer},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataMap};

use crate::{
    api,
    member::{check_addressee, serve},
    objects::condition,
    operator, settle,
    world::{Shared, World},
};

/// What the members have.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queues {
    by_name: BTreeMap<String, Kept>,
    revision: u64,
    /// A message comes just before a queue is deleted.
    is_raced: bool,
    /// The nodes do not know for how long ids are to be remembered.
    are_old: bool,
    /// How often one was asked for.
    looks: u32,
}

#[derive(Clone, Debug)]
struct Kept {
    queue: pb::Queue,
    messages: u64,
}

impl Queues {
    /// As nodes do; see `libs/model/src/meta/queues.rs`.
    fn define(
        &mut self,
        mut queue: pb::Queue,
        expected: Option<u64>,
    ) -> Result<(pb::Queue, bool), Status> {
        if self.are_old
            && let Some(settings) = &mut queue.settings
        {
            settings.id_window_ms = 0;
        }
        let before = self.by_name.get(&queue.name);
        if let Some(before) = before
            && before.queue.settings == queue.settings
            && before.queue.manager == queue.manager
        {
            return Ok((before.queue.clone(), false));
        }
        match (before, expected) {
            (None, None) => {}
            (None, Some(_)) => return Err(Status::not_found("no such queue")),
            (Some(_), None) => return Err(Status::already_exists("it has other settings")),
            (Some(before), Some(expected)) => {
                check_manager(&before.queue, &queue.manager)?;
                if before.queue.revision != expected {
                    return Err(Status::failed_precondition("another revision"));
                }
                let partitions = |queue: &pb::Queue| queue.settings.as_ref().unwrap().partitions;
                assert_eq!(partitions(&before.queue), partitions(&queue));
            }
        }
        let dead_letter = &queue.settings.as_ref().unwrap().dead_letter_queue;
        if !dead_letter.is_empty() && !self.by_name.contains_key(dead_letter) {
            return Err(Status::failed_precondition("no such dead-letter queue"));
        }
        let messages = before.map_or(0, |before| before.messages);
        self.revision += 1;
        queue.revision = self.revision;
        let kept = Kept { queue, messages };
        let queue = kept.queue.clone();
        self.by_name.insert(queue.name.clone(), kept);
        Ok((queue, true))
    }

    /// The manager and how often a message is tried.
    fn get(&self, name: &str) -> Option<(&str, u32)> {
        let queue = &self.by_name.get(name)?.queue;
        Some((&queue.manager, queue.settings.as_ref()?.max_deliveries))
    }

    /// Somebody creates one by hand.
    fn plant(&mut self, name: &str, manager: &str, messages: u64) {
        let settings = pb::QueueSettings {
            partitions: 4,
            ..pb::QueueSettings::default()
        };
        let queue = pb::Queue {
            name: name.to_owned(),
            settings: Some(settings),
            revision: 1,
            manager: manager.to_owned(),
        };
        self.by_name
            .insert(name.to_owned(), Kept { queue, messages });
    }
}

fn check_manager(queue: &pb::Queue, manager: &str) -> Result<(), Status> {
    if queue.manager.is_empty() || queue.manager == manager {
        Ok(())
    } else {
        Err(Status::failed_precondition(&queue.manager))
    }
}

/// What answers at a pod's address.
pub(crate) struct Door {
    world: Shared,
    ordinal: u32,
}

/// The service of a pod.
pub(crate) fn service(world: Shared, ordinal: u32) -> QueueServiceServer<Door> {
    QueueServiceServer::new(Door { world, ordinal })
}

impl Door {
    /// What is done by a node that serves, which the operator may not survive.
    async fn act<T: Send>(
        &self,
        metadata: &MetadataMap,
        act: impl FnOnce(&mut World) -> Result<(T, bool), Status> + Send,
    ) -> Result<Response<T>, Status> {
        let (done, is_killed) = {
            let mut world = self.world.lock();
            check_addressee(&mut world, self.ordinal, metadata)?;
            if !world.serves(self.ordinal) {
                return Err(Status::unavailable("the pod does not serve"));
            }
            let (done, has_changed) = act(&mut world)?;
            if has_changed {
                world.changed();
            }
            (done, world.is_killed())
        };
        if is_killed {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(done))
    }
}

const UNUSED: &str = "the operator has no business with messages";

#[tonic::async_trait]
impl QueueService for Door {
    type PublishStreamStream = Empty<Result<pb::PublishStreamResponse, Status>>;
    type ConsumeStream = Empty<Result<pb::ConsumeResponse, Status>>;

    async fn create_queue(
        &self,
        request: Request<pb::CreateQueueRequest>,
    ) -> Result<Response<pb::CreateQueueResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let queue = pb::Queue {
            name: asked.name,
            settings: asked.settings,
            revision: 0,
            manager: asked.manager,
        };
        let define = |world: &mut World| {
            let (queue, has_changed) = world.queues.define(queue, None)?;
            let queue = Some(queue);
            Ok((pb::CreateQueueResponse { queue }, has_changed))
        };
        self.act(&metadata, define).await
    }

    async fn declare_queue(
        &self,
        _: Request<pb::DeclareQueueRequest>,
    ) -> Result<Response<pb::DeclareQueueResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn update_queue(
        &self,
        request: Request<pb::UpdateQueueRequest>,
    ) -> Result<Response<pb::UpdateQueueResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let expected = Some(asked.expected_revision);
        let queue = pb::Queue {
            name: asked.name,
            settings: asked.settings,
            revision: 0,
            manager: asked.manager,
        };
        let define = |world: &mut World| {
            let (queue, has_changed) = world.queues.define(queue, expected)?;
            let queue = Some(queue);
            Ok((pb::UpdateQueueResponse { queue }, has_changed))
        };
        self.act(&metadata, define).await
    }

    async fn delete_queue(
        &self,
        request: Request<pb::DeleteQueueRequest>,
    ) -> Result<Response<pb::DeleteQueueResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let delete = |world: &mut World| {
            let messages = u64::from(std::mem::take(&mut world.queues.is_raced));
            let queues = &mut world.queues.by_name;
            let found = queues.get_mut(&asked.name);
            let found = found.ok_or_else(|| Status::not_found("no such queue"))?;
            check_manager(&found.queue, &asked.manager)?;
            found.messages += messages;
            if asked.if_empty && found.messages > 0 {
                return Err(Status::failed_precondition("it holds messages"));
            }
            queues.remove(&asked.name);
            Ok((pb::DeleteQueueResponse {}, true))
        };
        self.act(&metadata, delete).await
    }

    async fn get_queue(
        &self,
        request: Request<pb::GetQueueRequest>,
    ) -> Result<Response<pb::GetQueueResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        self.world.lock().queues.looks += 1;
        let get = |world: &mut World| {
            let found = world.queues.by_name.get(&asked.name);
            let found = found.ok_or_else(|| Status::not_found("no such queue"))?;
            let partition = pb::PartitionInfo {
                ready: found.messages,
                ..pb::PartitionInfo::default()
            };
            let answer = pb::GetQueueResponse {
                queue: Some(found.queue.clone()),
                partitions: vec![partition],
                ..Default::default()
            };
            Ok((answer, false))
        };
        self.act(&metadata, get).await
    }

    async fn list_queues(
        &self,
        _: Request<pb::ListQueuesRequest>,
    ) -> Result<Response<pb::ListQueuesResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn list_consumers(
        &self,
        _: Request<pb::ListConsumersRequest>,
    ) -> Result<Response<pb::ListConsumersResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn peek_queue(
        &self,
        _: Request<pb::PeekQueueRequest>,
    ) -> Result<Response<pb::PeekQueueResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn publish(
        &self,
        _: Request<pb::PublishRequest>,
    ) -> Result<Response<pb::PublishResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn publish_stream(
        &self,
        _: Request<Streaming<pb::PublishStreamRequest>>,
    ) -> Result<Response<Self::PublishStreamStream>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn consume(
        &self,
        _: Request<Streaming<pb::ConsumeRequest>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn receive(
        &self,
        _: Request<pb::ReceiveRequest>,
    ) -> Result<Response<pb::ReceiveResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn settle(
        &self,
        _: Request<pb::SettleRequest>,
    ) -> Result<Response<pb::SettleResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn peek(
        &self,
        _: Request<pb::PeekRequest>,
    ) -> Result<Response<pb::PeekResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn purge(
        &self,
        _: Request<pb::PurgeRequest>,
    ) -> Result<Response<pb::PurgeResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn locate_queue(
        &self,
        _: Request<pb::LocateQueueRequest>,
    ) -> Result<Response<pb::LocateQueueResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn close_producer(
        &self,
        _: Request<pb::CloseProducerRequest>,
    ) -> Result<Response<pb::CloseProducerResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn redrive(
        &self,
        _: Request<pb::RedriveRequest>,
    ) -> Result<Response<pb::RedriveResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn redrive_dead_letter(
        &self,
        _: Request<pb::RedriveDeadLetterRequest>,
    ) -> Result<Response<pb::RedriveDeadLetterResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn delete_dead_letter(
        &self,
        _: Request<pb::DeleteDeadLetterRequest>,
    ) -> Result<Response<pb::DeleteDeadLetterResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn cancel_delayed(
        &self,
        _: Request<pb::CancelDelayedRequest>,
    ) -> Result<Response<pb::CancelDelayedResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn purge_dead_letters(
        &self,
        _: Request<pb::PurgeDeadLettersRequest>,
    ) -> Result<Response<pb::PurgeDeadLettersResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }
}

const OURS: &str = "SyncQueue default/orders";

/// A cluster, and an object of this spec.
async fn world(last: u8, spec: &Value) -> (Shared, Client, JoinHandle<()>) {
    let network = Ipv4Addr::new(127, 67, last, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, json!({}))));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    plant(&mut world.lock(), spec);
    (world, client, members)
}

fn plant(world: &mut World, spec: &Value) {
    let mut queue = json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncQueue",
        "metadata": {"name": "orders", "namespace": "default", "uid": "queue", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}},
    });
    for (field, value) in spec.as_object().unwrap() {
        queue["spec"][field] = value.clone();
    }
    world.plant("syncqueues/orders", queue);
}

/// Somebody changes the spec.
fn patch(world: &mut World, spec: &Value) {
    let patch = json!({"spec": spec});
    world
        .patch("syncqueues", "orders", &patch, false, false)
        .unwrap();
}

async fn settle_queue(world: &Shared, client: &Client) {
    settle_held::<SyncQueue>(world, client, "orders").await;
}

/// Lets operators reconcile an object until nothing changes any more.
pub(crate) async fn settle_held<K: External>(world: &Shared, client: &Client, name: &str) {
    let mut context = operator(client, world);
    let this = ObjectRef::<K>::new(name).within("default");
    let mut quiet = 0;
    for _ in 0..30 {
        let (before, killed) = {
            let world = world.lock();
            (world.moves(), world.killed())
        };
        tokio::select! {
            biased;
            () = killed.notified() => context = operator(client, world),
            // One that fails is tried again.
            ended = Box::pin(external::reconcile(&this, &context)) => drop(ended),
        }
        let world = world.lock();
        assert_eq!(world.harm(), [] as [String; 0]);
        quiet = if world.moves() == before {
            quiet + 1
        } else {
            0
        };
        if quiet == 3 {
            return;
        }
    }
    panic!("no end: {:#}", world.lock().picture());
}

/// The status and the reason of `Available`; none if there is no object.
fn available(world: &World) -> Option<[String; 2]> {
    let queue = world.get("syncqueues", "orders").ok()?;
    let [status, reason, _] = condition(&queue, "Available")?;
    Some([status, reason].map(str::to_owned))
}

#[track_caller]
fn assert_available(world: &World, expected: [&str; 2]) {
    assert_eq!(available(world), Some(expected.map(str::to_owned)));
}

const AS_WANTED: [&str; 2] = ["True", "AsWanted"];

/// And so it is if the operator is killed after any of its changes.
#[tokio::test]
async fn a_queue_is_created_changed_and_deleted_as_its_object_says() {
    let (world, client, members) = world(1, &json!({"deletionPolicy": "Delete"})).await;
    for kill in 0..4 {
        let kill = (kill > 0).then_some(kill);
        world.lock().kill_after(kill);
        settle_queue(&world, &client).await;
        assert_eq!(world.lock().queues.get("orders"), Some((OURS, 16)));
        assert_available(&world.lock(), AS_WANTED);

        patch(
            &mut world.lock(),
            &json!({"deadLetter": {"maxDeliveries": 3}}),
        );
        world.lock().kill_after(kill);
        settle_queue(&world, &client).await;
        assert_eq!(world.lock().queues.get("orders"), Some((OURS, 3)));
        assert_available(&world.lock(), AS_WANTED);

        world.lock().uproot("syncqueues/orders");
        world.lock().kill_after(kill);
        settle_queue(&world, &client).await;
        assert_eq!(world.lock().queues.get("orders"), None);
        assert!(world.lock().get("syncqueues", "orders").is_err());
        plant(&mut world.lock(), &json!({"deletionPolicy": "Delete"}));
    }
    assert!(world.lock().deaths() >= 5);
    members.abort();
}

#[tokio::test]
async fn a_retained_queue_is_taken_up_again_by_an_object_of_the_same_name() {
    let (world, client, members) = world(2, &json!({})).await;
    settle_queue(&world, &client).await;
    // Nothing waits for the operator, which may have been uninstalled.
    world.lock().uproot("syncqueues/orders");
    assert!(world.lock().get("syncqueues", "orders").is_err());
    settle_queue(&world, &client).await;
    assert_eq!(world.lock().queues.get("orders"), Some((OURS, 16)));
    plant(
        &mut world.lock(),
        &json!({"deadLetter": {"maxDeliveries": 3}}),
    );
    settle_queue(&world, &client).await;
    assert_eq!(world.lock().queues.get("orders"), Some((OURS, 3)));
    members.abort();
}

#[tokio::test]
async fn a_queue_that_was_made_by_hand_is_taken_over_and_anothers_is_not() {
    let (world, client, members) = world(3, &json!({"deletionPolicy": "Delete"})).await;
    world.lock().queues.plant("orders", "", 0);
    settle_queue(&world, &client).await;
    assert_eq!(world.lock().queues.get("orders"), Some((OURS, 16)));

    let theirs = "SyncQueue others/orders";
    world.lock().queues.plant("orders", theirs, 0);
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "OtherManager"]);
    world.lock().uproot("syncqueues/orders");
    settle_queue(&world, &client).await;
    assert!(world.lock().get("syncqueues", "orders").is_err());
    assert_eq!(world.lock().queues.get("orders"), Some((theirs, 0)));
    members.abort();
}

#[tokio::test]
async fn a_queue_with_messages_waits_until_it_is_empty() {
    let (world, client, members) = world(4, &json!({"deletionPolicy": "DeleteIfEmpty"})).await;
    settle_queue(&world, &client).await;
    world.lock().queues.plant("orders", OURS, 7);
    world.lock().uproot("syncqueues/orders");
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "NotEmpty"]);
    world.lock().queues.plant("orders", OURS, 0);
    settle_queue(&world, &client).await;
    assert!(world.lock().get("syncqueues", "orders").is_err());
    assert_eq!(world.lock().queues.get("orders"), None);
    members.abort();
}

/// It was acknowledged, so it may not go with the queue.
#[tokio::test]
async fn a_message_that_comes_just_before_the_deletion_stays() {
    let (world, client, members) = world(10, &json!({"deletionPolicy": "DeleteIfEmpty"})).await;
    settle_queue(&world, &client).await;
    world.lock().queues.is_raced = true;
    world.lock().uproot("syncqueues/orders");
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "NotEmpty"]);
    assert_eq!(world.lock().queues.by_name["orders"].messages, 1);
    members.abort();
}

/// As when a namespace is deleted.
#[tokio::test]
async fn an_object_waits_for_a_silent_cluster_and_not_for_one_that_has_gone() {
    let (world, client, members) = world(5, &json!({"deletionPolicy": "Delete"})).await;
    settle_queue(&world, &client).await;
    {
        let mut world = world.lock();
        (0..3).for_each(|ordinal| world.stop_pod(ordinal));
        world.tick();
        world.uproot("syncqueues/orders");
    }
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "ClusterSilent"]);
    world.lock().uproot("syncclusters/demo");
    settle_queue(&world, &client).await;
    assert!(world.lock().get("syncqueues", "orders").is_err());
    members.abort();
}

#[tokio::test]
async fn what_cannot_be_done_is_named() {
    let (world, client, members) = world(6, &json!({"clusterRef": {"name": "none"}})).await;
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "NoCluster"]);
    for (spec, reason) in [
        (json!({"partitions": 0}), "InvalidSpec"),
        // As by a definition that lets it pass.
        (json!({"partitions": "four"}), "InvalidSpec"),
        (
            json!({"deadLetter": {"queueName": "none"}}),
            "ClusterRefuses",
        ),
    ] {
        plant(&mut world.lock(), &spec);
        settle_queue(&world, &client).await;
        assert_available(&world.lock(), ["False", reason]);
        assert_eq!(world.lock().queues.get("orders"), None);
    }
    plant(&mut world.lock(), &json!({}));
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), AS_WANTED);
    plant(&mut world.lock(), &json!({"partitions": 5}));
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "Conflict"]);
    members.abort();
}

/// Its user thinks better of it. The messages are those of an earlier object of that name, which has retained them.
#[tokio::test]
async fn a_retained_queue_does_not_go_with_an_object_that_could_not_have_it() {
    let spec = json!({"partitions": 5, "deletionPolicy": "Delete"});
    let (world, client, members) = world(13, &spec).await;
    world.lock().queues.plant("orders", OURS, 7);
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "Conflict"]);
    world.lock().uproot("syncqueues/orders");
    settle_queue(&world, &client).await;
    assert!(world.lock().get("syncqueues", "orders").is_err());
    assert_eq!(world.lock().queues.get("orders"), Some((OURS, 0)));
    members.abort();
}

/// Nodes that are older than the operator forget a setting, which it would write many times a second.
#[tokio::test]
async fn what_does_not_stay_is_done_less_and_less() {
    let (world, client, members) = world(11, &json!({})).await;
    world.lock().queues.are_old = true;
    let this = ObjectRef::<SyncQueue>::new("orders").within("default");
    let context = operator(&client, &world);
    let mut last = None;
    for _ in 0..20 {
        last = external::reconcile(&this, &context).await.ok();
    }
    assert_eq!(last, Some(Requeue::requeue(Duration::from_secs(30))));
    assert_available(&world.lock(), ["False", "NotKept"]);
    world.lock().queues.are_old = false;
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), AS_WANTED);
    members.abort();
}

/// A hundred queues that wait for a silent cluster would hold up those of the others.
#[tokio::test]
async fn nodes_of_a_cluster_that_is_not_available_are_not_asked() {
    let (world, client, members) = world(12, &json!({})).await;
    (0..3).for_each(|ordinal| world.lock().stop_pod(ordinal));
    settle(&world, &client, "a silent cluster").await;
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "ClusterSilent"]);
    assert_eq!(world.lock().queues.looks, 0);
    members.abort();
}

/// Each look costs the API server four requests.
#[tokio::test]
async fn a_quiet_queue_is_looked_at_once_an_hour() {
    let (world, client, members) = world(9, &json!({})).await;
    settle_queue(&world, &client).await;
    let this = ObjectRef::<SyncQueue>::new("orders").within("default");
    let again = external::reconcile(&this, &operator(&client, &world)).await;
    assert_eq!(again.unwrap(), Requeue::requeue(Duration::from_secs(3_600)));
    // Nor is it asked again and again whether there is a cluster by now, which is an event.
    plant(&mut world.lock(), &json!({"clusterRef": {"name": "none"}}));
    let again = external::reconcile(&this, &operator(&client, &world)).await;
    assert_eq!(again.unwrap(), Requeue::requeue(Duration::from_secs(3_600)));
    members.abort();
}

/// A renamed queue would be another one, and the first would be left behind.
#[tokio::test]
async fn the_name_of_a_queue_is_fixed() {
    let (world, client, members) = world(8, &json!({"deletionPolicy": "Delete"})).await;
    settle_queue(&world, &client).await;
    patch(&mut world.lock(), &json!({"queueName": "others"}));
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "InvalidSpec"]);
    assert_eq!(world.lock().queues.get("others"), None);
    world.lock().uproot("syncqueues/orders");
    settle_queue(&world, &client).await;
    assert!(world.lock().get("syncqueues", "orders").is_err());
    assert_eq!(world.lock().queues.get("orders"), None);
    members.abort();
}

/// An address has become one of another cluster, which has a queue of that name.
#[tokio::test]
async fn another_clusters_queue_is_not_touched() {
    let (world, client, members) = world(7, &json!({"deletionPolicy": "Delete"})).await;
    {
        let mut world = world.lock();
        let mut tables = world.tables();
        tables.cluster_id = "f".repeat(32);
        (0..3).for_each(|ordinal| world.answer_as(ordinal, tables.clone()));
    }
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "ClusterSilent"]);
    assert_eq!(world.lock().queues.get("orders"), None);
    members.abort();
}

#[tokio::test]
async fn a_queue_follows_the_defaults_of_its_cluster_and_keeps_its_partitions() {
    let (world, client, members) = world(100, &json!({})).await;
    let settings = || {
        let queue = world.lock().queues.by_name["orders"].queue.clone();
        let is = queue.settings.unwrap();
        (
            is.partitions,
            is.visibility_ms,
            is.max_deliveries,
            is.max_message_bytes,
        )
    };
    world.lock().patch_spec(&json!({"queue": {
        "partitions": 2, "visibilityTimeout": "1m", "maxDeliveries": 3, "maxMessageSize": "1Ki",
    }}));
    settle_queue(&world, &client).await;
    assert_eq!(settings(), (2, 60_000, 3, 1_024));

    let others = json!({"queue": {"partitions": 9, "maxDeliveries": 5}});
    world.lock().patch_spec(&others);
    patch(&mut world.lock(), &json!({"visibilityTimeout": "2s"}));
    settle_queue(&world, &client).await;
    assert_eq!(settings(), (2, 2_000, 5, 1_024));
    assert_available(&world.lock(), AS_WANTED);

    patch(&mut world.lock(), &json!({"maxMessageSize": "2Ki"}));
    settle_queue(&world, &client).await;
    assert_available(&world.lock(), ["False", "InvalidSpec"]);
    members.abort();
}
