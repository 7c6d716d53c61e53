//! Why a request is refused, or got no answer.

mod buffers_full;
pub mod fault;
pub mod over_quota;
pub mod reason;
pub mod route_error;
mod schedule_refusal;
