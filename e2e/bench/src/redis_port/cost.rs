//! What transactions cost against their bare commands, and large collections against small ones.
//!
//! Invariant: CPU and log bytes are the sums of all nodes, for one request, and the medians of the rounds.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use anyhow::ensure;
use lockstep_harness::{
    console::say,
    figure::{Figures, Goal, quantile},
};
use tokio::time::sleep;

use super::{
    Lockstep,
    load::{Load, Target, own_load},
};
use crate::{resp::Connection, usage::Usage};

const RATIO_GOAL: Goal = Goal::at_most(3.0);
const DELAY_GOAL_MS: Goal = Goal::at_most(100.0);
const SMALL: u32 = 100;
const LARGE: u32 = 1_000_000;
/// Elements that one command adds while a collection is filled.
const FILL_STEP: u32 = 2_000;
/// For how long other keys are timed after a deletion: its memory may be freed later.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The commands for one kind of collection.
pub struct Kind {
    name: &'static str,
    add: &'static str,
    /// The arguments of `add` for the element `#`. None if it takes only one element, and is the whole command.
    element: Option<&'static str>,
    length: &'static str,
    /// It always writes, and keeps the length `#`.
    operation: &'static str,
}

/// All of them.
pub const KINDS: [Kind; 5] = [
    Kind {
        name: "hash",
        add: "HSET",
        element: Some(" e:# 0"),
        length: "HLEN",
        operation: "HINCRBY sized e:__rand_int__ 1",
    },
    Kind {
        name: "set",
        add: "SADD",
        element: Some(" e:#"),
        length: "SCARD",
        operation: "SREM sized e:__rand_int__;SADD sized e:__same__",
    },
    Kind {
        name: "zset",
        add: "ZADD",
        element: Some(" # e:#"),
        length: "ZCARD",
        operation: "ZINCRBY sized 7 e:__rand_int__",
    },
    Kind {
        name: "list",
        add: "RPUSH",
        element: Some(" e:#"),
        length: "LLEN",
        operation: "LPUSH sized e:__rand_int__;RPOP sized",
    },
    Kind {
        name: "stream",
        add: "XADD sized * e __rand_int__",
        element: None,
        length: "XLEN",
        operation: "XADD sized MAXLEN # * e __rand_int__",
    },
];

/// Microseconds of CPU, and bytes of log.
type Cost = [f64; 2];

/// Adds the figures of 1,000 pairs of `INCR` and `EXPIRE` in a pipeline, with and without `MULTI` around each pair.
///
/// # Errors
/// If a command fails.
pub async fn transactions(
    nodes: &Lockstep,
    rounds: usize,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    const PAIR: &str = "INCR pair:__rand_int__;EXPIRE pair:__same__ 3600";
    let load = Load {
        connections: 1,
        pipeline: 1_000,
        turns: 20,
        range: 1_000,
    };
    for target in nodes.targets().await? {
        own_load(target, Load { turns: 5, ..load }, PAIR).await?;
        let bare = cost(nodes, target, load, PAIR, rounds).await?;
        let multi = cost(nodes, target, load, &format!("MULTI;{PAIR};EXEC"), rounds).await?;
        compare(
            figures,
            &format!("pair_{}", target.name),
            ("multi", multi),
            ("bare", bare),
        );
    }
    Ok(())
}

/// Adds the figures of an operation on 1,000,000 elements against 100, and of deleting the large collection.
///
/// # Errors
/// If a command fails.
pub async fn size(
    nodes: &Lockstep,
    kind: &Kind,
    rounds: usize,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let [home, other] = nodes.targets().await?;
    let small = costs_at(nodes, other, kind, SMALL, rounds).await?;
    let large = costs_at(nodes, other, kind, LARGE, rounds).await?;
    for ((how, small), large) in ["alone", "pipelined"].into_iter().zip(small).zip(large) {
        compare(
            figures,
            &format!("{}_{how}", kind.name),
            ("large", large),
            ("small", small),
        );
    }
    let before = longest_write(home, other, "EXISTS sized").await?;
    figures.note(
        &format!("{}_longest_write_before_delete", kind.name),
        before,
        "ms",
    );
    let during = longest_write(home, other, "DEL sized").await?;
    figures.judge(
        &format!("{}_longest_write_during_delete", kind.name),
        during,
        "ms",
        DELAY_GOAL_MS,
    );
    Ok(())
}

/// Of an operation alone, which shows what each commit costs, and in pipelines, where the commit hides nothing.
async fn costs_at(
    nodes: &Lockstep,
    target: Target,
    kind: &Kind,
    length: u32,
    rounds: usize,
) -> anyhow::Result<[Cost; 2]> {
    say(format_args!("a {} of {length} elements", kind.name));
    let mut connection = Connection::open(target.address).await?;
    connection.call("DEL sized").await?;
    let load = |connections, pipeline, turns| Load {
        connections,
        pipeline,
        turns,
        range: length,
    };
    if let Some(element) = kind.element {
        for first in (0..length).step_by(FILL_STEP as usize) {
            let numbers = first..length.min(first + FILL_STEP);
            let elements: String = numbers
                .map(|it| element.replace('#', &format!("{it:012}")))
                .collect();
            connection
                .call(&format!("{} sized{elements}", kind.add))
                .await?;
        }
    } else {
        let step = length.min(FILL_STEP);
        own_load(
            target,
            load(1, step as usize, (length / step) as usize),
            kind.add,
        )
        .await?;
    }
    let operation = kind.operation.replace('#', &length.to_string());
    let alone = cost(nodes, target, load(1, 1, 600), &operation, rounds).await?;
    let pipelined = cost(nodes, target, load(16, 16, 150), &operation, rounds).await?;
    let found = connection.call(&format!("{} sized", kind.length)).await?;
    ensure!(found == format!(":{length}"), "its length is {found}");
    Ok([alone, pipelined])
}

async fn cost(
    nodes: &Lockstep,
    target: Target,
    load: Load,
    request: &str,
    rounds: usize,
) -> anyhow::Result<Cost> {
    let (mut cpu, mut log) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let (logged, used) = (log_bytes(nodes).await?, Usage::now(&nodes.processes)?);
        own_load(target, load, request).await?;
        cpu.push(Usage::now(&nodes.processes)?.since(used).servers * 1e6);
        log.push(log_bytes(nodes).await? - logged);
    }
    Ok([cpu, log].map(|sums| quantile(&sums, 0.5) / load.requests() as f64))
}

async fn log_bytes(nodes: &Lockstep) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for at in 0..nodes.cluster.size() {
        sum += nodes
            .cluster
            .metrics(at)
            .await?
            .sum("lockstep_storage_log_written_bytes");
    }
    Ok(sum)
}

fn compare(
    figures: &mut Figures,
    test: &str,
    (name, cost): (&str, Cost),
    (base_name, base): (&str, Cost),
) {
    for (((what, unit), cost), base) in [("cpu", "us"), ("log", "bytes")]
        .into_iter()
        .zip(cost)
        .zip(base)
    {
        figures.note(&format!("{test}_{what}_{base_name}"), base, unit);
        figures.note(&format!("{test}_{what}_{name}"), cost, unit);
        figures.judge(
            &format!("{test}_{what}_{name}_to_{base_name}"),
            cost / base,
            "x",
            RATIO_GOAL,
        );
    }
}

/// The slowest write of other keys of the database, on two nodes, during a command and after it; in milliseconds.
async fn longest_write(home: Target, other: Target, command: &str) -> anyhow::Result<f64> {
    let is_over = &Cell::new(false);
    let probe = |target: Target| async move {
        let (mut connection, mut longest) =
            (Connection::open(target.address).await?, Duration::ZERO);
        while !is_over.get() {
            let began = Instant::now();
            connection
                .call(&format!("INCR probe:{}", target.name))
                .await?;
            longest = longest.max(began.elapsed());
        }
        anyhow::Ok(longest)
    };
    let run = async {
        let reply = Connection::open(home.address).await?.call(command).await?;
        ensure!(reply == ":1", "{command} gives {reply}");
        sleep(AFTERMATH).await;
        is_over.set(true);
        anyhow::Ok(())
    };
    let (at_home, elsewhere, ()) = tokio::try_join!(probe(home), probe(other), run)?;
    Ok(at_home.max(elsewhere).as_secs_f64() * 1e3)
}
