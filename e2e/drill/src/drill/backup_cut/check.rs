//! Judges a cluster that was restored from a backup of the [load](super::load).
//!
//! Invariant: it reports only what no moment of the load can explain.

use std::collections::BTreeSet;

use anyhow::Context as _;
use lockstep_client::Client;
use lockstep_harness::{cluster::READY_LIMIT, poll::until};

use super::load::{
    DEAD_LETTERS, PROGRESS, REDIS, RESULTS, SLOTS, STAGES, TOPIC_EVERY, copy_key, slot_key,
    topic_name,
};

const PEEK_LIMIT: u32 = 1_000;

/// Jobs by source and number.
type Jobs = BTreeSet<(usize, u64)>;

/// What is wrong, in words. `confirmed` has each source's last job before the backup began.
pub(super) async fn faults(client: &Client, confirmed: &[u64]) -> anyhow::Result<Vec<String>> {
    wait_for_moves(client).await?;
    let mut safe = Jobs::new();
    for queue in STAGES.into_iter().chain([DEAD_LETTERS]) {
        safe.append(&mut jobs_in(client, queue).await?);
    }
    let [one, other] = RESULTS;
    let (one, other) = (jobs_in(client, one).await?, jobs_in(client, other).await?);
    // A job that only one subscription has was not confirmed, so the last stage must still have it.
    safe.extend(one.intersection(&other));
    let mut faults = Vec::new();
    for (source, confirmed) in confirmed.iter().copied().enumerate() {
        let seen = safe.iter().chain(&one).chain(&other);
        let last = seen
            .filter(|(of, _)| *of == source)
            .map(|(_, job)| *job)
            .max();
        let last = last.unwrap_or(0);
        let lost = (1..=last.max(confirmed)).filter(|job| !safe.contains(&(source, *job)));
        let lost: Vec<u64> = lost.collect();
        if !lost.is_empty() {
            faults.push(format!("source {source} has lost the jobs {lost:?}"));
        }
        let out_of_order = out_of_order(client, source, last, confirmed).await?;
        faults.extend(out_of_order.map(|what| format!("source {source} is at job {last}, {what}")));
    }
    Ok(faults)
}

/// Moves that the backup caught go on after the restore. Without consumers no new one begins.
async fn wait_for_moves(client: &Client) -> anyhow::Result<()> {
    until("no message moves", READY_LIMIT, || async {
        for queue in STAGES.into_iter().chain([DEAD_LETTERS]) {
            let info = client
                .queues()
                .get(queue)
                .await
                .map_err(|it| it.to_string())?;
            if info.depth().moving > 0 {
                return Err(format!("{queue} has {:?}", info.depth()));
            }
        }
        Ok(())
    })
    .await?;
    Ok(())
}

async fn jobs_in(client: &Client, queue: &str) -> anyhow::Result<Jobs> {
    let (queues, mut jobs) = (client.queues(), Jobs::new());
    for partition in queues.get(queue).await?.partitions {
        let mut after = 0;
        loop {
            let page = queues
                .peek(queue, partition.partition, after, PEEK_LIMIT)
                .await?;
            let Some(last) = page.last() else { break };
            after = last.sequence;
            for found in page {
                let job = str::from_utf8(&found.message.data)?.split_once(' ');
                let (source, job) = job.context("a message is no job")?;
                jobs.insert((source.parse()?, job.parse()?));
            }
        }
    }
    Ok(jobs)
}

/// The number under a key; 0 if there is none.
async fn number(client: &Client, namespace: &str, key: String) -> anyhow::Result<u64> {
    let Some(entry) = client.cache(namespace).get(key).await? else {
        return Ok(0);
    };
    Ok(str::from_utf8(&entry.value)?.parse()?)
}

/// How a source's other writes differ from a prefix that has its messages up to `last`.
async fn out_of_order(
    client: &Client,
    source: usize,
    last: u64,
    confirmed: u64,
) -> anyhow::Result<Option<String>> {
    let mut slots = Vec::new();
    for slot in 0..SLOTS {
        slots.push(number(client, PROGRESS, slot_key(source, slot)).await?);
    }
    let cached = slots.iter().copied().max().unwrap_or(0);
    let redis = number(client, REDIS, source.to_string()).await?;
    let copied = number(client, PROGRESS, copy_key(source)).await?;
    let latest = |slot: u64| (1..=cached).rfind(|job| job % SLOTS == slot).unwrap_or(0);
    let is_prefix = (0..SLOTS).map(latest).eq(slots.iter().copied())
        && [confirmed.max(last.saturating_sub(1)), redis, cached, last].is_sorted()
        && copied <= latest(0);
    if !is_prefix {
        return Ok(Some(format!(
            "and was at {confirmed} before; the cache has {slots:?}, its copy {copied}, and Redis {redis}"
        )));
    }
    // The topic before the next job may exist or not.
    let (before, after) = (last, last + 1 + TOPIC_EVERY);
    for (job, is_due) in [(before, true), (after, false)] {
        let job = job - job % TOPIC_EVERY;
        let exists = client.topics().get(&topic_name(source, job)).await.is_ok();
        if job > 0 && exists != is_due {
            let what = if exists { "has" } else { "lacks" };
            return Ok(Some(format!("and {what} the topic before job {job}")));
        }
    }
    Ok(None)
}
