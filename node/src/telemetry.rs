//! Metrics, traces and logs.

pub mod log_filter;
#[cfg(test)]
pub(crate) mod logged_errors;
pub mod metrics;
pub mod throttle;
pub mod traces;
