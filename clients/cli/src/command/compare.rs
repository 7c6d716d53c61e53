//! `shard compare`.

use lockstep_client::{Client, ReplicaVerdict};

use crate::{
    args::Format,
    command::status::name,
    exit::Failure,
    output::Output,
    row::{ComparedReplica, ComparedReplicas},
    table::{Cell, Table},
};

/// Compares the replicas of all shards, and fails unless each agrees.
pub(crate) async fn compare(client: &Client, output: &Output) -> Result<(), Failure> {
    let shards = client.compare_replicas().await?;
    let status = client.status().await?;
    let mut table = Table::new(["SHARD", "INDEX", "NODE", "STATE"]);
    let (mut replicas, mut failed) = (Vec::new(), Vec::new());
    for shard in shards {
        let agrees = |(_, verdict): &(_, _)| *verdict == ReplicaVerdict::Agrees;
        if shard.replicas.is_empty() || !shard.replicas.iter().all(agrees) {
            failed.push(shard.shard.0);
        }
        for (node, verdict) in shard.replicas {
            let (state, problem) = describe(verdict);
            let cell = match (state, &problem) {
                ("agrees", _) => state.into(),
                (_, Some(problem)) => Cell::bad(format!("not compared: {problem}")),
                (_, None) => Cell::bad(state),
            };
            let name = name(&status, node).into();
            table.row([shard.shard.0.into(), shard.index.into(), name, cell]);
            replicas.push(ComparedReplica {
                shard: shard.shard.0,
                index: shard.index,
                node: node.0,
                state,
                problem,
            });
        }
    }
    match output.format() {
        Format::Json => output.json(&ComparedReplicas { replicas })?,
        Format::Table => output.write(&table.render(output.has_colour()))?,
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::Other(format!(
        "the replicas of shards {failed:?} differ, or could not all be compared: `status` shows which are missing"
    )))
}

fn describe(verdict: ReplicaVerdict) -> (&'static str, Option<String>) {
    match verdict {
        ReplicaVerdict::Agrees => ("agrees", None),
        ReplicaVerdict::Diverged => ("diverged", None),
        ReplicaVerdict::Undecided => ("undecided", None),
        ReplicaVerdict::NotCompared(problem) => ("not_compared", Some(problem)),
        _ => ("unknown", None),
    }
}
