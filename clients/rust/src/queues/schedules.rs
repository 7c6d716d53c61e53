//! Schedules: messages that the cluster publishes at the times of a cron expression.
//!
//! Invariant: the cluster evaluates the expression and checks the message, so all clients agree on both.

use std::time::{SystemTime, UNIX_EPOCH};

use lockstep_proto::queue::v1::{
    self as wire, schedule_service_client::ScheduleServiceClient, schedule_spec,
};

use super::Message;
use crate::{
    client::Client,
    error::RequestError,
    locks::view::Page,
    millis::{millis, to_millis},
};

/// The schedules of a cluster; created by [`Client::schedules`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Schedules {
    client: Client,
}

/// Where a schedule publishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleTarget {
    /// The queue of this name.
    Queue(String),
    /// The topic of this name.
    Topic(String),
}

/// What a schedule publishes, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleSpec {
    /// The five fields of cron, such as `0 2 * * MON-FRI`, or six with the seconds first.
    pub cron: String,
    /// A name such as `Europe/Berlin`. Default: `UTC`.
    pub time_zone: String,
    /// Where it publishes.
    pub target: ScheduleTarget,
    /// At most 16 KiB and 32 headers, without a delay or an id. Each copy also gets [`Schedule::NAME_HEADER`] and
    /// [`Schedule::TIME_HEADER`].
    pub message: Message,
    /// How many missed times before the latest are still published, oldest first: up to 1,000. Default: 100.
    pub catch_up: Option<u32>,
}

/// A schedule, and how far it has come.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// Its name.
    pub name: String,
    /// What it publishes, and when. In a list, its message is empty.
    pub spec: ScheduleSpec,
    /// It publishes nothing until it is resumed.
    pub is_paused: bool,
    /// The oldest time that is not published yet. None while it is paused.
    pub next: Option<SystemTime>,
    /// The latest time that is published.
    pub last: Option<SystemTime>,
    /// How many times were too old to catch up on.
    pub skipped: u64,
    /// Why the last try has failed, if it has. The cluster keeps trying.
    pub error: Option<String>,
    /// The user who put it last, if that is known. It publishes only while that user may.
    pub maker: Option<String>,
    /// What alone may change it, such as a Kubernetes object.
    pub manager: Option<String>,
}

impl Schedule {
    /// The header that names the schedule in each of its messages.
    pub const NAME_HEADER: &str = "lockstep-schedule";
    /// The header that says which time a message is for, as Unix time in milliseconds.
    pub const TIME_HEADER: &str = "lockstep-scheduled-ms";
}

impl ScheduleSpec {
    /// In UTC.
    #[must_use]
    pub fn new(
        cron: impl Into<String>,
        target: ScheduleTarget,
        message: impl Into<Message>,
    ) -> Self {
        Self {
            cron: cron.into(),
            time_zone: "UTC".to_owned(),
            target,
            message: message.into(),
            catch_up: None,
        }
    }

    /// See [`Self::time_zone`].
    #[must_use]
    pub fn with_time_zone(mut self, time_zone: impl Into<String>) -> Self {
        self.time_zone = time_zone.into();
        self
    }

    /// See [`Self::catch_up`].
    #[must_use]
    pub const fn with_catch_up(mut self, catch_up: u32) -> Self {
        self.catch_up = Some(catch_up);
        self
    }
}

impl From<ScheduleSpec> for wire::ScheduleSpec {
    fn from(spec: ScheduleSpec) -> Self {
        let message = spec.message;
        Self {
            cron: spec.cron,
            time_zone: spec.time_zone,
            target: Some(match spec.target {
                ScheduleTarget::Queue(name) => schedule_spec::Target::Queue(name),
                ScheduleTarget::Topic(name) => schedule_spec::Target::Topic(name),
            }),
            message: Some(wire::Message {
                checksum: Some(crc32fast::hash(&message.data)),
                data: message.data,
                key: message.key,
                priority: message.priority.into(),
                delay_ms: to_millis(message.delay),
                ttl_ms: message.ttl.map_or(0, to_millis),
                id: message.id,
                headers: message.headers.into_iter().collect(),
                content_type: message.content_type,
                ..wire::Message::default()
            }),
            catch_up: spec.catch_up,
        }
    }
}

impl From<wire::Schedule> for Schedule {
    fn from(schedule: wire::Schedule) -> Self {
        let time = |unix_ms: u64| (unix_ms > 0).then(|| UNIX_EPOCH + millis(unix_ms));
        let text = |text: String| Some(text).filter(|text| !text.is_empty());
        let spec = schedule.spec.unwrap_or_default();
        Self {
            name: schedule.name,
            spec: ScheduleSpec {
                cron: spec.cron,
                time_zone: spec.time_zone,
                target: match spec.target {
                    Some(schedule_spec::Target::Topic(name)) => ScheduleTarget::Topic(name),
                    Some(schedule_spec::Target::Queue(name)) => ScheduleTarget::Queue(name),
                    None => ScheduleTarget::Queue(String::new()),
                },
                message: spec.message.unwrap_or_default().into(),
                catch_up: spec.catch_up,
            },
            is_paused: schedule.paused,
            next: time(schedule.next_ms),
            last: time(schedule.last_ms),
            skipped: schedule.skipped,
            error: text(schedule.error),
            maker: text(schedule.maker),
            manager: text(schedule.manager),
        }
    }
}

impl Client {
    /// The schedules of the cluster.
    #[must_use]
    pub fn schedules(&self) -> Schedules {
        Schedules {
            client: self.clone(),
        }
    }
}

impl Schedules {
    /// Creates a schedule, which starts with its next time, or replaces its spec. Putting the same spec again changes
    /// no time and ends no pause, so a program can do it at every start.
    ///
    /// # Errors
    /// If the spec is not valid, its target does not exist, something else manages the schedule, or the cluster does not
    /// answer.
    pub async fn put(&self, name: &str, spec: ScheduleSpec) -> Result<(), RequestError> {
        let request = wire::PutScheduleRequest {
            name: name.to_owned(),
            spec: Some(spec.into()),
            ..wire::PutScheduleRequest::default()
        };
        let method = ScheduleServiceClient::put_schedule;
        self.client.unary(method, request).await.map(drop)
    }

    /// A schedule, with its message.
    ///
    /// # Errors
    /// If there is no such schedule, or the cluster does not answer.
    pub async fn get(&self, name: &str) -> Result<Schedule, RequestError> {
        let name = name.to_owned();
        let request = wire::GetScheduleRequest { name };
        let method = ScheduleServiceClient::get_schedule;
        let found = self.client.query(method, request).await?;
        Ok(found.schedule.unwrap_or_default().into())
    }

    /// A page of schedules without their messages; pages as in [`super::Topics::list`].
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<Schedule>, RequestError> {
        let request = wire::ListSchedulesRequest {
            readable_only: self.client.readable_only,
            page_size,
            page_token: page_token.to_owned(),
        };
        let method = ScheduleServiceClient::list_schedules;
        let listed = self.client.query(method, request).await?;
        Ok(Page {
            items: listed.schedules.into_iter().map(Into::into).collect(),
            next_page_token: Some(listed.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// Stops publishing. A message that is under way may still arrive.
    ///
    /// # Errors
    /// If there is no such schedule, something else manages it, or the cluster does not answer.
    pub async fn pause(&self, name: &str) -> Result<(), RequestError> {
        let name = name.to_owned();
        let request = wire::PauseScheduleRequest { name };
        let method = ScheduleServiceClient::pause_schedule;
        self.client.unary(method, request).await.map(drop)
    }

    /// Goes on with the next time. Those of the pause are left out.
    ///
    /// # Errors
    /// As [`Self::pause`].
    pub async fn resume(&self, name: &str) -> Result<(), RequestError> {
        let name = name.to_owned();
        let request = wire::ResumeScheduleRequest { name };
        let method = ScheduleServiceClient::resume_schedule;
        self.client.unary(method, request).await.map(drop)
    }

    /// Deletes a schedule. What it has published stays.
    ///
    /// # Errors
    /// As [`Self::pause`].
    pub async fn delete(&self, name: &str) -> Result<(), RequestError> {
        self.delete_as(name, String::new()).await
    }

    /// Deletes a schedule even if something else manages it. A manager that still runs may create it again.
    ///
    /// # Errors
    /// If there is no such schedule, or the cluster does not answer.
    pub async fn force_delete(&self, name: &str) -> Result<(), RequestError> {
        let refused = self.delete(name).await;
        match refused.as_ref().err().and_then(RequestError::manager) {
            Some(manager) => self.delete_as(name, manager).await,
            None => refused,
        }
    }

    async fn delete_as(&self, name: &str, manager: String) -> Result<(), RequestError> {
        let name = name.to_owned();
        let request = wire::DeleteScheduleRequest { name, manager };
        let limit = self.client.request_timeout();
        let method = ScheduleServiceClient::delete_schedule;
        self.client.delete(limit, method, request).await.map(drop)
    }
}
