//! `leader transfer`.

use lockstep_client::{Client, ShardId};

use crate::{
    args::Format, command::node::find, exit::Failure, output::Output, row::LeadsTransferred,
};

/// Has a node hand leads over.
pub(crate) async fn transfer(
    client: &Client,
    node: &str,
    shard: Option<u32>,
    to: Option<&str>,
    output: &Output,
) -> Result<(), Failure> {
    let node = find(client, node).await?;
    let to = match to {
        Some(to) => Some(find(client, to).await?),
        None => None,
    };
    let done = client
        .transfer_leaders(node, shard.map(ShardId), to)
        .await?;
    let numbers = |shards: &[ShardId]| shards.iter().map(|shard| shard.0).collect::<Vec<_>>();
    let (transferred, kept) = (numbers(&done.transferred), numbers(&done.kept));
    match output.format() {
        Format::Json => output.json(&LeadsTransferred {
            transferred,
            kept: kept.clone(),
        })?,
        Format::Table => {
            let led = transferred.len() + kept.len();
            let mut text = format!(
                "node {node} handed over {} of the {led} shards that it led\n",
                transferred.len()
            );
            // It does not after the transfer of a single shard.
            let status = client.upgrade_status().await;
            if status.is_ok_and(|status| status.avoiding_leadership.contains(&node)) {
                text += &format!(
                    "it avoids leadership until `lockstepctl node activate {node}`, or its next restart\n"
                );
            }
            output.write(&text)?;
        }
    }
    if kept.is_empty() {
        Ok(())
    } else {
        Err(Failure::Other(format!(
            "no node took over shards {kept:?}: `status` shows whether they have other replicas, and which lag"
        )))
    }
}
