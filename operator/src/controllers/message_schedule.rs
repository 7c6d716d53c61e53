//! Reconciles schedules with their `SyncSchedule`.
//!
//! Invariant: a schedule goes with its object. It holds no data, and one that stayed would go on publishing unseen.

use std::borrow::Cow;

use lockstep_proto::queue::v1::{
    DeleteScheduleRequest, GetScheduleRequest, Message, PutScheduleRequest, ScheduleSpec,
    schedule_service_client::ScheduleServiceClient, schedule_spec::Target,
};
use tonic::Status;

use crate::{
    amount::duration,
    controllers::{
        cluster::validate::Problem,
        external::{
            External, ExternalClient, Member, if_found,
            plan::{self, Manager, Resource},
            tenant,
        },
    },
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services, SyncSchedule},
};

/// As the nodes have it.
const DEFAULT_CATCH_UP: u32 = 100;

/// What a schedule is to be. It names all defaults, as the cluster's answers do.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    spec: ScheduleSpec,
    is_paused: bool,
}

impl plan::Definition for Definition {
    const CONTENTS: &'static str = "messages";

    fn conflict(&self, _: &Self) -> Option<String> {
        None
    }
}

impl External for SyncSchedule {
    const NAME_FIELD: &'static str = "spec.scheduleName";

    fn cluster(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn external_name(&self) -> Cow<'_, str> {
        let own = self.metadata.name.as_deref().unwrap_or_default();
        self.spec.schedule_name.as_deref().unwrap_or(own).into()
    }

    fn deletion_policy(&self) -> DeletionPolicy {
        DeletionPolicy::Delete
    }

    fn status(&self) -> Option<&ExternalStatus> {
        self.status.as_ref()
    }

    fn define(&self, _: &Services, _: Option<&Definition>) -> Result<Definition, Vec<Problem>> {
        let (spec, message) = (&self.spec, &self.spec.message);
        let problem = |field, remedy: &str| {
            let remedy = remedy.to_owned();
            vec![Problem { field, remedy }]
        };
        if lockstep_model::name::Name::new(&self.external_name()).is_err() {
            let remedy = "must have 1 to 255 bytes, without control characters";
            return Err(problem(Self::NAME_FIELD, remedy));
        }
        let target = match (spec.queue_name.clone(), spec.topic_name.clone()) {
            (Some(queue), None) => Target::Queue(queue),
            (None, Some(topic)) => Target::Topic(topic),
            _ => return Err(problem("spec.queueName", "give either this or topicName")),
        };
        let ttl = duration(message.ttl.as_deref().unwrap_or("0"));
        let ttl_ms = ttl.and_then(|ttl| u64::try_from(ttl.as_millis()).ok());
        let message = Message {
            data: message.data.clone().into(),
            key: message.key.clone(),
            priority: message.priority.unwrap_or_default(),
            ttl_ms: ttl_ms.ok_or_else(|| problem("spec.message.ttl", "must be such as 1h30m"))?,
            headers: message.headers.clone().into_iter().collect(),
            content_type: message.content_type.clone(),
            ..Message::default()
        };
        Ok(Definition {
            spec: ScheduleSpec {
                cron: spec.schedule.clone(),
                time_zone: spec.time_zone.as_deref().unwrap_or("UTC").to_owned(),
                target: Some(target),
                message: Some(message),
                catch_up: Some(spec.catch_up.unwrap_or(DEFAULT_CATCH_UP)),
            },
            is_paused: spec.suspend,
        })
    }

    fn trespasses(&self, tenant: &str) -> Vec<Problem> {
        let own = self.external_name();
        let names = [
            (Self::NAME_FIELD, Some(&*own)),
            ("spec.queueName", self.spec.queue_name.as_deref()),
            ("spec.topicName", self.spec.topic_name.as_deref()),
        ];
        let confine = |(field, name): (_, Option<&str>)| tenant::confine(tenant, field, name?);
        names.into_iter().filter_map(confine).collect()
    }
}

impl ExternalClient for SyncSchedule {
    type Definition = Definition;

    async fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> Result<Option<Resource<Definition>>, Status> {
        let mut client = ScheduleServiceClient::new(member.channel());
        let name = name.to_owned();
        let asked = member.request(GetScheduleRequest { name });
        let Some(answer) = if_found(client.get_schedule(asked).await)? else {
            return Ok(None);
        };
        let schedule = answer.schedule.unwrap_or_default();
        Ok(Some(Resource {
            revision: 0,
            definition: Definition {
                spec: schedule.spec.unwrap_or_default(),
                is_paused: schedule.paused,
            },
            manager: Manager::of(schedule.manager, this),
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
        let put = PutScheduleRequest {
            name: name.to_owned(),
            spec: Some(definition.spec.clone()),
            paused: Some(definition.is_paused),
            manager: this.to_owned(),
        };
        let mut client = ScheduleServiceClient::new(member.channel());
        client.put_schedule(member.request(put)).await.map(drop)
    }

    async fn delete_at(member: &Member, name: &str, this: &str, _: bool) -> Result<(), Status> {
        let delete = DeleteScheduleRequest {
            name: name.to_owned(),
            manager: this.to_owned(),
        };
        let mut client = ScheduleServiceClient::new(member.channel());
        if_found(client.delete_schedule(member.request(delete)).await).map(drop)
    }
}
