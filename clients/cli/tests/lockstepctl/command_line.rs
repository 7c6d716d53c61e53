//! What people type first: units, the words of other tools, URLs.

use lockstep_client::fake::FakeCluster;

use super::{feed, json, run, text};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_size_takes_units() {
    let fake = FakeCluster::start(1).await;
    for (command, largest) in [("queue", "message"), ("cache ns", "value")] {
        let line =
            format!("-o json {command} create a --max-bytes 64Mi --max-{largest}-bytes 2KiB");
        let created = json(&run(&fake, &words(&line)).await);
        let settings = created.get("settings").unwrap_or(&created);
        assert_eq!(settings["max_bytes"], 64 << 20, "{created}");
        assert_eq!(settings[format!("max_{largest}_bytes")], 2 << 10);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_answer_to_their_synonyms_and_to_help() {
    let fake = FakeCluster::start(1).await;
    for (line, expected) in [
        ("help queue", "Usage: lockstepctl queue"),
        ("queue create mails", "mails created"),
        ("queue list", "mails"),
        ("queue show mails", "visibility"),
        ("queue delete mails", "mails is removed"),
    ] {
        let output = run(&fake, &words(line)).await;
        assert_eq!(output.status.code(), Some(0), "{line}");
        let shown = text(&output.stdout);
        assert!(shown.contains(expected), "{line}: {shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_be_dropped_silently_is_refused() {
    let fake = FakeCluster::start(1).await;
    run(&fake, &words("queue create q")).await;
    let https = format!("--endpoints https://{} status", fake.endpoints()[0]);
    for (line, expected) in [
        (https.as_str(), "for TLS name the cluster's CA with --ca"),
        ("queue publish q --header a=1 --header a=2", "names a twice"),
    ] {
        let output = feed(&fake, &words(line), b"").await;
        assert_eq!(output.status.code(), Some(64), "{line}");
        let said = text(&output.stderr);
        assert!(said.contains(expected), "{line}: {said}");
    }
}
