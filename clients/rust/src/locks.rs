//! Locks, and what is built on them: semaphores, elections, barriers and watches.

pub(crate) mod acquire;
pub(crate) mod active_hold;
pub(crate) mod barrier;
pub(crate) mod deadlock;
pub(crate) mod election;
pub(crate) mod guard;
pub(crate) mod lock;
pub(crate) mod mode;
pub(crate) mod semaphore;
pub(crate) mod view;
pub(crate) mod watch;
