//! What a round trip and a sync take where the benchmark runs.
//!
//! Invariant: no figure is published as one of three zones unless both are delayed.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::fs::FileExt as _,
    time::Instant,
};

use anyhow::ensure;
use lockstep_harness::figure::{Figures, quantile};

use crate::program;

const PROBES: usize = 200;
/// Below what `zones/delay.c` adds to either.
const LEAST_ZONES_MS: f64 = 0.6;

/// Adds the median of each.
///
/// # Errors
/// If there is no socket or temporary file, or if zones are imitated without effect.
pub fn measure(figures: &mut Figures) -> anyhow::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    let round_trip = median_ms(|| {
        near.write_all(&[0])?;
        far.read_exact(&mut [0])?;
        far.write_all(&[0])?;
        near.read_exact(&mut [0])
    })?;
    let file = tempfile::tempfile()?;
    let sync = median_ms(|| {
        file.write_all_at(&[1; 4_096], 0)?;
        file.sync_data()
    })?;
    figures.note("round_trip", round_trip, "ms");
    figures.note("sync", sync, "ms");
    ensure!(
        !program::is_in_zones() || round_trip.min(sync) > LEAST_ZONES_MS,
        "a round trip takes only {round_trip:.2} ms and a sync {sync:.2} ms: let e2e/bench/zones/run set BENCH_ZONES"
    );
    Ok(())
}

fn median_ms(mut probe: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let mut times = Vec::with_capacity(PROBES);
    for _ in 0..PROBES {
        let began = Instant::now();
        probe()?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(quantile(&times, 0.5))
}
