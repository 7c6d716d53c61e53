//! How long requests to the cache take on this node.
//!
//! Invariant: a request counts once, however many operations it has, so that measuring costs a batch of hits little.

use std::{sync::LazyLock, time::Instant};

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Seconds of requests that only read.
pub static READS: LazyLock<Histogram> = LazyLock::new(histogram);
/// Seconds of all others.
pub static WRITES: LazyLock<Histogram> = LazyLock::new(histogram);

/// Measures a request until it is dropped.
pub struct Timer {
    began: Instant,
    histogram: &'static Histogram,
}

impl Timer {
    /// For a request that begins now.
    #[must_use]
    pub fn start(only_reads: bool) -> Self {
        Self {
            began: Instant::now(),
            histogram: if only_reads { &READS } else { &WRITES },
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.histogram.observe(self.began.elapsed().as_secs_f64());
    }
}

/// From 4 µs, a few hits, to 17 s, which is beyond a call's timeout.
fn histogram() -> Histogram {
    Histogram::new(exponential_buckets(4e-6, 4.0, 12))
}
