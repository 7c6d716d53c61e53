//! Ordinary use of all three services through the SDK, for drills in which no request may fail.
//!
//! Invariant: nothing is retried here, so every error that a program would see is counted.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use lockstep_client::{
    Cache, Client, Consumer, NamespaceSettings, Producer, QueueSettings, Session, SessionOptions,
    SessionState,
};
use lockstep_harness::{
    cluster::Cluster,
    credentials::client_config,
    figure::{Figures, Goal},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Outcome;
use crate::checker::{Verdict, Violation};

/// The name of the lock, the queue, the namespace and the key.
pub(super) const NAME: &str = "steady";
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(10);
/// Longer than a delivery's lease, which may have to run out.
const ROUND_LIMIT: Duration = Duration::from_secs(45);

/// One program.
pub(super) struct Steady {
    session: Session,
    producer: Producer,
    consumer: Consumer,
    cache: Cache,
    rounds: u64,
    verdict: Verdict,
}

impl Steady {
    pub(super) async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        let queues = client.queues();
        queues.create(NAME, &QueueSettings::default()).await?;
        client
            .namespaces()
            .create(NAME, &NamespaceSettings::default())
            .await?;
        let mut steady = Self {
            session: client.open_session(SessionOptions::default()).await?,
            producer: queues.producer(NAME),
            consumer: queues.consumer(NAME, 1),
            cache: client.cache(NAME),
            rounds: 0,
            verdict: Verdict::default(),
        };
        steady.round().await?;
        Ok(steady)
    }

    /// Works until `event` is over. Returns the milliseconds that each round took.
    pub(super) async fn during(
        &mut self,
        event: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Vec<f64>> {
        let (over, mut times) = (CancellationToken::new(), Vec::new());
        let working = async {
            while over.run_until_cancelled(sleep(PAUSE)).await.is_some() {
                let begin = Instant::now();
                if let Err(error) = timeout(ROUND_LIMIT, self.round())
                    .await
                    .context("no answer")
                    .flatten()
                {
                    self.verdict.report(Violation::Unmet {
                        what: format!("every request succeeds: {error:#}"),
                    });
                }
                times.push(begin.elapsed().as_secs_f64() * 1e3);
            }
        };
        let event = async {
            let _ends = over.drop_guard_ref();
            event.await
        };
        tokio::join!(Box::pin(event), Box::pin(working)).0?;
        Ok(times)
    }

    async fn round(&mut self) -> anyhow::Result<()> {
        self.rounds += 1;
        let text = self.rounds.to_string();
        let guard = self.session.lock(NAME).acquire().await?;
        let _written = self.cache.put(NAME, text.clone()).await?;
        ensure!(
            self.cache
                .get(NAME)
                .await?
                .is_some_and(|entry| entry.value == text)
        );
        self.producer.publish(text.clone()).await?;
        let delivery = self.consumer.next().await?;
        ensure!(
            delivery.message.data == text,
            "an acknowledged message came again"
        );
        delivery.ack().await?;
        guard.release().await?;
        Ok(())
    }

    pub(super) async fn finish(self, cluster: Cluster, mut figures: Figures) -> Outcome {
        let is_lost = matches!(self.session.state(), SessionState::Lost(_));
        figures.note("rounds", self.rounds as f64, "count");
        figures.judge(
            "failed_requests",
            self.verdict.violation_count as f64,
            "count",
            Goal::exactly(0.0),
        );
        figures.judge("lost_sessions", is_lost.into(), "count", Goal::exactly(0.0));
        Outcome::of_cluster(cluster, figures, self.verdict).await
    }
}
