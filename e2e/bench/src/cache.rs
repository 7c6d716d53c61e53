//! Measures caches on this machine: Lockstep's under each write policy, and Redis.
//!
//! - [`store`]: what is measured; [`scenario`]: what its clients do; [`workload`]: how they do it, in a closed or an
//!   open loop; [`quantity`]: what is reported.
//! - [`probe`]: what is measured of Lockstep alone.
//!
//! Invariant: every store gets the same requests from the same code over as many connections.

pub mod probe;
pub mod quantity;
pub mod scenario;
pub mod store;
pub mod workload;
