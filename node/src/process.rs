//! The process and its host: configuration, clocks, memory, signals and files.

pub mod adaptive_yield;
pub mod blocking;
pub mod boot_time;
pub mod clock;
pub mod config;
pub mod crash;
pub mod crowd;
pub mod headroom;
pub mod keygen;
pub mod long_lock;
pub mod memory;
pub mod reload;
pub mod repoll;
pub mod signals;
pub(crate) mod text_file;
pub mod ticks;
pub mod version;
