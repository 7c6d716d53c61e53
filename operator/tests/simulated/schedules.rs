//! Schedules, each described by a `SyncSchedule`. The members have every queue but the one named `missing`.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use lockstep_operator::{controllers::external::External as _, crd::v1alpha1::SyncSchedule};
use lockstep_proto::queue::v1::{
    self as pb,
    schedule_service_server::{ScheduleService, ScheduleServiceServer},
    schedule_spec::Target,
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
pub(crate) type Schedules = BTreeMap<String, pb::Schedule>;
type Answer<T> = Result<Response<T>, Status>;

pub(crate) struct Door(Shared);

pub(crate) fn service(world: Shared) -> ScheduleServiceServer<Door> {
    ScheduleServiceServer::new(Door(world))
}

#[tonic::async_trait]
impl ScheduleService for Door {
    async fn get_schedule(
        &self,
        request: Request<pb::GetScheduleRequest>,
    ) -> Answer<pb::GetScheduleResponse> {
        let found = self
            .0
            .lock()
            .schedules
            .get(&request.get_ref().name)
            .cloned();
        let schedule = Some(found.ok_or_else(|| Status::not_found("no such schedule"))?);
        Ok(Response::new(pb::GetScheduleResponse { schedule }))
    }

    async fn put_schedule(
        &self,
        request: Request<pb::PutScheduleRequest>,
    ) -> Answer<pb::PutScheduleResponse> {
        let asked = request.into_inner();
        let target = asked.spec.as_ref().and_then(|spec| spec.target.as_ref());
        if target == Some(&Target::Queue("missing".to_owned())) {
            return Err(Status::not_found("there is no queue missing"));
        }
        let schedule = pb::Schedule {
            spec: asked.spec,
            paused: asked.paused == Some(true),
            manager: asked.manager,
            ..pb::Schedule::default()
        };
        let mut world = self.0.lock();
        world.schedules.insert(asked.name, schedule);
        world.changed();
        Ok(Response::new(pb::PutScheduleResponse {}))
    }

    async fn delete_schedule(
        &self,
        request: Request<pb::DeleteScheduleRequest>,
    ) -> Answer<pb::DeleteScheduleResponse> {
        let (asked, mut world) = (request.into_inner(), self.0.lock());
        let is_meant =
            |name: &String, it: &pb::Schedule| (name, &it.manager) == (&asked.name, &asked.manager);
        world.schedules.retain(|name, it| !is_meant(name, it));
        world.changed();
        Ok(Response::new(pb::DeleteScheduleResponse {}))
    }

    async fn list_schedules(
        &self,
        _: Request<pb::ListSchedulesRequest>,
    ) -> Answer<pb::ListSchedulesResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn pause_schedule(
        &self,
        _: Request<pb::PauseScheduleRequest>,
    ) -> Answer<pb::PauseScheduleResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }

    async fn resume_schedule(
        &self,
        _: Request<pb::ResumeScheduleRequest>,
    ) -> Answer<pb::ResumeScheduleResponse> {
        Err(Status::unimplemented("the operator does not ask for this"))
    }
}

fn object() -> Value {
    json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncSchedule",
        "metadata": {"name": "nightly", "namespace": "default", "uid": "schedule", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "schedule": "0 2 * * *", "queueName": "bank.ledger"},
    })
}

#[tokio::test]
async fn a_schedule_is_created_changed_and_deleted_as_its_object_says() {
    let network = Ipv4Addr::new(127, 186, 0, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, json!({}))));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    world.lock().plant("syncschedules/nightly", object());

    let changed = json!({"timeZone": "Asia/Tokyo", "suspend": true, "message": {"ttl": "1m"}});
    let (first, then) = (
        json!(["UTC", false, 0]),
        json!(["Asia/Tokyo", true, 60_000]),
    );
    for (spec, reason, expected) in [
        (json!({}), "AsWanted", &first),
        (changed, "AsWanted", &then),
        (json!({"queueName": "missing"}), "ClusterRefuses", &then),
        (json!({"topicName": "too"}), "InvalidSpec", &then),
    ] {
        let patch = json!({"spec": spec});
        let patched = world
            .lock()
            .patch("syncschedules", "nightly", &patch, false, false);
        patched.unwrap();
        settle_held::<SyncSchedule>(&world, &client, "nightly").await;
        let world = world.lock();
        let object = world.get("syncschedules", "nightly").unwrap();
        assert_eq!(condition(&object, "Available").unwrap()[1], reason);
        let schedule = world.schedules["nightly"].clone();
        let spec = schedule.spec.unwrap();
        let found = json!([
            spec.time_zone,
            schedule.paused,
            spec.message.unwrap().ttl_ms
        ]);
        assert_eq!(found, *expected);
    }

    world.lock().uproot("syncschedules/nightly");
    settle_held::<SyncSchedule>(&world, &client, "nightly").await;
    assert_eq!(world.lock().schedules, Schedules::new());
    members.abort();
}

#[test]
fn a_tenant_names_only_its_own_schedules_and_targets() {
    let schedule: SyncSchedule = serde_json::from_value(object()).unwrap();
    let fields: Vec<_> = schedule
        .trespasses("shop")
        .iter()
        .map(|it| it.field)
        .collect();
    assert_eq!(fields, ["spec.scheduleName", "spec.queueName"]);
}
