//! The cache on the command line.

use std::io::{BufRead as _, BufReader};

use lockstep_client::fake::FakeCluster;

use super::{end, feed, json, lockstepctl, run, text};

async fn with_namespace() -> FakeCluster {
    let fake = FakeCluster::start(1).await;
    let created = run(&fake, &["cache", "ns", "create", "n"]).await;
    let errors = text(&created.stderr);
    assert_eq!(text(&created.stdout), "n created\n", "{errors}");
    fake
}

#[tokio::test(flavor = "multi_thread")]
async fn values_go_through_as_they_are() {
    let fake = with_namespace().await;
    let value = b"\0\xff no text\n\n";
    let put = feed(&fake, &["cache", "put", "n", "k"], value).await;
    assert_eq!(text(&put.stdout), "k is written\n", "{}", text(&put.stderr));
    assert_eq!(run(&fake, &["cache", "get", "n", "k"]).await.stdout, value);
    let shown = json(&run(&fake, &["cache", "get", "n", "k", "-o", "json"]).await);
    assert_eq!(shown["value_hex"], "00ff206e6f20746578740a0a");
    assert_eq!(shown["version"], "1.1.1");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_there_or_not_so_is_told_by_73() {
    let fake = with_namespace().await;
    let code = async |args: &[&str]| {
        let output = run(&fake, &[&["cache"], args].concat()).await;
        (output.status.code(), text(&output.stdout))
    };
    let nothing = (Some(73), String::new());
    assert_eq!(code(&["get", "n", "k"]).await, nothing);
    assert_eq!(code(&["del", "n", "k"]).await, nothing);
    assert_eq!(code(&["touch", "n", "k", "--ttl", "1m"]).await, nothing);
    assert_eq!(code(&["put", "n", "k", "1", "--if-present"]).await, nothing);
    let done = |how: &str| (Some(0), format!("k is {how}\n"));
    let put = ["put", "n", "k", "1", "--if-absent", "--ttl", "1m"];
    assert_eq!(code(&put).await, done("written"));
    assert_eq!(code(&put).await, nothing);
    let swap = ["put", "n", "k", "2", "--if-version", "1.1.1"];
    assert_eq!(code(&swap).await, done("written"));
    assert_eq!(code(&swap).await, nothing);
    assert_eq!(
        code(&["touch", "n", "k", "--ttl", "forever"]).await,
        done("touched")
    );
    for (option, ttl) in [
        ("--ttl-if-new=1m", 60_000),
        ("--ttl-if-new=2m", 60_000),
        ("--clear-ttl", 0),
    ] {
        for write in [&["incr", "n", "w"][..], &["put", "n", "x", "1"]] {
            assert_eq!(code(&[write, &[option]].concat()).await.0, Some(0));
            let (_, rows) = code(&["scan", "n", write[2], "-o", "json"]).await;
            assert_eq!(rows.contains("60000"), ttl == 60_000, "{option}: {rows}");
        }
    }
    let both = code(&["incr", "n", "w", "--ttl=1m", "--clear-ttl"]).await;
    assert_eq!(both.0, Some(64));
    let sum = code(&["incr", "n", "k", "--by", "-5"]).await;
    assert_eq!(sum, (Some(0), "-3\n".to_owned()));
    let wrong = code(&["del", "n", "k", "--if-value", "7"]).await;
    assert_eq!(wrong, nothing);
    assert_eq!(code(&["del", "n", "k"]).await, done("deleted"));
    let key = "x".repeat(1_025);
    assert_eq!(code(&["get", "n", &key]).await.0, Some(64));
    assert_eq!(code(&["get", "none", "k"]).await.0, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_listed_and_inspected() {
    let fake = with_namespace().await;
    for (key, value) in [("a/1", "one"), ("a/2", "two"), ("b", "three")] {
        run(&fake, &["cache", "put", "n", key, value, "--ttl", "2h"]).await;
    }
    let table = text(&run(&fake, &["cache", "scan", "n", "a/"]).await.stdout);
    let rows: Vec<Vec<&str>> = table
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().collect())
        .collect();
    let expected = [
        ["a/1", "3", "2h00m", "1.1.1", "one"],
        ["a/2", "3", "2h00m", "1.1.1", "two"],
    ];
    assert_eq!(rows, expected, "{table}");
    let args = ["cache", "scan", "n", "--keys", "--limit", "2", "-o", "json"];
    let listed = json(&run(&fake, &args).await);
    assert_eq!(listed["truncated"], true);
    let last = serde_json::json!({
        "key": "a/2", "value_bytes": 3, "ttl_ms": 7_200_000, "version": "1.1.1"
    });
    assert_eq!(listed["keys"][1], last);
    let table = text(&run(&fake, &["cache", "inspect", "n", "b"]).await.stdout);
    assert!(
        table.starts_with("b: 5 bytes, version 1.1.1; its home is node-1")
            && table.contains("node-1  exclusive  1.1.1    exclusive"),
        "{table}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_are_looked_after() {
    let fake = with_namespace().await;
    let update = ["cache", "ns", "update", "n"];
    let alone = run(
        &fake,
        &[&update[..], &["--write-back-delay", "1s"]].concat(),
    )
    .await;
    assert_eq!(alone.status.code(), Some(64), "{}", text(&alone.stderr));
    let local = ["--write-policy", "back-local", "--default-ttl", "1h"];
    let updated = run(&fake, &[&update[..], &local].concat()).await;
    assert_eq!(text(&updated.stdout), "n is updated\n");
    let described = ["cache", "ns", "describe", "n", "-o", "json"];
    let settings = &json(&run(&fake, &described).await)["settings"];
    assert_eq!(settings["write_policy"], "back-local");
    assert_eq!(settings["write_back_delay_ms"], 100);
    assert_eq!(settings["default_ttl_ms"], 3_600_000);
    let table = text(&run(&fake, &["cache", "ns", "describe", "n"]).await.stdout);
    assert!(table.contains("write-back delay"), "{table}");
    for (options, eviction) in [
        (&["--max-bytes", "9"][..], "none"),
        (&["--eviction", "lru"], "lru"),
        (&["--max-bytes", "8"], "lru"),
        (&["--eviction", "none"], "none"),
    ] {
        let updated = run(&fake, &[&update[..], options, &["-o", "json"]].concat()).await;
        assert_eq!(json(&updated)["settings"]["eviction"], eviction);
        let found = json(&run(&fake, &described).await);
        assert_eq!(found["settings"]["eviction"], eviction);
    }
    {
        let mut state = fake.state();
        let namespace = state.caches.by_name.get_mut("n").unwrap();
        namespace.manager = "SyncCache shop/n".to_owned();
    }
    for refused in [&["rm", "n"][..], &["update", "n", "--max-bytes", "7"]] {
        let refused = run(&fake, &[&["cache", "ns"], refused].concat()).await;
        assert_eq!(refused.status.code(), Some(1));
        let errors = text(&refused.stderr);
        assert!(errors.contains("SyncCache shop/n"), "{errors}");
    }
    let table = text(&run(&fake, &["cache", "ns", "ls"]).await.stdout);
    let row: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row, ["n", "0", "0", "back-local", "1h00m"], "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_caches_are_watched() {
    let fake = FakeCluster::start(3).await;
    fake.down(2, true);
    let mut top = lockstepctl(&fake, &["cache", "top", "-o", "json"])
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(top.stdout.take().unwrap()).lines();
    let line: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    let nodes = line["nodes"].as_array().unwrap();
    let names: Vec<_> = nodes.iter().map(|node| &node["node"]).collect();
    assert_eq!(names, ["node-1", "node-3"], "one is down");
    assert_eq!(nodes[0]["exclusive"], 7);
    drop(lines);
    assert_eq!(end(top).await.status.code(), Some(0));
}
