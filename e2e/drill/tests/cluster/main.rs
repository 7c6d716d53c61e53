//! Tests on real nodes. They are one program, because every optimized test program takes long to compile and link.

mod backup;
mod bad_input;
mod cache;
mod cache_limits;
mod cache_sdk;
mod console;
mod consumers;
mod dead_letters;
mod disk_use;
mod documents;
mod expiry;
mod faults;
mod lanes;
mod missing_nodes;
mod namespace_changes;
mod near_cache;
mod parts;
mod protocols;
mod queues;
mod redis;
mod restart;
mod security;
mod sessions;
mod shapes;
mod snapshots;
mod traces;
