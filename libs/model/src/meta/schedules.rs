//! Schedules: messages that the cluster publishes at the times of a calendar.
//!
//! Invariants: the table holds what to publish and how far that has come, and computes no time. What has a manager is
//! changed by nobody else, and a change that is repeated changes nothing. Partitions recognize a time that comes twice,
//! so progress may be recorded late, or get lost.

mod codec;

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    queue::{
        MAX_SCHEDULE_WINDOWS, ScheduleId,
        id::{MessagePriority, QueueName},
    },
    topic::Maker,
    types::{
        calendar::Calendar,
        id::{Millis, Timestamp},
        name::Name,
        page::Page,
    },
};

/// Most schedules of a cluster: 25 MB if all have the largest message, in the meta shard's memory and in its snapshots.
pub const MAX_SCHEDULES: usize = 1_000;
/// Most bytes of a schedule's message: its data, key, headers and content type together.
pub const MAX_MESSAGE_BYTES: usize = 16 << 10;
/// Most headers of that message: each takes some memory beside its text.
pub const MAX_HEADERS: usize = 32;
/// Longest error that is kept, in bytes.
pub const MAX_ERROR_BYTES: usize = 1 << 10;

const _: () = assert!(MAX_SCHEDULES * 2 <= MAX_SCHEDULE_WINDOWS);

/// What the cluster knows of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleRecord {
    /// Its name.
    pub name: Name,
    /// By which partitions know it.
    pub id: ScheduleId,
    /// Grows with each change, also of its progress.
    pub revision: u64,
    /// Who alone may change it, such as a Kubernetes object; empty: anybody.
    pub manager: String,
    /// Whose right to publish it rests on; none if the node did not ask who calls.
    pub maker: Option<Maker>,
    /// What it publishes, and when.
    pub definition: Definition,
    /// It publishes nothing, and its next time means nothing.
    pub is_paused: bool,
    /// How far it has come.
    pub progress: Progress,
}

/// What a schedule publishes, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// When.
    pub calendar: Calendar,
    /// Where to.
    pub target: Target,
    /// What.
    pub message: Template,
    /// How many times before the latest are still published: up to [`MAX_CATCH_UP`](crate::calendar::MAX_CATCH_UP).
    pub catch_up: u32,
}

/// Where a schedule publishes. It is looked up by its name each time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A queue.
    Queue(QueueName),
    /// A topic.
    Topic(Name),
}

/// The message of a schedule: at most [`MAX_MESSAGE_BYTES`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    /// What it says.
    pub data: Vec<u8>,
    /// Its ordering key; empty: none.
    pub key: String,
    /// How urgent it is.
    pub priority: MessagePriority,
    /// Counts from each publish.
    pub ttl: Option<Millis>,
    /// At most [`MAX_HEADERS`].
    pub headers: BTreeMap<String, String>,
    /// The media type of the data.
    pub content_type: String,
}

/// How far a schedule has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The oldest time that is not known to be published.
    pub next: Timestamp,
    /// The latest one that is.
    pub last: Option<Timestamp>,
    /// How many times were given up as too old.
    pub skipped: u64,
    /// Why the last try has failed, at most [`MAX_ERROR_BYTES`]; empty if it has not.
    pub error: String,
}

/// A change of the schedules.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "its command boxes it whole")]
pub enum ScheduleChange {
    /// Creates a schedule, or replaces its definition.
    Put {
        /// Its name.
        name: Name,
        /// Its id, if it is new.
        id: ScheduleId,
        /// Who asks, and alone may change it from now on.
        manager: String,
        /// None if the node does not ask who calls.
        maker: Option<Maker>,
        /// What it is.
        definition: Definition,
        /// None: as it was, and a new one is not paused.
        paused: Option<bool>,
        /// The calendar's next time. It counts if the schedule is new, was paused, or gets another calendar or key.
        next: Timestamp,
    },
    /// Stops publishing.
    Pause {
        /// Its name.
        name: Name,
    },
    /// Ends a pause, and leaves out the times in it.
    Resume {
        /// Its name.
        name: Name,
        /// What `next` was computed from. If the schedule has just got another calendar, it has its next time too.
        calendar: Calendar,
        /// The calendar's next time.
        next: Timestamp,
    },
    /// Deletes a schedule, if it exists.
    Delete {
        /// Its name.
        name: Name,
        /// Who asks.
        manager: String,
    },
    /// Records how far a schedule has come, unless it has changed since it was read.
    Advance {
        /// Its name.
        name: Name,
        /// Its id, as it was read.
        id: ScheduleId,
        /// Likewise.
        revision: u64,
        /// How far.
        progress: Progress,
    },
}

/// Why the schedules were not changed. Each says what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleRefusal {
    /// The schedule does not exist.
    #[error("there is no schedule {name}: create it first")]
    NoSuchSchedule {
        /// Its name.
        name: Name,
    },
    /// The schedule belongs to something that defines it.
    #[error("schedule {name} is managed by {by}: change it there")]
    Managed {
        /// Its name.
        name: Name,
        /// By what.
        by: String,
    },
    /// There is no room for another schedule.
    #[error("the cluster has {MAX_SCHEDULES} schedules, the maximum: delete some first")]
    TooManySchedules,
}

impl Target {
    /// Of the queue or the topic.
    #[must_use]
    pub const fn name(&self) -> &Name {
        let (Self::Queue(name) | Self::Topic(name)) = self;
        name
    }
}

impl Template {
    /// True if it is within [`MAX_MESSAGE_BYTES`] and [`MAX_HEADERS`].
    #[must_use]
    pub fn fits(&self) -> bool {
        let headers = self.headers.iter();
        let headers: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
        let bytes = self.data.len() + self.key.len() + self.content_type.len() + headers;
        bytes <= MAX_MESSAGE_BYTES && self.headers.len() <= MAX_HEADERS
    }
}

impl ScheduleChange {
    /// True if it may add a schedule.
    #[must_use]
    pub const fn grows(&self) -> bool {
        matches!(self, Self::Put { .. })
    }

    /// About its bytes in a batch.
    pub(super) const fn weight(&self) -> usize {
        match self.grows() {
            true => 2 * MAX_MESSAGE_BYTES,
            false => MAX_ERROR_BYTES,
        }
    }
}

impl ScheduleRecord {
    fn check_manager(&self, manager: &str) -> Result<(), ScheduleRefusal> {
        if self.manager.is_empty() || self.manager == manager {
            return Ok(());
        }
        let (name, by) = (self.name.clone(), self.manager.clone());
        Err(ScheduleRefusal::Managed { name, by })
    }

    /// Leaves out all times before this one.
    fn restart(&mut self, next: Timestamp) {
        self.progress.next = next;
        self.progress.error.clear();
    }

    fn redefine(&mut self, definition: Definition, is_paused: bool, next: Timestamp) {
        // Another key may lead to another partition, which does not know the times that were published.
        let old = &self.definition;
        let is_other =
            old.calendar != definition.calendar || old.message.key != definition.message.key;
        if is_other || is_paused != self.is_paused {
            self.restart(next);
        }
        (self.definition, self.is_paused) = (definition, is_paused);
    }
}

/// All schedules of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedules(BTreeMap<Name, ScheduleRecord>);

impl Schedules {
    /// The schedule of a name.
    #[must_use]
    pub fn get(&self, name: &Name) -> Option<&ScheduleRecord> {
        self.0.get(name)
    }

    /// All of them, by name.
    pub fn records(&self) -> impl Iterator<Item = &ScheduleRecord> {
        self.0.values()
    }

    /// Schedules by name, after one, as many as fit on a page.
    pub(super) fn page(&self, after: Option<&Name>, limit: u32) -> Page<ScheduleRecord> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let records = self.0.range::<Name, _>((from, Bound::Unbounded));
        Page::of(records.map(|(_, record)| record.clone()), limit)
    }

    /// Adds a schedule of a backup. False if no cluster could have had it.
    pub(super) fn import(&mut self, record: ScheduleRecord) -> bool {
        !self.0.contains_key(&record.name) && self.add(record).is_ok()
    }

    /// Applies a change.
    ///
    /// # Errors
    /// If it is refused; it has then changed nothing.
    pub fn apply(&mut self, change: ScheduleChange) -> Result<(), ScheduleRefusal> {
        match change {
            ScheduleChange::Put {
                name,
                id,
                manager,
                maker,
                definition,
                paused,
                next,
            } => {
                let was_paused = self.get(&name).is_some_and(|it| it.is_paused);
                self.put(ScheduleRecord {
                    name,
                    id,
                    revision: 0,
                    manager,
                    maker,
                    definition,
                    is_paused: paused.unwrap_or(was_paused),
                    progress: Progress {
                        next,
                        ..Progress::default()
                    },
                })
            }
            ScheduleChange::Pause { name } => self.update(&name, "", |record| {
                record.is_paused = true;
                record.progress.error.clear();
            }),
            ScheduleChange::Resume {
                name,
                calendar,
                next,
            } => self.update(&name, "", |record| {
                if record.is_paused && record.definition.calendar == calendar {
                    record.restart(next);
                }
                record.is_paused = false;
            }),
            ScheduleChange::Delete { name, manager } => {
                let present = self.get(&name);
                present.map_or(Ok(()), |it| it.check_manager(&manager))?;
                self.0.remove(&name);
                Ok(())
            }
            ScheduleChange::Advance {
                name,
                id,
                revision,
                progress,
            } => {
                let record = self.0.get_mut(&name);
                if let Some(record) = record.filter(|it| (it.id, it.revision) == (id, revision)) {
                    (record.revision, record.progress) = (revision.wrapping_add(1), progress);
                }
                Ok(())
            }
        }
    }

    fn put(&mut self, new: ScheduleRecord) -> Result<(), ScheduleRefusal> {
        let Some(present) = self.get(&new.name) else {
            return self.add(new);
        };
        // Programs put their schedules at every start, also where a manifest has done it for them. Its maker stays then.
        let is_same = (&present.definition, present.is_paused) == (&new.definition, new.is_paused);
        if is_same && new.manager.is_empty() && !present.manager.is_empty() {
            return Ok(());
        }
        self.update(&new.name, &new.manager, |record| {
            record.redefine(new.definition, new.is_paused, new.progress.next);
            record.manager.clone_from(&new.manager);
            record.maker = new.maker;
        })
    }

    fn add(&mut self, record: ScheduleRecord) -> Result<(), ScheduleRefusal> {
        if self.0.len() >= MAX_SCHEDULES {
            return Err(ScheduleRefusal::TooManySchedules);
        }
        self.0.insert(record.name.clone(), record);
        Ok(())
    }

    fn update(
        &mut self,
        name: &Name,
        manager: &str,
        change: impl FnOnce(&mut ScheduleRecord),
    ) -> Result<(), ScheduleRefusal> {
        let Some(record) = self.0.get_mut(name) else {
            let name = name.clone();
            return Err(ScheduleRefusal::NoSuchSchedule { name });
        };
        record.check_manager(manager)?;
        let before = record.clone();
        change(record);
        if *record != before {
            record.revision = before.revision.wrapping_add(1);
        }
        Ok(())
    }
}
