//! `cache top`: what the nodes' caches do, every second.
//!
//! Invariant: rates are between two looks; what a node has is as of the last one.

use std::time::Instant;

use lockstep_client::{CacheActivity, Client, RequestError};

use crate::{
    exit::Failure,
    output::Output,
    refresh::refresh,
    row::CacheActivityList,
    table::{Cell, Table},
};

/// One look, beside the one before.
struct Look {
    now: Vec<CacheActivity>,
    before: Vec<CacheActivity>,
    /// Between the two, in seconds.
    seconds: f64,
}

/// Shows them until interrupted.
pub(super) async fn top(client: &Client, output: &Output) -> Result<(), Failure> {
    let mut last: Option<(Instant, Vec<CacheActivity>)> = None;
    let look = async || {
        let now = client.cache_activity().await?;
        let at = Instant::now();
        let (then, before) = last.replace((at, now.clone())).unwrap_or((at, Vec::new()));
        Ok::<_, RequestError>(Look {
            now,
            before,
            seconds: at.duration_since(then).as_secs_f64(),
        })
    };
    let colour = output.has_colour();
    refresh(
        output,
        look,
        |seen: &Look| table(seen).render(colour),
        |seen: &Look| CacheActivityList {
            nodes: seen.now.iter().map(Into::into).collect(),
        },
    )
    .await
}

fn table(look: &Look) -> Table {
    let mut table = Table::new([
        "NODE",
        "READS/S",
        "HITS",
        "WRITES/S",
        "COMMITS/S",
        "RECALLS/S",
        "EVICTED/S",
        "MODIFIED",
        "EXCLUSIVE",
        "SHARED",
        "INVALID",
        "MIB",
        "DIRTY KIB",
    ]);
    for now in &look.now {
        let before = look.before.iter().find(|before| before.node == now.node);
        // The first look has nothing to compare with: it shows the ratio since the node was started.
        let done = before.map_or_else(|| now.clone(), |before| now.since(before));
        let rate = |count: u64| -> Cell {
            match before {
                Some(_) if look.seconds > 0.0 => {
                    format!("{:.0}", count as f64 / look.seconds).into()
                }
                Some(_) | None => "-".into(),
            }
        };
        table.row([
            now.node.as_str().into(),
            rate(done.hits + done.misses),
            ratio(done.hits, done.hits + done.misses).into(),
            rate(done.writes),
            rate(done.write_backs),
            rate(done.recalls),
            rate(done.evictions),
            now.modified.into(),
            now.exclusive.into(),
            now.shared.into(),
            now.invalid.into(),
            format!("{:.1}", now.bytes as f64 / 1_048_576.0).into(),
            now.dirty_bytes.div_ceil(1_024).into(),
        ]);
    }
    table
}

fn ratio(part: u64, all: u64) -> String {
    match all {
        0 => "-".to_owned(),
        _ => format!("{:.1}%", 100.0 * part as f64 / all as f64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_between_two_looks_and_a_node_that_restarts_counts_anew() {
        let node = |node: &str, hits, misses| CacheActivity {
            node: node.to_owned(),
            hits,
            misses,
            exclusive: 7,
            ..CacheActivity::default()
        };
        let look = Look {
            before: vec![node("a", 100, 10), node("b", 1_000, 0)],
            now: vec![node("a", 280, 30), node("b", 50, 50), node("c", 1, 3)],
            seconds: 2.0,
        };
        let text = table(&look).render(false);
        let rows: Vec<Vec<&str>> = text
            .lines()
            .skip(1)
            .map(|line| line.split_whitespace().take(3).collect())
            .collect();
        let expected = [
            ["a", "100", "90.0%"],
            ["b", "50", "50.0%"],
            ["c", "-", "25.0%"],
        ];
        assert_eq!(rows, expected, "{text}");
    }
}
