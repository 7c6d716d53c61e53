//! Measures caches on this machine: Lockstep's under each write policy, and Redis.
//!
//! - [`store`]: what is measured; [`scenario`]: what its clients do; [`load`]: how they do it, in a closed or an
//!   open loop; [`report`]: the table and the figures.
//! - [`probe`]: what is measured of Lockstep alone.
//!
//! Invariant: every store gets the same requests from the same code over as many connections.

pub mod load;
pub mod probe;
pub mod report;
pub mod scenario;
pub mod store;
