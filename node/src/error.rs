//! Why a request is refused, or got no answer.

pub mod fault;
pub mod reason;
pub mod route_error;
