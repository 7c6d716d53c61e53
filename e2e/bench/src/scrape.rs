//! How long a node takes to answer `/metrics`.
//!
//! Invariant: the figure is that of the slowest node.

use std::time::Instant;

use lockstep_harness::{
    cluster::Cluster,
    figure::{Figures, Goal, quantile},
};

/// Scrapes of each node; their median counts.
const SCRAPES: usize = 9;

/// Adds the figure.
///
/// # Errors
/// If a node does not answer.
pub async fn judge(name: &str, cluster: &Cluster, figures: &mut Figures) -> anyhow::Result<()> {
    let mut slowest = 0.0_f64;
    for node in 0..cluster.size() {
        let mut times = Vec::with_capacity(SCRAPES);
        for _ in 0..SCRAPES {
            let began = Instant::now();
            cluster.http(node, "/metrics").await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        slowest = slowest.max(quantile(&times, 0.5));
    }
    figures.judge(name, slowest, "ms", Goal::at_most(20.0));
    Ok(())
}
