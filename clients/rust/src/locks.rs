//! Locks, and what is built on them: semaphores, elections, barriers and watches.

pub(crate) mod acquire;
pub(crate) mod active_hold;
pub(crate) mod barrier;
pub(crate) mod deadlock;
pub(crate) mod default_session;
pub(crate) mod election;
pub(crate) mod guard;
pub(crate) mod job;
pub(crate) mod lock;
pub(crate) mod mode;
pub(crate) mod record;
pub(crate) mod semaphore;
pub(crate) mod task_owner;
pub(crate) mod view;
pub(crate) mod watch;
