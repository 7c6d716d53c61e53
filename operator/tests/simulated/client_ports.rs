//! `spec.tls.clientPorts`: what nodes and users get as it is turned on and off.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use k8s_openapi::ByteString;
use kube::Client;
use lockstep_authority::{Authority, Pair};
use lockstep_model::subject::{Realm, Role, Subject};
use lockstep_operator::{controllers::cluster::reconcile, crd::v1alpha1::SyncUser};
use serde_json::{Value, json};

use crate::{
    objects::{condition, degraded},
    operator,
    queues::settle_held,
    settle,
    tls::{Nodes, secured},
    world::Shared,
};

const HOST: &str = "locks.example.com";

/// A cluster with the user `web`.
async fn running(last: u8) -> (Shared, Client, Nodes) {
    let (world, client, nodes) = secured(last).await;
    world
        .lock()
        .patch_spec(&json!({"protocols": {"sqs": true, "redis": true}}));
    let user = json!({
        "metadata": {"name": "web", "namespace": "default", "uid": "web"},
        "spec": {"clusterRef": {"name": "demo"}, "permissions": [{"service": "lock", "verbs": ["use"]}]},
    });
    world.lock().plant("syncusers/web", user);
    set(&world, &client, Value::Null).await;
    (world, client, nodes)
}

async fn set(world: &Shared, client: &Client, ports: Value) {
    world
        .lock()
        .patch_spec(&json!({"tls": {"clientPorts": ports}}));
    settle(world, client, "a change of the client ports").await;
    settle_held::<SyncUser>(world, client, "web").await;
}

/// Puts a certificate of a new CA into the Secret `mine`; returns both.
fn issue(world: &Shared) -> (String, Pair) {
    let realm = Realm::new("example.com", "other").unwrap();
    let end = SystemTime::now() + Duration::from_secs(86_400);
    let ca = Authority::found(&realm, end).unwrap();
    let subject = Subject::new(realm, Role::Node, "any").unwrap();
    let leaf = Authority::open(&ca)
        .unwrap()
        .issue(&subject, &[HOST.to_owned()], end)
        .unwrap();
    let [root, crt, key] = [&ca.certificate, &leaf.certificate, &leaf.key]
        .map(|text| ByteString(text.clone().into_bytes()));
    let data = json!({"ca.crt": root, "tls.crt": crt, "tls.key": key});
    world.lock().plant(
        "secrets/mine",
        json!({"metadata": {"name": "mine"}, "data": data}),
    );
    (ca.certificate, leaf)
}

/// Empty if there is none.
fn entry(world: &Shared, secret: &str, name: &str) -> String {
    let found: Option<ByteString> =
        serde_json::from_value(data(world, secret)[name].take()).unwrap();
    String::from_utf8(found.unwrap_or_default().0).unwrap()
}

fn data(world: &Shared, secret: &str) -> Value {
    world.lock().get("secrets", secret).unwrap()["data"].take()
}

fn template(world: &Shared) -> Value {
    world.lock().get("statefulsets", "demo").unwrap()["spec"]["template"].take()
}

fn meshed_pods(world: &Shared) -> usize {
    let pods = world.lock().list("pods");
    pods.iter()
        .filter(|pod| pod["spec"].to_string().contains("\"mesh\""))
        .count()
}

#[tokio::test]
async fn a_certificate_comes_is_renewed_and_goes_without_a_roll_or_a_new_token() {
    let (world, client, nodes) = running(141).await;
    let (user, pods) = (data(&world, "web"), template(&world));
    let (token, own_ca) = (
        entry(&world, "web", "token"),
        entry(&world, "web", "ca.crt"),
    );
    let served = || entry(&world, "demo-nodes-tls", "client-ports.pem");
    let revision = || world.lock().cluster()["status"]["trustRevision"].take();
    let ports = json!({"secretName": "mine", "host": HOST});
    set(&world, &client, ports.clone()).await;
    assert_eq!(
        degraded(&world.lock().cluster()),
        Some("ClientPortsCertificate")
    );
    assert_eq!(data(&world, "web"), user);

    for _ in 0..2 {
        let (before, (ca, leaf)) = (revision(), issue(&world));
        set(&world, &client, ports.clone()).await;
        assert_eq!(degraded(&world.lock().cluster()), None);
        assert_ne!(revision(), before);
        assert_eq!(served(), leaf.certificate + &leaf.key);
        for secret in ["web", "demo-admin-tls", "demo-client-tls"] {
            assert_eq!(entry(&world, secret, "ca.crt"), format!("{own_ca}{ca}"));
        }
        for secret in ["demo-nodes-tls", "demo-operator-tls"] {
            assert_eq!(entry(&world, secret, "ca.crt"), own_ca);
        }
        assert_eq!(
            entry(&world, "web", "REDIS_URL"),
            format!("rediss://default:{token}@{HOST}:6379")
        );
        assert_eq!(template(&world), pods);
    }

    let last_good = (served(), data(&world, "web"));
    for (host, reason) in [
        ("other.example.com", "ClientPortsCertificate"),
        ("*.example.com", "InvalidSpec"),
        ("127.0.0.1", "InvalidSpec"),
        ("demo.default", "InvalidSpec"),
    ] {
        set(&world, &client, json!({"host": host})).await;
        assert_eq!(degraded(&world.lock().cluster()), Some(reason), "{host}");
        assert_eq!((served(), data(&world, "web")), last_good, "{host}");
    }

    set(&world, &client, Value::Null).await;
    assert_eq!((served(), data(&world, "web")), (String::new(), user));
    nodes.stop().await;
}

#[tokio::test]
async fn users_get_plain_text_only_while_every_node_accepts_it() {
    let (world, client, nodes) = running(142).await;
    for (is_on, scheme, pods) in [(true, "http", 3), (false, "https", 0)] {
        world
            .lock()
            .patch_spec(&json!({"tls": {"clientPorts": {"encryptedByMesh": is_on}}}));
        for round in 0.. {
            assert!(round < crate::ROUNDS, "the roll does not end");
            world.lock().tick();
            let all = world.lock().list("pods").len();
            let all_accept = meshed_pods(&world) == all;
            let cluster = Arc::new(serde_json::from_value(world.lock().cluster()).unwrap());
            Box::pin(reconcile(cluster, operator(&client, &world)))
                .await
                .unwrap();
            settle_held::<SyncUser>(&world, &client, "web").await;
            let url = entry(&world, "web", "AWS_ENDPOINT_URL_SQS");
            assert!(url.starts_with("https:") || (is_on && all_accept));
            if condition(&world.lock().cluster(), "Ready").unwrap()[0] == "True" {
                assert_eq!(url, format!("{scheme}://demo.default.svc:9324"));
                break;
            }
        }
        assert_eq!(meshed_pods(&world), pods);
        assert!(template(&world).to_string().contains("LOCKSTEP_AUTH_DIR"));
    }
    nodes.stop().await;
}
