//! Finds and breaks deadlocks that span shards.
//!
//! For each shard that it leads, a node looks for waits that have lasted [`LONG_WAIT`], and follows
//! them from holder to holder through all shards. [`Chase`] decides what to ask and what to do
//! about a cycle; this module carries it out, within time limits.
//!
//! Invariants: no wait is failed unless every edge of its cycle was seen, and then seen again by a
//! linearizable read. Whatever is lost (a walk, a leader, a node) is made up for by the next walk,
//! because walks repeat for as long as anybody waits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use lockstep_model::{
    Answer, Machine, Millis, Party, Reply, ShardId, WaitEpoch,
    locks::deadlock::{Waits, words},
    shard::chase::{Abort, Chase, Question},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::router::Router;

/// Waits that last longer are looked at: most are over by then.
const LONG_WAIT: Millis = Millis(100);
/// How often a node looks for waits that have become long, while it has any waits.
const TICK: Duration = Duration::from_millis(20);
/// How often all long waits are looked at again: what a walk has missed, because a leader was lost
/// or more waited than it takes, is found then.
const AGAIN: Duration = Duration::from_secs(1);
/// Most waits of a shard that are looked at in one tick.
const MAX_WAITS: usize = 10_000;
/// How long one question may take. A shard without a leader is left out until the next walk.
const PATIENCE: Duration = Duration::from_millis(800);
/// Round trips that a slow cluster gets on top of that: to the leader, and up to two to its followers.
const ROUNDS: u32 = 3;

/// Looks for deadlocks until cancelled.
pub async fn chase(router: Arc<Router>, stop: CancellationToken) {
    let mut chaser = Chaser {
        router,
        seen: BTreeMap::new(),
        again: Instant::now() + AGAIN,
        turn: 0,
    };
    let _ = stop.run_until_cancelled(chaser.run()).await;
}

struct Chaser {
    router: Arc<Router>,
    /// The last wait that was looked at in each shard led here.
    seen: BTreeMap<ShardId, WaitEpoch>,
    /// When to begin with the first wait again.
    again: Instant,
    /// Counts the walks.
    turn: u32,
}

impl Chaser {
    async fn run(&mut self) {
        let state_changed = Arc::clone(&self.router.state_changed);
        loop {
            let changed = state_changed.notified();
            self.turn = self.turn.wrapping_add(1);
            let suspects = self.suspects();
            let is_idle = suspects.is_none();
            if let Some(suspects) = suspects.filter(|it| !it.is_empty()) {
                self.walk(suspects).await;
            }
            sleep(TICK).await;
            if is_idle {
                changed.await;
            }
        }
    }

    /// The holders for whom somebody has come to wait long. None if no replica here has a wait, whoever leads it.
    fn suspects(&mut self) -> Option<BTreeSet<Party>> {
        if Instant::now() >= self.again {
            self.again = Instant::now() + AGAIN;
            self.seen.clear();
        }
        let (mut suspects, mut has_waits) = (BTreeSet::new(), false);
        for replica in self.router.replicas() {
            let machine = replica.machine.read();
            let Machine::Data(shard) = &*machine else {
                continue;
            };
            has_waits |= shard.has_waits();
            if !shard.has_waits() || !replica.is_followed() {
                continue;
            }
            let until = replica.shard_time.now().minus(LONG_WAIT);
            let seen = self.seen.entry(replica.shard).or_default();
            let (parties, last) = shard.suspects(*seen, until, MAX_WAITS, self.turn);
            *seen = last;
            suspects.extend(parties);
        }
        has_waits.then_some(suspects)
    }

    /// Walks from the suspects, and breaks the circles that it comes upon.
    async fn walk(&self, suspects: BTreeSet<Party>) {
        let home_of = |session| self.router.directory().home_of(session);
        let mut chase = Chase::begin(suspects, self.turn, home_of);
        loop {
            chase = match chase {
                Chase::Looks(look) => {
                    let answers = self.ask(look.questions()).await;
                    look.heard(answers, home_of)
                }
                Chase::Confirms(confirm) => {
                    let answers = self.ask(confirm.questions()).await;
                    confirm.heard(answers)
                }
                Chase::Aborts(abort) => {
                    self.abort(&abort).await;
                    abort.over()
                }
                Chase::Done => return,
            };
        }
    }

    async fn abort(&self, abort: &Abort) {
        let Waits {
            shard,
            party: victim,
            ..
        } = abort.victim();
        match timeout(
            self.patience(),
            self.router.command(*shard, abort.command()),
        )
        .await
        {
            Ok(Ok(Reply::Done)) => {
                tracing::info!(%shard, %victim, cycle = words(abort.cycle()), "broke a deadlock");
            }
            // Another node was faster, or the wait has ended otherwise.
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%shard, %error, "could not break a deadlock yet"),
            Err(_) => tracing::debug!(%shard, "could not break a deadlock in time"),
        }
    }

    fn patience(&self) -> Duration {
        self.router.health.allow(PATIENCE, ROUNDS)
    }

    /// Asks shards, all at once; those that do not answer in time are left out.
    async fn ask(&self, questions: &[Question]) -> Vec<Option<Answer>> {
        let asked = questions.iter().map(async |Question { shard, query }| {
            let answer = timeout(self.patience(), self.router.query(*shard, query.clone())).await;
            answer.ok()?.ok()
        });
        join_all(asked).await
    }
}
