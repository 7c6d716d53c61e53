//! The operations on locks, queues, the cache, accounts and the cluster.

pub mod accounts;
pub mod admin;
pub mod cache;
pub mod locks;
pub mod propagate;
pub mod queues;
