//! Users' tokens that are rotated, or come from a given Secret.

use std::collections::BTreeSet;

use k8s_openapi::ByteString;
use kube::{Client, runtime::reflector::ObjectRef};
use lockstep_operator::{controllers::external, crd::v1alpha1::SyncUser};
use lockstep_proto::auth::v1 as pb;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::{
    operator, settle,
    tls::secured,
    users::{apply, entry, token},
    world::Shared,
};

async fn apply_token(world: &Shared, client: &Client, token: Value) -> String {
    apply(
        world,
        client,
        "syncusers",
        "default",
        json!({"token": token}),
    )
    .await
}

fn text(world: &Shared, key: &str) -> String {
    String::from_utf8(entry(world, "web", key)).unwrap()
}

fn hashed(text: &str) -> pb::Token {
    token(digest(&SHA256, text.as_bytes()).as_ref())
}

/// The cluster accepts exactly these, and the Secret has the last.
#[track_caller]
fn assert_valid(world: &Shared, tokens: &[impl AsRef<str>]) {
    let found = world.lock().users["default.web"].tokens.clone();
    let found: BTreeSet<String> = found.into_iter().map(|token| token.id).collect();
    let wanted: BTreeSet<String> = tokens.iter().map(|text| hashed(text.as_ref()).id).collect();
    assert_eq!((found.len(), found), (tokens.len(), wanted));
    assert_eq!(text(world, "token"), tokens.last().unwrap().as_ref());
}

fn save(world: &Shared, bytes: impl Into<Vec<u8>>) {
    let secret =
        json!({"metadata": {"name": "vault"}, "data": {"password": ByteString(bytes.into())}});
    world.lock().plant("secrets/vault", secret);
}

fn from_vault(grace_period: &str) -> Value {
    json!({"secretKeyRef": {"name": "vault", "key": "password"}, "gracePeriod": grace_period})
}

#[tokio::test]
async fn a_rotated_token_works_until_its_grace_period_ends() {
    let (world, client, nodes) = secured(171).await;
    settle(&world, &client, "creation").await;
    apply_token(&world, &client, Value::Null).await;
    let mut tokens = vec![text(&world, "token")];
    for rotation in 1..=16 {
        world.lock().kill_after(Some(rotation % 4 + 1));
        let reason = apply_token(&world, &client, json!({"rotation": rotation})).await;
        assert_eq!(reason, "AsWanted");
        tokens.push(text(&world, "token"));
        assert_valid(&world, &tokens[tokens.len().saturating_sub(15)..]);
    }
    // Restored without its status, two days after all rotations but the last.
    let mut secret = world.lock().get("secrets", "web").unwrap();
    let note = &mut secret["metadata"]["annotations"]["lockstep.dev/token-history"];
    let mut history: Value = serde_json::from_str(note.as_str().unwrap()).unwrap();
    for replaced in &mut history["replaced"].as_array_mut().unwrap()[1..] {
        replaced[1] = json!(replaced[1].as_i64().unwrap() - 48 * 3_600);
    }
    *note = json!(history.to_string());
    // The object is lost rather than deleted, so no finalizer runs.
    let mut lost = world.lock().get("syncusers", "web").unwrap();
    lost["metadata"]["finalizers"] = json!([]);
    world.lock().plant("syncusers/web", lost);
    world.lock().uproot("syncusers/web");
    world.lock().plant("secrets/web", secret);
    apply_token(&world, &client, json!({"rotation": 16})).await;
    assert_valid(&world, &tokens[15..]);
    apply_token(
        &world,
        &client,
        json!({"rotation": 16, "gracePeriod": "0s"}),
    )
    .await;
    assert_valid(&world, &tokens[16..]);
    nodes.stop().await;
}

#[tokio::test]
async fn a_given_token_is_followed_and_a_bad_one_replaces_nothing() {
    const NAMED: &str = "default.web.0123456789abcdef";
    const SYMBOLS: &str = "a.b/c+d=e@f:g#h%i\"j";
    const TAKEN: &str = "the-token-of-another-user";
    let (world, client, nodes) = secured(172).await;
    settle(&world, &client, "creation").await;
    let follow = |grace_period: &str| apply_token(&world, &client, from_vault(grace_period));
    assert_eq!(follow("1h").await, "NoSecret");
    assert!(world.lock().get("secrets", "web").is_err());
    save(&world, format!("{NAMED}\n"));
    assert_eq!(follow("1h").await, "AsWanted");
    assert_valid(&world, &[NAMED]);

    let mut cluster = world.lock().cluster();
    cluster["spec"]["protocols"] = json!({"redis": true});
    world.lock().plant("syncclusters/demo", cluster);
    save(&world, format!("\u{feff}{SYMBOLS} \r\n"));
    assert_eq!(follow("1h").await, "AsWanted");
    assert_valid(&world, &[NAMED, SYMBOLS]);
    assert_eq!(
        text(&world, "REDIS_URL"),
        "rediss://default:a.b%2Fc%2Bd%3De%40f%3Ag%23h%25i%22j@demo.default.svc:6379"
    );
    for bad in [
        &b""[..],
        b"changeme",
        b"0123456789abcdef\n0123456789abcdef",
        b"\xff\xfe0\x001\x002\x003\x004\x005\x006\x007\x008\x00",
        br#"{"password":"0123456789abcdef"}"#,
        b"vault:secret/data/web#token",
        b"${LOCKSTEP_WEB_TOKEN}",
        &[b'x'; 1_025],
    ] {
        save(&world, bad);
        assert_eq!(follow("1h").await, "NoSecret", "{bad:?}");
        assert_valid(&world, &[NAMED, SYMBOLS]);
    }
    let other = pb::User {
        tokens: vec![hashed(TAKEN)],
        ..pb::User::default()
    };
    world.lock().users.insert("other".into(), other);
    save(&world, TAKEN);
    // It never settles, because the operator keeps trying.
    let this = ObjectRef::<SyncUser>::new("web").within("default");
    let refused = Box::pin(external::reconcile(&this, &operator(&client, &world))).await;
    assert!(refused.unwrap_err().to_string().contains("another user's"));
    assert_valid(&world, &[NAMED, SYMBOLS]);

    save(&world, NAMED);
    assert_eq!(follow("1h").await, "AsWanted");
    assert_valid(&world, &[SYMBOLS, NAMED]);
    world.lock().uproot("secrets/vault");
    assert_eq!(follow("0s").await, "NoSecret");
    assert_valid(&world, &[NAMED]);
    assert_eq!(apply_token(&world, &client, Value::Null).await, "AsWanted");
    assert_valid(&world, &[NAMED, text(&world, "token").as_str()]);

    for spec in [
        json!({"token": {"secretKeyRef": {"name": "web"}}}),
        json!({"token": {"secretKeyRef": {"name": "vault"}, "rotation": 1}}),
        json!({"token": {"gracePeriod": "1d"}}),
        json!({"token": {}, "authentication": {"type": "tls"}}),
    ] {
        let reason = apply(&world, &client, "syncusers", "default", spec.clone()).await;
        assert_eq!(reason, "InvalidSpec", "{spec}");
    }
    nodes.stop().await;
}

#[tokio::test]
async fn a_grace_period_survives_a_restore() {
    let (world, client, nodes) = secured(173).await;
    settle(&world, &client, "creation").await;
    let mut tokens = Vec::new();
    let spec = |rotation: u32, grace: &str| json!({"rotation": rotation, "gracePeriod": grace});
    for rotation in 0..3 {
        apply_token(&world, &client, spec(rotation, "1h")).await;
        tokens.push(text(&world, "token"));
    }
    // A backup has no managed users.
    world.lock().users.clear();
    let reason = apply_token(&world, &client, spec(2, "1h")).await;
    assert_eq!(reason, "AsWanted");
    assert_valid(&world, &tokens);

    // Revoked tokens stay revoked.
    apply_token(&world, &client, spec(2, "0s")).await;
    world.lock().users.clear();
    apply_token(&world, &client, spec(2, "1h")).await;
    assert_valid(&world, &tokens[2..]);
    nodes.stop().await;
}
