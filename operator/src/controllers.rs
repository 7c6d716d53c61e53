//! What is done for each kind of custom resource.

pub mod backup;
pub mod cache;
pub mod cluster;
pub mod external;
pub mod message_schedule;
pub mod queue;
pub mod restore;
pub mod schedule;
pub mod topic;
pub mod user;

#[cfg(test)]
mod tests;
