//! A cluster with TLS. Its nodes use what the Secrets hold at the time, and ask everybody for a certificate: so the
//! operator is heard only if all that it has made fits together.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use lockstep_authority::PrivateKey;
use lockstep_operator::controllers::cluster::{ports::CLIENT_PORT, reconcile};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        RootCertStore, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
        server::WebPkiClientVerifier,
        version::TLS13,
    },
};

use crate::{
    api,
    member::{DOORS, address, serve},
    objects::{condition, degraded},
    operator, settle,
    world::{Shared, World},
};

/// What answers at the pods' addresses.
pub(crate) struct Nodes {
    members: JoinHandle<()>,
    doors: JoinSet<()>,
}

impl Nodes {
    /// Leaves their addresses to others.
    pub(crate) async fn stop(mut self) {
        self.members.abort();
        let _aborted = self.members.await;
        self.doors.shutdown().await;
    }
}

/// A cluster that nobody has seen yet. Its pods' addresses speak TLS; what answers is behind them.
pub(crate) async fn secured(last: u8) -> (Shared, Client, Nodes) {
    let (network, behind) = (
        Ipv4Addr::new(127, 65, last, 0),
        Ipv4Addr::new(127, 66, last, 0),
    );
    let spec = json!({"tls": null});
    let world: Shared = Arc::new(Mutex::new(World::new(network, spec)));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), behind).await;
    let mut doors = JoinSet::new();
    for ordinal in 0..DOORS {
        let listener = TcpListener::bind((address(network, ordinal), CLIENT_PORT)).await;
        let to = address(behind, ordinal);
        doors.spawn(pass(listener.unwrap(), Arc::clone(&world), ordinal, to));
    }
    (world, client, Nodes { members, doors })
}

/// The key that a node has made on the volume with this unique id.
pub(crate) fn key(volume: &str) -> Arc<PrivateKey> {
    static KEYS: Mutex<BTreeMap<String, Arc<PrivateKey>>> = Mutex::new(BTreeMap::new());
    let new = || Arc::new(PrivateKey::generate().unwrap());
    Arc::clone(KEYS.lock().entry(volume.to_owned()).or_insert_with(new))
}

/// A pod's stage, from 0 (only plain text) to 3 (only TLS).
fn stage(pod: &Value) -> usize {
    let settings = pod["spec"]["containers"][0]["env"].to_string();
    let settings = settings.replace("mesh", "require");
    let modes = ["accept", "prefer", "require"];
    modes
        .iter()
        .position(|mode| settings.contains(mode))
        .map_or(0, |at| at + 1)
}

/// Passes connections on that prove who they are, or that the pod's stage lets in without.
async fn pass(listener: TcpListener, world: Shared, ordinal: u32, to: Ipv4Addr) {
    let mut open = JoinSet::new();
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let config = config(&world.lock(), ordinal);
        let pod = world.lock().get("pods", &format!("demo-{ordinal}"));
        let stage = pod.as_ref().map_or(3, stage);
        open.spawn(async move {
            let mut first = [0];
            stream.peek(&mut first).await.ok()?;
            if first == *b"P" && stage < 3 {
                let mut inner = TcpStream::connect((to, CLIENT_PORT)).await.ok()?;
                return copy_bidirectional(&mut stream, &mut inner).await.ok();
            }
            let config = config.filter(|_| stage > 0);
            let shaken = TlsAcceptor::from(Arc::new(config?)).accept(stream).await;
            let mut inner = TcpStream::connect((to, CLIENT_PORT)).await.ok()?;
            copy_bidirectional(&mut shaken.ok()?, &mut inner).await.ok()
        });
    }
}

/// What the pod's node finds in its directory; none if it could not start with that.
fn config(world: &World, ordinal: u32) -> Option<ServerConfig> {
    let secret: Secret =
        serde_json::from_value(world.get("secrets", "demo-nodes-tls").ok()?).unwrap();
    let files = secret.data.unwrap();
    assert_eq!(
        files["rights"].0,
        b"pod-monitor cluster read *\noperator * admin *\nadmin * admin *\nclient * use *\n"
    );
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(&files["ca.crt"].0) {
        roots.add(authority.unwrap()).unwrap();
    }
    let own = CertificateDer::from_pem_slice(&files.get(&format!("demo-{ordinal}.crt"))?.0);
    let claim = world
        .get("persistentvolumeclaims", &format!("data-demo-{ordinal}"))
        .ok()?;
    let key = key(claim["metadata"]["uid"].as_str()?).expose();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
    #[expect(deprecated, reason = "ring is the only provider of the workspace")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let callers =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_client_cert_verifier(callers.build().unwrap())
        .with_single_cert(vec![own.unwrap()], key.unwrap())
        .ok()?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Some(config)
}

fn secrets(world: &World) -> Vec<Value> {
    let secrets = world.list("secrets").into_iter();
    secrets.map(|secret| secret["data"].clone()).collect()
}

#[tokio::test]
async fn a_cluster_with_tls_is_created_and_grows() {
    let (world, client, nodes) = secured(1).await;
    settle(&world, &client, "creation with TLS").await;
    {
        let mut world = world.lock();
        assert_eq!(degraded(&world.cluster()), None);
        assert_eq!(condition(&world.cluster(), "Available").unwrap()[0], "True");
        assert!(world.is_whole());
        world.patch_spec(&json!({"nodes": 4}));
    }
    settle(&world, &client, "a fourth node with TLS").await;
    assert!(world.lock().has(4));
    let shared = world.lock().get("secrets", "demo-nodes-tls").unwrap();
    assert!(shared["data"]["demo-3.crt"].is_string());
    assert!(!shared.to_string().contains(".key"));
    assert_eq!(degraded(&world.lock().cluster()), None);
    nodes.stop().await;
}

/// Wherever it is killed, the next one finds Secrets that it can go on with.
#[tokio::test]
async fn the_operator_is_killed_while_it_makes_certificates() {
    let mut kill = 1;
    loop {
        let (world, client, nodes) = secured(2).await;
        world.lock().kill_after(Some(kill));
        let what = format!("creation with TLS, killed after change {kill}");
        settle(&world, &client, &what).await;
        let deaths = {
            let world = world.lock();
            assert_eq!(degraded(&world.cluster()), None, "{what}");
            assert!(world.is_whole(), "{what}");
            world.deaths()
        };
        nodes.stop().await;
        if deaths == 0 {
            break;
        }
        kill += 1;
    }
    assert!(kill > 10, "only {kill} changes");
}

/// As when cert-manager makes a new key, or somebody deletes the Secret.
#[tokio::test]
async fn an_authority_is_replaced_without_losing_sight_of_a_node() {
    let (world, client, nodes) = secured(3).await;
    settle(&world, &client, "creation with TLS").await;
    let believed = |world: &World| {
        let secret = world.get("secrets", "demo-nodes-tls").unwrap();
        let secret: Secret = serde_json::from_value(secret).unwrap();
        String::from_utf8(secret.data.unwrap()["ca.crt"].0.clone()).unwrap()
    };
    let old = believed(&world.lock());
    world.lock().uproot("secrets/demo-ca");
    let context = operator(&client, &world);
    let mut rounds = 0;
    while believed(&world.lock()).contains(&old) {
        let cluster = {
            let mut world = world.lock();
            world.tick();
            Arc::new(serde_json::from_value(world.cluster()).unwrap())
        };
        let ended = Box::pin(reconcile(cluster, Arc::clone(&context))).await;
        assert!(ended.is_ok(), "{ended:?}");
        let cluster = world.lock().cluster();
        assert_eq!(degraded(&cluster), None, "round {rounds}");
        assert_eq!(condition(&cluster, "Available").unwrap()[0], "True");
        rounds += 1;
        assert!(rounds < 60, "the old CA is never forgotten");
    }
    // A tick is a minute: each of two steps waits for the one before.
    assert!(rounds > 10, "only {rounds} minutes");
    assert_eq!(believed(&world.lock()).matches("BEGIN").count(), 1);
    nodes.stop().await;
}

#[tokio::test]
async fn retained_volumes_keep_their_cluster_as_it_was_founded() {
    let (secure, client, nodes) = secured(4).await;
    let (plain, plain_client, members) = crate::upkeep::cluster(4, json!({})).await;
    settle(&secure, &client, "creation").await;
    for (world, client, has_tls) in [(secure, client, true), (plain, plain_client, false)] {
        world.lock().delete_cluster(false, &json!({"tls": null}));
        settle(&world, &client, "a new object on old volumes").await;
        let world = world.lock();
        assert_eq!(condition(&world.cluster(), "Ready").unwrap()[0], "True");
        assert_eq!(!secrets(&world).is_empty(), has_tls);
    }
    members.abort();
    nodes.stop().await;
}

/// It begins with an owner, as earlier operators left it.
#[tokio::test]
async fn the_ca_outlives_its_cluster_if_the_volumes_do() {
    for (policy, state) in [
        ("Retain", "Running"),
        ("Retain", "Paused"),
        ("Delete", "Running"),
    ] {
        let (world, client, nodes) = secured(6).await;
        let trusted =
            || world.lock().get("secrets", "demo-client-tls").unwrap()["data"]["ca.crt"].take();
        for (policy, state) in [("Delete", "Running"), (policy, state)] {
            world
                .lock()
                .patch_spec(&json!({"storage": {"reclaimPolicy": policy}, "state": state}));
            settle(&world, &client, policy).await;
        }
        let before = trusted();
        world
            .lock()
            .delete_cluster(false, &json!({"state": "Running"}));
        let is_kept = world.lock().get("secrets", "demo-ca").is_ok();
        assert_eq!(is_kept, policy == "Retain", "{state}");
        if is_kept {
            settle(&world, &client, "a new object on old volumes").await;
            assert_eq!(trusted(), before);
            assert_eq!(degraded(&world.lock().cluster()), None);
        }
        nodes.stop().await;
    }
}

/// Each round has a new operator.
#[tokio::test]
async fn a_running_cluster_moves_to_tls_and_back_one_stage_at_a_time() {
    let (world, client, nodes) = secured(5).await;
    world
        .lock()
        .patch_spec(&json!({"tls": {"mode": "Disabled"}}));
    settle(&world, &client, "creation").await;
    let before = world.lock().list("pods");
    world
        .lock()
        .patch_spec(&json!({"tls": {"mode": "Optional", "caSecretName": "missing"}}));
    settle(&world, &client, "TLS without an authority").await;
    assert_eq!(degraded(&world.lock().cluster()), Some("NoCertificates"));
    assert_eq!(world.lock().list("pods"), before);
    world.lock().patch_spec(&json!({"tls": null}));
    for (mode, goal) in [("Required", 3), ("Disabled", 0), ("Optional", 2)] {
        world.lock().patch_spec(&json!({"tls": {"mode": mode}}));
        for round in 0.. {
            assert!(round < crate::ROUNDS, "{mode} is never reached");
            world.lock().tick();
            let cluster = Arc::new(serde_json::from_value(world.lock().cluster()).unwrap());
            Box::pin(reconcile(cluster, operator(&client, &world)))
                .await
                .unwrap();
            let world = world.lock();
            let (cluster, pods) = (world.cluster(), world.list("pods"));
            let stages: Vec<usize> = pods.iter().map(stage).collect();
            assert!(
                stages.iter().max().unwrap() - stages.iter().min().unwrap() <= 1,
                "{stages:?}"
            );
            assert_eq!(
                condition(&cluster, "Available").unwrap()[0],
                "True",
                "{stages:?}"
            );
            assert_eq!(world.harm(), [] as [String; 0]);
            if condition(&cluster, "Ready").unwrap()[0] == "True" {
                assert_eq!(stages, [goal; 3]);
                break;
            }
        }
    }
    nodes.stop().await;
}
