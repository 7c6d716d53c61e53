//! What the front end for Amazon SQS counts.
//!
//! Invariant: labels are names from the protocol, never a client's text.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::{Registry, Unit},
};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Outcome {
    action: &'static str,
    code: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Action {
    action: &'static str,
}

/// See the module.
pub struct Sqs {
    requests: Family<Outcome, Counter>,
    latency: Family<Action, Histogram, fn() -> Histogram>,
}

impl Sqs {
    pub(super) fn register(registry: &mut Registry, histogram: fn() -> Histogram) -> Self {
        let (requests, latency) = (Family::default(), Family::new_with_constructor(histogram));
        registry.register(
            "sqs_requests",
            "Requests from SQS clients, by action and error code",
            requests.clone(),
        );
        registry.register_with_unit(
            "sqs_request_duration",
            "Time to answer a request from an SQS client, long polls included",
            Unit::Seconds,
            latency.clone(),
        );
        Self { requests, latency }
    }

    /// A request was answered.
    pub fn request(&self, action: &'static str, code: &'static str, took: Duration) {
        self.requests.get_or_create(&Outcome { action, code }).inc();
        let latency = self.latency.get_or_create(&Action { action });
        latency.observe(took.as_secs_f64());
    }
}
