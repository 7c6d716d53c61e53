//! The SDK against a cluster in memory. These tests are one program, which compiles faster than several.

mod cache;
mod cluster;
mod coordination;
mod logs;
mod queues;
mod watch;
