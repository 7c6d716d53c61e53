//! Queues on the command line.

use std::io::{BufRead as _, BufReader};

use lockstep_client::fake::FakeCluster;
use nix::sys::signal::Signal;

use super::{end, feed, json, kill, lockstepctl, run, text};

async fn with_queue() -> FakeCluster {
    let fake = FakeCluster::start(1).await;
    let created = run(&fake, &["queue", "create", "q"]).await;
    assert_eq!(
        text(&created.stdout),
        "q created\n",
        "{}",
        text(&created.stderr)
    );
    fake
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_published_and_consumed() {
    let fake = with_queue().await;
    let args = ["queue", "publish", "q", "--key", "k", "--header", "a=b"];
    let published = feed(&fake, &args, b"one\ntwo\nthree\nfour").await;
    assert_eq!(text(&published.stdout), "4 messages stored in q\n");
    let first = run(
        &fake,
        &["queue", "consume", "q", "--count", "1", "-o", "json"],
    )
    .await;
    let line = json(&first);
    assert_eq!(line["data"], "one");
    assert_eq!(line["key"], "k");
    assert_eq!(line["headers"], serde_json::json!({ "a": "b" }));
    let rest = run(&fake, &["queue", "consume", "q", "--wait", "100ms"]).await;
    assert_eq!(rest.status.code(), Some(0), "{}", text(&rest.stderr));
    assert_eq!(text(&rest.stdout), "two\nthree\nfour\n");
    let none = ["queue", "consume", "q", "--count", "1", "--wait", "50ms"];
    assert_eq!(run(&fake, &none).await.status.code(), Some(73));
    let state = fake.state();
    let queue = &state.queues.by_name["q"];
    assert_eq!((queue.acked, queue.counts()), (4, (0, 0, 0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_is_repeated_stores_nothing_twice() {
    let fake = with_queue().await;
    let args = [
        "queue", "publish", "q", "--null", "--id", "import", "-o", "json",
    ];
    let first = json(&feed(&fake, &args, b"a\nb\0c\0").await);
    assert_eq!(
        first,
        serde_json::json!({ "queue": "q", "stored": 2, "duplicates": 0 })
    );
    let again = json(&feed(&fake, &args, b"a\nb\0c\0d\0").await);
    assert_eq!(
        again,
        serde_json::json!({ "queue": "q", "stored": 1, "duplicates": 2 })
    );
    assert_eq!(
        &*fake.state().queues.by_name["q"].messages[&1].message.data,
        b"a\nb"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_decides_by_its_exit_code() {
    let fake = with_queue().await;
    feed(&fake, &["queue", "publish", "q"], b"good\nbad\n").await;
    let script = "read line; echo \"$line $LOCKSTEP_ATTEMPTS\"; test $line = good || test $LOCKSTEP_ATTEMPTS = 1";
    let args = ["queue", "consume", "q", "--wait", "200ms", "--exec", script];
    let output = run(&fake, &args).await;
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout), "good 0\nbad 0\nbad 1\n");
    assert!(text(&output.stderr).contains("1 of 3 commands failed"));
    assert_eq!(fake.state().queues.by_name["q"].backoffs, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_consumer_finishes_its_command_and_leaves() {
    let fake = with_queue().await;
    feed(&fake, &["queue", "publish", "q"], b"a\nb\n").await;
    let dir = tempfile::tempdir().unwrap();
    let gate = dir.path().join("gate");
    let script = format!(
        "echo begun; until test -e {}; do sleep 0.02; done",
        gate.display()
    );
    let mut child = lockstepctl(&fake, &["queue", "consume", "q", "--exec", &script])
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "begun");
    kill(&child, Signal::SIGTERM);
    std::fs::write(gate, "").unwrap();
    let output = end(child).await;
    assert_eq!(
        output.status.code(),
        Some(128 + 15),
        "{}",
        text(&output.stderr)
    );
    let state = fake.state();
    let queue = &state.queues.by_name["q"];
    assert_eq!((queue.consumer_count(), queue.counts().1), (0, 0));
    assert!(queue.acked > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_lets_the_last_counted_command_finish() {
    let fake = with_queue().await;
    feed(&fake, &["queue", "publish", "q"], b"a\n").await;
    // The pause is the job, which must outlast the signal.
    let script = "kill -TERM $PPID; sleep 0.3";
    run(
        &fake,
        &["queue", "consume", "q", "--count", "1", "--exec", script],
    )
    .await;
    assert_eq!(fake.state().queues.by_name["q"].acked, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_looked_after() {
    let fake = with_queue().await;
    feed(&fake, &["queue", "publish", "q"], b"a\nb\n").await;
    let updated = [
        "queue",
        "update",
        "q",
        "--max-length",
        "10",
        "--dead-letter-queue",
        "d",
    ];
    assert_eq!(run(&fake, &updated).await.status.code(), Some(0));
    run(&fake, &["queue", "pause", "q"]).await;
    let table = text(&run(&fake, &["queue", "ls"]).await.stdout);
    let row: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(
        row,
        ["q", "2", "0", "0", "0", "1m05s", "0", "paused", "0", "0"],
        "{table}"
    );
    let described = json(&run(&fake, &["queue", "describe", "q", "-o", "json"]).await);
    assert_eq!(described["settings"]["max_length"], 10);
    assert_eq!(described["settings"]["dead_letter_queue"], "d");
    assert_eq!(described["ready"], 2);
    assert_eq!(described["partitions"][0]["published"], 2);
    let table = text(&run(&fake, &["queue", "describe", "q"]).await.stdout);
    assert!(
        table.contains("paused") && table.contains("dead-letter queue"),
        "{table}"
    );
    let peeked = json(
        &run(
            &fake,
            &["queue", "peek", "q", "--partition", "0", "-o", "json"],
        )
        .await,
    );
    assert_eq!(peeked["messages"][1]["data"], "b");
    assert_eq!(peeked["messages"][1]["state"], "ready");
    let resumed = run(&fake, &["queue", "resume", "q"]).await;
    assert_eq!(text(&resumed.stdout), "q delivers again\n");
    let purged = run(&fake, &["queue", "purge", "q", "-o", "json"]).await;
    assert_eq!(
        json(&purged),
        serde_json::json!({ "queue": "q", "messages": 2 })
    );
    assert_eq!(
        run(&fake, &["queue", "redrive", "q"]).await.status.code(),
        Some(0)
    );
    assert_eq!(
        run(&fake, &["queue", "rm", "q"]).await.status.code(),
        Some(0)
    );
    let missing = feed(&fake, &["queue", "publish", "q"], b"").await;
    assert_eq!(missing.status.code(), Some(1));
    assert!(
        text(&missing.stderr).contains("QUEUE_NOT_FOUND"),
        "{}",
        text(&missing.stderr)
    );
}
