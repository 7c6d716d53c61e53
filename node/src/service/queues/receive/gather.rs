//! Collects the messages of one receive.
//!
//! Invariant: a message of a FIFO batch is returned only together with those before it. What is left out stays in the
//! consumer's hand, to be given back.

use std::{collections::HashSet, sync::Arc, time::Duration};

use prost::Message as _;
use tokio::time::{Instant, timeout, timeout_at};

use super::{ENOUGH, ReceiveOptions, Received, limits_consumers, release};
use crate::{
    cluster::{health::Health, router::Router},
    service::queues::{
        consumer::{Consumer, Delivered, News},
        settle::settle,
    },
};

/// Once a message is there, others that are on their way are waited for so long.
const LINGER: Duration = Duration::from_millis(5);
/// How long a partition may take to give credit back.
const RECALL: Duration = Duration::from_secs(2);
/// How long a call that does not want to wait gives the partitions to deliver, or to say that they have nothing.
const PATIENCE: Duration = Duration::from_millis(500);
/// The same once a partition has said that it has messages, or while attaching: those take log entries.
const BUSY_PATIENCE: Duration = Duration::from_secs(3);
/// How often it asks meanwhile: another consumer may have taken the messages.
const PROBE_PERIOD: Duration = Duration::from_millis(10);

pub(super) async fn gather(
    router: &Arc<Router>,
    consumer: &mut Consumer,
    options: ReceiveOptions,
) -> Received {
    // Leases of what came to an idle consumer have run since.
    consumer.catch_up()?;
    let stale = release(consumer);
    if !stale.is_empty() {
        // A shard without a leader must not hold up the call.
        let (router, queue) = (Arc::clone(router), Arc::clone(&consumer.queue));
        tokio::spawn(async move { settle(&router, &queue, &stale).await });
    }
    consumer.begin_call();
    consumer.resize(options.most);
    let began = Instant::now();
    let mut all: Vec<Delivered> = Vec::new();
    let mut bytes = 0;
    while all.len() < options.most as usize && bytes < ENOUGH {
        let news = if all.is_empty() {
            first(&router.health, consumer, began, options.wait).await
        } else {
            timeout(LINGER, consumer.next()).await.ok()
        };
        match news {
            Some(News::Deliveries(more)) => {
                bytes += size(&more);
                all.extend(more);
            }
            Some(News::Lost(_)) => {
                all.retain(|one| consumer.in_hand().contains(&one.receipt));
                bytes = size(&all);
            }
            Some(News::Over(fault)) => return Err(fault),
            None => break,
        }
    }
    // What is sent again after a change of leaders comes on top of the credit.
    all.truncate(options.most as usize);
    cut_at_gaps(&mut all);
    Ok(all)
}

fn size(all: &[Delivered]) -> usize {
    all.iter().map(|one| one.delivery.encoded_len()).sum()
}

/// Removes the messages of FIFO batches that come after a missing one.
pub fn cut_at_gaps(all: &mut Vec<Delivered>) {
    let mut kept = HashSet::new();
    all.retain(|one| {
        let partition = one.delivery.partition;
        let follows = one
            .previous
            .is_none_or(|previous| kept.contains(&(partition, previous)));
        if follows {
            kept.insert((partition, one.delivery.sequence));
        }
        follows
    });
}

/// Waits for news. A short poll then goes on until all partitions are idle, or its patience ends.
async fn first(
    health: &Health,
    consumer: &mut Consumer,
    began: Instant,
    wait: Duration,
) -> Option<News> {
    if let Ok(news) = timeout_at(began + wait, consumer.next()).await {
        return Some(news);
    }
    let may_be_refused = limits_consumers(&consumer.queue);
    let (mut next_probe, mut patience) = (began, health.allow(PATIENCE, 1));
    while wait < PATIENCE && !consumer.found_all_idle() {
        if consumer.is_attaching() || (consumer.has_credit() && !may_be_refused) {
            patience = health.allow(BUSY_PATIENCE, 4);
        }
        if began.elapsed() >= patience {
            break;
        }
        if next_probe <= Instant::now() {
            consumer.probe();
            next_probe = Instant::now() + PROBE_PERIOD;
        }
        if let Ok(Some(news)) = timeout_at(next_probe, consumer.step()).await {
            return Some(news);
        }
    }
    under_way(consumer, health.allow(RECALL, 3)).await
}

/// Takes a consumer's credit back, and waits for what it was spent on. If a lease took longer to commit than callers
/// wait, every message would otherwise arrive too late and be given back, again and again.
async fn under_way(consumer: &mut Consumer, limit: Duration) -> Option<News> {
    consumer.resize(0);
    let recalled = async {
        while consumer.has_credit() {
            if let Some(news) = consumer.step().await {
                return Some(news);
            }
        }
        None
    };
    timeout(limit, recalled).await.ok().flatten()
}
