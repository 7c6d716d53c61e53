//! What the wall clocks of several nodes read.
//!
//! Invariant: a node has read its clock at some time between the question and the answer. So a reading is a range, and a
//! slow answer counts without looking like a wrong clock.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{Millis, NodeId, ShardId, Timestamp};
use lockstep_proto::raft::v2 as pb;
use tokio::time::{Instant, timeout_at};

use super::router::Router;
use crate::process::{boot_time::BootTime, clock};

/// How long answers are awaited once there are enough.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long they are awaited at most: a cluster that is slower elects no leaders either.
const LIMIT: Duration = Duration::from_secs(5);

/// What one node's clock read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    node: NodeId,
    wall: Timestamp,
    /// In milliseconds of [`BootTime`].
    asked: u64,
    answered: u64,
}

impl Reading {
    /// Of this node.
    pub(super) fn own(node: NodeId) -> Self {
        let now = BootTime::now().millis();
        Self {
            node,
            wall: clock::now(),
            asked: now,
            answered: now,
        }
    }

    /// Of another node, with the expiry time of its replica of a shard if that is synced. None if it does not answer.
    pub(super) async fn of_peer(
        router: &Router,
        node: NodeId,
        shard: ShardId,
    ) -> Option<(Self, Option<u64>)> {
        let address = router.directory().node(node)?.peer_address;
        let mut client = router.peers().get(node, &address).ok()?.client();
        let to = Some(router.peers().addressee(node, shard));
        let asked = BootTime::now().millis();
        let answer = client.read_clock(pb::ReadClockRequest { to }).await;
        let answer = answer.ok()?.into_inner();
        let reading = Self {
            node,
            wall: Timestamp(answer.unix_ms),
            asked,
            answered: BootTime::now().millis(),
        };
        Some((reading, answer.expiry_time_ms))
    }

    const fn earliest(&self, now: u64) -> Timestamp {
        Timestamp(
            self.wall
                .0
                .saturating_add(now.saturating_sub(self.answered)),
        )
    }

    const fn latest(&self, now: u64) -> Timestamp {
        Timestamp(self.wall.0.saturating_add(now.saturating_sub(self.asked)))
    }
}

/// The two clocks that are furthest apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Skew {
    /// At least so much.
    pub(super) by: Millis,
    pub(super) behind: NodeId,
    pub(super) ahead: NodeId,
}

/// The readings of the nodes that have answered.
pub(super) struct WallClocks(Vec<Reading>);

impl WallClocks {
    /// Waits for all readings, but only briefly once it has `enough`.
    pub(super) async fn gather(
        asked: impl IntoIterator<Item = impl Future<Output = Option<Reading>>>,
        enough: usize,
    ) -> Self {
        let mut asked = FuturesUnordered::from_iter(asked);
        let (began, mut readings) = (Instant::now(), Vec::new());
        loop {
            let limit = if readings.len() < enough {
                LIMIT
            } else {
                PATIENCE
            };
            match timeout_at(began + limit, asked.next()).await {
                Ok(Some(reading)) => readings.extend(reading),
                Ok(None) | Err(_) => return Self(readings),
            }
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.0.len()
    }

    /// The earliest that the lower median can read now, and the latest that the upper one can. `now` is in milliseconds of
    /// [`BootTime`].
    pub(super) fn medians(&self, now: u64) -> Option<(Timestamp, Timestamp)> {
        let nth = |bound: fn(&Reading, u64) -> Timestamp, at: usize| {
            let mut all: Vec<_> = self.0.iter().map(|it| bound(it, now)).collect();
            all.sort_unstable();
            all.get(at).copied()
        };
        let lower = nth(Reading::earliest, self.count().checked_sub(1)? / 2)?;
        Some((lower, nth(Reading::latest, self.count() / 2)?))
    }

    pub(super) fn skew(&self, now: u64) -> Option<Skew> {
        let behind = self.0.iter().min_by_key(|it| it.latest(now))?;
        let ahead = self.0.iter().max_by_key(|it| it.earliest(now))?;
        Some(Skew {
            by: ahead.earliest(now).since(behind.latest(now)),
            behind: behind.node,
            ahead: ahead.node,
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    fn reading(node: u64, wall: u64, answered: u64) -> Reading {
        Reading {
            node: NodeId(node),
            wall: Timestamp(wall),
            asked: 0,
            answered,
        }
    }

    #[test]
    fn a_slow_answer_is_no_skew_and_a_wrong_clock_is() {
        let mut clocks = WallClocks(vec![reading(1, 10_000, 0), reading(2, 11_500, 3_000)]);
        assert_eq!(clocks.skew(3_000).unwrap().by, Millis(0));
        clocks.0.push(reading(3, 70_000, 0));
        let skew = Skew {
            by: Millis(60_000),
            behind: NodeId(1),
            ahead: NodeId(3),
        };
        assert_eq!(clocks.skew(3_000), Some(skew));
        let medians = (Timestamp(13_000), Timestamp(14_500));
        assert_eq!(clocks.medians(3_000), Some(medians));
    }

    #[tokio::test]
    async fn a_slow_answer_is_awaited_only_while_it_is_needed() {
        let after = |time| async move {
            sleep(time).await;
            Some(reading(1, 0, 0))
        };
        let asked = [Duration::ZERO, PATIENCE * 2, LIMIT - PATIENCE].map(after);
        assert_eq!(WallClocks::gather(asked, 2).await.count(), 2);
    }
}
