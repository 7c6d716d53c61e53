//! Changes on their way to the disk: one writer's group commit to the journal, and from there to the database.

pub(super) mod backlog;
pub(super) mod beat;
pub(super) mod flusher;
pub(super) mod high_water;
pub(super) mod journal;
pub(super) mod stats;
pub(super) mod writer;
