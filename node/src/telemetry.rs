//! Metrics, traces and logs.

pub mod log_filter;
pub mod metrics;
pub mod throttle;
pub mod traces;
