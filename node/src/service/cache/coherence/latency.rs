//! How long requests to the cache take on this node.
//!
//! Invariant: a request counts once, however many operations it has, so that measuring costs a batch of hits little.

use std::sync::LazyLock;

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Seconds of requests that only read.
pub static READS: LazyLock<Histogram> = LazyLock::new(histogram);
/// Seconds of all others.
pub static WRITES: LazyLock<Histogram> = LazyLock::new(histogram);

/// From 4 µs, a few hits, to 17 s, which is beyond a call's timeout.
fn histogram() -> Histogram {
    Histogram::new(exponential_buckets(4e-6, 4.0, 12))
}
