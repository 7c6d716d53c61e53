//! Namespaces of the cache, each described by a `SyncCache`. What all kinds have in common is tested with queues.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use futures::stream::Empty;
use lockstep_operator::crd::v1alpha1::SyncCache;
use lockstep_proto::cache::v1::{
    self as pb,
    cache_service_server::{CacheService, CacheServiceServer},
};
use parking_lot::Mutex;
use serde_json::json;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    api,
    member::serve,
    queues::settle_held,
    settle,
    world::{Shared, World},
};

/// By name.
pub(crate) type Namespaces = BTreeMap<String, pb::Namespace>;

/// What answers at a pod's address.
pub(crate) struct Door {
    world: Shared,
}

/// The service of a pod.
pub(crate) fn service(world: Shared) -> CacheServiceServer<Door> {
    CacheServiceServer::new(Door { world })
}

const UNUSED: &str = "the operator has no business with keys";

#[tonic::async_trait]
impl CacheService for Door {
    type BorrowStream = Empty<Result<pb::BorrowResponse, Status>>;
    type ExecuteStreamStream = Empty<Result<pb::ExecuteStreamResponse, Status>>;
    type WatchStream = Empty<Result<pb::WatchResponse, Status>>;

    async fn create_namespace(
        &self,
        request: Request<pb::CreateNamespaceRequest>,
    ) -> Result<Response<pb::CreateNamespaceResponse>, Status> {
        let asked = request.into_inner();
        let namespace = pb::Namespace {
            name: asked.name.clone(),
            settings: asked.settings,
            revision: 1,
            manager: asked.manager,
        };
        let mut world = self.world.lock();
        let before = world.namespaces.insert(asked.name, namespace.clone());
        assert_eq!(before, None);
        world.changed();
        let namespace = Some(namespace);
        Ok(Response::new(pb::CreateNamespaceResponse { namespace }))
    }

    async fn declare_namespace(
        &self,
        _: Request<pb::DeclareNamespaceRequest>,
    ) -> Result<Response<pb::DeclareNamespaceResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn update_namespace(
        &self,
        request: Request<pb::UpdateNamespaceRequest>,
    ) -> Result<Response<pb::UpdateNamespaceResponse>, Status> {
        let asked = request.into_inner();
        let mut world = self.world.lock();
        let found = world.namespaces.get_mut(&asked.name).unwrap();
        assert_eq!(found.revision, asked.expected_revision);
        assert_eq!(found.manager, asked.manager);
        found.settings = asked.settings;
        found.revision += 1;
        let namespace = Some(found.clone());
        world.changed();
        Ok(Response::new(pb::UpdateNamespaceResponse { namespace }))
    }

    async fn delete_namespace(
        &self,
        request: Request<pb::DeleteNamespaceRequest>,
    ) -> Result<Response<pb::DeleteNamespaceResponse>, Status> {
        let mut world = self.world.lock();
        world.namespaces.remove(&request.get_ref().name).unwrap();
        world.changed();
        Ok(Response::new(pb::DeleteNamespaceResponse {}))
    }

    async fn get_namespace(
        &self,
        request: Request<pb::GetNamespaceRequest>,
    ) -> Result<Response<pb::GetNamespaceResponse>, Status> {
        let world = self.world.lock();
        let found = world.namespaces.get(&request.get_ref().name).cloned();
        let namespace = found.ok_or_else(|| Status::not_found("no such namespace"))?;
        Ok(Response::new(pb::GetNamespaceResponse {
            namespace: Some(namespace),
            keys: 0,
            bytes: 0,
            redis: None,
        }))
    }

    async fn list_namespaces(
        &self,
        _: Request<pb::ListNamespacesRequest>,
    ) -> Result<Response<pb::ListNamespacesResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn get(&self, _: Request<pb::GetRequest>) -> Result<Response<pb::GetResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn put(&self, _: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn delete(
        &self,
        _: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn increment(
        &self,
        _: Request<pb::IncrementRequest>,
    ) -> Result<Response<pb::IncrementResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn transact(
        &self,
        _: Request<pb::TransactRequest>,
    ) -> Result<Response<pb::TransactResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn get_elements(
        &self,
        _: Request<pb::GetElementsRequest>,
    ) -> Result<Response<pb::GetElementsResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn import_keys(
        &self,
        _: Request<pb::ImportKeysRequest>,
    ) -> Result<Response<pb::ImportKeysResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn touch(
        &self,
        _: Request<pb::TouchRequest>,
    ) -> Result<Response<pb::TouchResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn execute(
        &self,
        _: Request<pb::ExecuteRequest>,
    ) -> Result<Response<pb::ExecuteResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn execute_stream(
        &self,
        _: Request<Streaming<pb::ExecuteStreamRequest>>,
    ) -> Result<Response<Self::ExecuteStreamStream>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn borrow(
        &self,
        _: Request<Streaming<pb::BorrowRequest>>,
    ) -> Result<Response<Self::BorrowStream>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn scan(
        &self,
        _: Request<pb::ScanRequest>,
    ) -> Result<Response<pb::ScanResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn inspect(
        &self,
        _: Request<pb::InspectRequest>,
    ) -> Result<Response<pb::InspectResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn watch(
        &self,
        _: Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented(UNUSED))
    }

    async fn get_activity(
        &self,
        _: Request<pb::GetActivityRequest>,
    ) -> Result<Response<pb::GetActivityResponse>, Status> {
        Err(Status::unimplemented(UNUSED))
    }
}

#[tokio::test]
async fn a_cache_is_created_changed_and_deleted_as_its_object_says() {
    let network = Ipv4Addr::new(127, 66, 0, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, json!({}))));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    world.lock().plant("synccaches/sessions", json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCache",
        "metadata": {"name": "sessions", "namespace": "default", "uid": "cache", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "defaultTtl": "1h", "deletionPolicy": "Delete"},
    }));
    settle_held::<SyncCache>(&world, &client, "sessions").await;
    let mut expected = pb::NamespaceSettings {
        write_policy: pb::WritePolicy::Back.into(),
        default_ttl_ms: 3_600_000,
        eviction: pb::Eviction::None.into(),
        max_value_bytes: 1 << 20,
        deletion_protection: Some(false),
        ..pb::NamespaceSettings::default()
    };
    {
        let world = world.lock();
        let found = &world.namespaces["sessions"];
        assert_eq!(found.manager, "SyncCache default/sessions");
        // What is as wanted is not changed again.
        let present = (found.settings.as_ref(), found.revision);
        assert_eq!(present, (Some(&expected), 1));
    }
    let defaults = json!({"cache": {"defaults": {"writePolicy": "WriteThrough"}}});
    world.lock().patch_spec(&defaults);
    settle_held::<SyncCache>(&world, &client, "sessions").await;
    expected.write_policy = pb::WritePolicy::Through.into();
    let found = world.lock().namespaces["sessions"].settings.clone();
    assert_eq!(found.as_ref(), Some(&expected));
    let patch = json!({"spec": {"writePolicy": "WriteBackLocal"}});
    let patched = world
        .lock()
        .patch("synccaches", "sessions", &patch, false, false);
    assert!(patched.is_ok());
    settle_held::<SyncCache>(&world, &client, "sessions").await;
    expected.write_policy = pb::WritePolicy::BackLocal.into();
    expected.write_back_delay_ms = 100;
    {
        let world = world.lock();
        let found = &world.namespaces["sessions"];
        let present = (found.settings.as_ref(), found.revision);
        assert_eq!(present, (Some(&expected), 3));
    }
    let patch = json!({"spec": {"eviction": "LRU", "maxSizePerShard": "8Mi"}});
    let patched = world
        .lock()
        .patch("synccaches", "sessions", &patch, false, false);
    assert!(patched.is_ok());
    settle_held::<SyncCache>(&world, &client, "sessions").await;
    expected.eviction = pb::Eviction::Lru.into();
    expected.max_bytes = 8 << 20;
    let found = world.lock().namespaces["sessions"].settings.clone();
    assert_eq!(found.as_ref(), Some(&expected));
    world.lock().uproot("synccaches/sessions");
    settle_held::<SyncCache>(&world, &client, "sessions").await;
    assert!(world.lock().namespaces.is_empty());
    assert!(world.lock().get("synccaches", "sessions").is_err());
    members.abort();
}

#[tokio::test]
async fn a_protected_cache_goes_only_once_its_spec_turns_that_off() {
    let (world, client, members) = crate::upkeep::cluster(173, json!({})).await;
    world.lock().plant("synccaches/kept", json!({
        "metadata": {"name": "kept", "namespace": "default", "uid": "cache", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "deletionPolicy": "Delete", "deletionProtection": true},
    }));
    settle_held::<SyncCache>(&world, &client, "kept").await;
    world.lock().uproot("synccaches/kept");
    for (protection, stays) in [
        (json!(true), true),
        (json!(null), true),
        (json!(false), false),
    ] {
        let patch = json!({"spec": {"deletionProtection": protection}});
        let patched = world
            .lock()
            .patch("synccaches", "kept", &patch, false, false);
        assert!(patched.is_ok());
        settle_held::<SyncCache>(&world, &client, "kept").await;
        let world = world.lock();
        let has_object = world.get("synccaches", "kept").is_ok();
        let has_keys = world.namespaces.contains_key("kept");
        assert_eq!((has_object, has_keys), (stays, stays), "{protection}");
    }
    members.abort();
}

#[tokio::test]
async fn one_shard_is_set_at_creation_and_never_changed() {
    let (world, client, members) = crate::upkeep::cluster(30, json!({})).await;
    world.lock().plant("synccaches/redis-0", json!({
        "metadata": {"name": "redis-0", "namespace": "default", "uid": "cache", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "oneShard": true},
    }));
    settle_held::<SyncCache>(&world, &client, "redis-0").await;
    let patch = json!({"spec": {"oneShard": false}});
    let patched = world
        .lock()
        .patch("synccaches", "redis-0", &patch, false, false);
    assert!(patched.is_ok());
    settle_held::<SyncCache>(&world, &client, "redis-0").await;
    let found = world.lock().namespaces["redis-0"].clone();
    assert_eq!(
        (found.revision, found.settings.unwrap().one_shard),
        (1, true)
    );
    members.abort();
}

#[tokio::test]
async fn each_password_of_a_redis_is_sent_once() {
    let (world, client, members) = crate::upkeep::cluster(3, json!({})).await;
    world.lock().plant("synccaches/sessions", json!({
        "metadata": {"name": "sessions", "namespace": "default", "uid": "cache", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "nearCache": false, "backing": {"redis": {"secretName": "redis"}}},
    }));
    settle_held::<SyncCache>(&world, &client, "sessions").await;
    assert!(world.lock().namespaces.is_empty());
    for (revision, password) in [(1, "first"), (2, "second")] {
        let entry = |text: &str| k8s_openapi::ByteString(text.into());
        let data = json!({"url": entry("redis://me@cache:6379"), "password": entry(password)});
        world.lock().plant("secrets/redis", json!({"data": data}));
        settle_held::<SyncCache>(&world, &client, "sessions").await;
        let found = world.lock().namespaces["sessions"].clone();
        let settings = found.settings.unwrap();
        assert!(settings.no_near_cache);
        assert_eq!(
            (found.revision, settings.redis.unwrap().password.as_str()),
            (revision, password)
        );
    }
    members.abort();
}
