//! With a CA that somebody else has issued, OpenSSL verifies the nodes by a user's Secret alone.

use std::{
    fs,
    net::Ipv4Addr,
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use k8s_openapi::ByteString;
use kube::Client;
use lockstep_operator::controllers::cluster::{ports::CLIENT_PORT, reconcile};
use serde_json::json;

use crate::{
    member::address,
    objects::degraded,
    operator, settle,
    tls::secured,
    users::{apply, entry},
    world::Shared,
};

const NETWORK: u8 = 221;

/// What OpenSSL prints when it runs in `dir`.
fn openssl(dir: &Path, arguments: &str) -> String {
    let mut command = Command::new("openssl");
    command.args(arguments.split(' ')).current_dir(dir);
    let ended = command.stdin(Stdio::null()).output().unwrap();
    String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
}

/// Makes a CA, which is a root unless it has an `issuer`. Returns its certificate.
fn new_ca(dir: &Path, name: &str, issuer: Option<&str>) -> String {
    let extensions =
        "basicConstraints=critical,CA:true\nkeyUsage=keyCertSign\nsubjectKeyIdentifier=hash\n";
    fs::write(dir.join("extensions"), extensions).unwrap();
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let request = format!("req -new {key} -subj /CN={name} -keyout {name}.key -out request");
    openssl(dir, &request);
    let signer = match issuer {
        Some(issuer) => format!("-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial"),
        None => format!("-signkey {name}.key"),
    };
    let sign = format!("x509 -req -in request -days 365 -extfile extensions {signer}");
    let said = openssl(dir, &format!("{sign} -out {name}.crt"));
    fs::read_to_string(dir.join(format!("{name}.crt"))).expect(&said)
}

/// Answers as cert-manager does for an issuer below a new root. Returns the cluster's CA and that root.
fn issue(world: &Shared, dir: &Path, name: &str) -> (String, String) {
    let (root, issuer) = (format!("{name}-root"), format!("{name}-issuer"));
    let top = new_ca(dir, &root, None);
    let middle = new_ca(dir, &issuer, Some(&root));
    let own = new_ca(dir, name, Some(&issuer));
    let unrelated = new_ca(dir, "unrelated", None);
    let data = json!({
        "tls.crt": ByteString(format!("{own}{middle}").into_bytes()),
        "tls.key": ByteString(fs::read(dir.join(format!("{name}.key"))).unwrap()),
        "ca.crt": ByteString(format!("{unrelated}{top}").into_bytes()),
    });
    let secret = json!({"metadata": {"name": "demo-issued-ca"}, "data": data});
    world.lock().plant("secrets/demo-issued-ca", secret);
    (own, top)
}

fn trusted(world: &Shared, secret: &str) -> String {
    String::from_utf8(entry(world, secret, "ca.crt")).unwrap()
}

/// Brings the user's Secret up to date, and connects to a node with nothing else.
async fn assert_connects(world: &Shared, client: &Client, dir: &Path) {
    let spec = json!({"authentication": {"type": "tls"}});
    let reason = apply(world, client, "syncusers", "default", spec).await;
    assert_eq!(reason, "AsWanted");
    for name in ["ca.crt", "tls.crt", "tls.key"] {
        fs::write(dir.join(name), entry(world, "web", name)).unwrap();
    }
    let host = String::from_utf8(entry(world, "web", "host")).unwrap();
    let node = address(Ipv4Addr::new(127, 65, NETWORK, 0), 0);
    let files = "-CAfile ca.crt -cert tls.crt -key tls.key";
    let connect = format!("s_client -connect {node}:{CLIENT_PORT} -verify_hostname {host} {files}");
    let dir = dir.to_owned();
    let said = tokio::task::spawn_blocking(move || openssl(&dir, &connect)).await;
    let said = said.unwrap();
    assert!(
        said.contains("demo-0") && said.contains("Verification: OK"),
        "{said}"
    );
}

#[tokio::test]
async fn openssl_accepts_the_nodes_before_during_and_after_a_change_of_the_root() {
    if Command::new("openssl").arg("version").output().is_err() {
        println!("skipped: openssl is not installed");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (world, client, nodes) = secured(NETWORK).await;
    let issuer = json!({"tls": {"issuerRef": {"name": "corporate"}}});
    world.lock().patch_spec(&issuer);
    let (own, old_root) = issue(&world, dir.path(), "old");
    settle(&world, &client, "creation").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    assert_connects(&world, &client, dir.path()).await;
    assert_eq!(trusted(&world, "web").matches("BEGIN").count(), 3);
    assert_eq!(trusted(&world, "demo-client-tls"), trusted(&world, "web"));
    for secret in ["demo-nodes-tls", "demo-operator-tls"] {
        assert_eq!(trusted(&world, secret), own, "{secret}");
    }

    let (_, new_root) = issue(&world, dir.path(), "new");
    let context = operator(&client, &world);
    for _ in 0..16 {
        world.lock().tick();
        let before = world.lock().cluster();
        let found = Arc::new(serde_json::from_value(before.clone()).unwrap());
        let ended = Box::pin(reconcile(found, Arc::clone(&context))).await;
        assert!(ended.is_ok(), "{ended:?}");
        let after = world.lock().cluster();
        if after["status"]["trustRevision"] != before["status"]["trustRevision"] {
            assert_connects(&world, &client, dir.path()).await;
        }
    }
    let last = trusted(&world, "web");
    assert!(last.contains(&new_root) && !last.contains(&old_root));
    nodes.stop().await;
}
