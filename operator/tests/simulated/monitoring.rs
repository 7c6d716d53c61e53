//! What Prometheus is given.

use ring::digest::{SHA256, digest};
use serde_json::json;

use crate::{settle, tls::secured, users::entry};

const SECRET: &str = "demo-monitor-token";

#[tokio::test]
async fn prometheus_gets_a_token_that_reads_no_data() {
    let (world, client, nodes) = secured(20).await;
    let spec = json!({"monitoring": {"podMonitor": true}});
    world.lock().patch_spec(&spec);
    settle(&world, &client, "creation").await;
    let from = |key: &str| json!({"name": SECRET, "key": key});
    assert_eq!(
        world.lock().get("podmonitors", "demo").unwrap()["spec"]["podMetricsEndpoints"],
        json!([{
            "port": "http", "path": "/metrics", "scheme": "https",
            "authorization": {"credentials": from("token")},
            "tlsConfig": {"serverName": "demo.default.svc", "ca": {"secret": from("ca.crt")}},
        }])
    );
    let text = |secret, name| String::from_utf8(entry(&world, secret, name)).unwrap();
    let lines = |file| {
        let all = text("demo-nodes-tls", file);
        let own = all
            .lines()
            .filter_map(|line| line.strip_prefix("pod-monitor "));
        own.map(str::to_owned).collect::<Vec<_>>()
    };
    let told = || world.lock().get("pods", "demo-0").unwrap()["metadata"].take();
    let (first, before) = (text(SECRET, "token"), told());
    // A cluster of 0.4.0 lacks this Secret too.
    world.lock().uproot(&format!("secrets/{SECRET}"));
    settle(&world, &client, "a new token").await;
    let token = text(SECRET, "token");
    assert_ne!(token, first);
    assert_eq!(
        lines("tokens"),
        [hex::encode(digest(&SHA256, token.as_bytes()))]
    );
    assert_eq!(lines("rights"), ["cluster read *"]);
    assert_eq!(text(SECRET, "ca.crt"), text("demo-client-tls", "ca.crt"));
    assert_eq!(told()["uid"], before["uid"]);
    assert_ne!(told()["annotations"], before["annotations"]);
    nodes.stop().await;
}
