//! Failures that no caller sees are logged.

#![expect(clippy::unwrap_used, reason = "a test ends there")]

use std::{io, sync::Arc, time::Duration};

use lockstep_client::fake::FakeCluster;
use tokio::{sync::watch, time::timeout};
use tracing::subscriber::{DefaultGuard, set_default};

struct Log(watch::Sender<String>);

impl io::Write for &Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .send_modify(|text| text.push_str(&String::from_utf8_lossy(bytes)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What this thread logs while the guard lives.
fn capture() -> (watch::Receiver<String>, DefaultGuard) {
    let (sender, text) = watch::channel(String::new());
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(Arc::new(Log(sender)));
    (text, set_default(subscriber.finish()))
}

fn messages(log: &str) -> u32 {
    let counts = log
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("messages="));
    counts.map(|count| count.parse::<u32>().unwrap()).sum()
}

#[tokio::test]
async fn failed_sends_that_nobody_awaits_are_counted() {
    let (log, _guard) = capture();
    let fake = FakeCluster::start(1).await;
    let producer = fake.client().await.unwrap().queues().producer("misspelt");
    producer.publish("awaited").await.unwrap_err();
    let kept = producer.send("dropped after its answer").await.unwrap();
    for _ in 0..99 {
        drop(producer.send("dropped at once").await.unwrap());
    }
    producer.flush().await;
    drop(kept);
    producer.close().await;
    assert_eq!(messages(&log.borrow()), 100);
}

#[test]
fn a_program_that_ends_before_its_sends_is_warned() {
    let (log, _guard) = capture();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let fake = FakeCluster::start(1).await;
        let producer = fake.client().await.unwrap().queues().producer("q");
        drop(producer.send("never sent").await.unwrap());
    });
    drop(runtime);
    assert_eq!(messages(&log.borrow()), 1);
}

#[tokio::test]
async fn an_outage_is_one_warning_and_one_line_at_its_end() {
    let (mut log, _guard) = capture();
    let fake = FakeCluster::start(1).await;
    let queues = fake.client().await.unwrap().queues();
    queues.create("q", &Default::default()).await.unwrap();
    let _consumers = [queues.consumer("q", 1), queues.consumer("q", 1)];
    for (is_down, words) in [(true, "is unavailable"), (false, "available again")] {
        fake.down(1, is_down);
        let logged = log.wait_for(|text| text.contains(words));
        timeout(Duration::from_secs(60), logged)
            .await
            .unwrap()
            .unwrap();
    }
    assert_eq!(log.borrow().matches("is unavailable").count(), 1);
}
