//! What one key of the Redis port costs: its memory, its first read, and scanning it.
//!
//! Invariant: each round has new nodes, because old ones would reuse freed memory.

use std::time::Instant;

use anyhow::ensure;

use super::{
    Options,
    commands::{KEYS, VALUE_BYTES},
    goals,
    samples::Samples,
};
use crate::{
    redis_port::Lockstep,
    resp::{BATCH, Connection, Request, fill},
    usage::{Usage, resident},
};

/// Memory is the growth from [`KEYS`] to so many times more, which leaves out buffers of a fixed size. Tables that double
/// are equally full at both ends.
const GROWTH: u32 = 4;
/// The name of a run of `SCAN`, its `COUNT`, and after how many tenths of [`KEYS`] it ends.
const SCANS: [(&str, usize, usize); 2] =
    [("key_scan", 1_000, 10), ("key_scan_default_count", 10, 3)];

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    samples.set_goal("key_first_read_cpu", "us", goals::FIRST_READ_US);
    samples.set_goal("key_scan_cpu", "us", goals::SCAN_US);
    samples.set_goal("key_scan_default_count_cpu", "us", goals::SCAN_US);
    samples.set_goal("key_memory", "bytes", goals::KEY_BYTES);
    for turn in options.own_turns() {
        samples.prefix = turn.prefix;
        let nodes = Box::pin(Lockstep::with_options(turn.cluster)).await?;
        round(&nodes, options.keys(KEYS), samples).await?;
    }
    Ok(())
}

async fn round(nodes: &Lockstep, first_keys: u32, samples: &mut Samples) -> anyhow::Result<()> {
    let all_keys = GROWTH * first_keys;
    let [home, other] = nodes.targets().await?;
    let memory = || -> anyhow::Result<f64> { nodes.processes.iter().copied().map(resident).sum() };
    for (name, keys) in [
        ("key_memory_of_first_keys", 0..first_keys),
        ("key_memory", first_keys..all_keys),
    ] {
        let (before, copies) = (memory()?, keys.len() * nodes.processes.len());
        fill(home.address, &Request::strings(VALUE_BYTES), keys).await?;
        samples.record(
            name.to_owned(),
            (memory()? - before) / copies as f64,
            "bytes",
        );
    }
    let mut connection = Connection::open(other.address).await?;
    let (before, began) = (memory()?, Instant::now());
    let ((), usage) = Usage::during(&nodes.processes, read(&mut connection, first_keys)).await?;
    samples.record_run(
        "key_first_read",
        first_keys.into(),
        began.elapsed().as_secs_f64(),
        usage,
    );
    let added = (memory()? - before) / f64::from(first_keys);
    samples.record("key_memory_added_by_read".to_owned(), added, "bytes");
    for (name, count, tenths) in SCANS {
        let wanted = first_keys as usize * tenths / 10;
        let began = Instant::now();
        let (found, usage) =
            Usage::during(&nodes.processes, scan(&mut connection, count, wanted)).await?;
        samples.record_run(name, found as f64, began.elapsed().as_secs_f64(), usage);
    }
    let size = connection.call("DBSIZE").await?;
    let size: u32 = size.trim_start_matches(':').parse()?;
    ensure!(size >= all_keys, "only {size} keys were kept");
    Ok(())
}

async fn read(connection: &mut Connection, keys: u32) -> anyhow::Result<()> {
    for first in (0..keys).step_by(BATCH as usize) {
        let keys: Vec<_> = (first..first + BATCH)
            .map(|key| format!("key:{key:012}"))
            .collect();
        connection.call(&format!("MGET {}", keys.join(" "))).await?;
    }
    Ok(())
}

async fn scan(connection: &mut Connection, count: usize, wanted: usize) -> anyhow::Result<usize> {
    let (mut cursor, mut found) = ("0".to_owned(), 0);
    while found < wanted {
        found += connection.scan(&mut cursor, count).await?;
        ensure!(cursor != "0", "the scan ended after {found} keys");
    }
    Ok(found)
}
