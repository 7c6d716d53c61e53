//! The pods' privileges, certificates, keys and tokens.

use serde_json::json;

use super::{environment, objects, pod};
use crate::controllers::cluster::build;

/// What the restricted Pod Security Standard asks for.
#[test]
fn pods_are_restricted() {
    let pod = pod(&objects(json!({})).unwrap());
    let spec = &pod["spec"];
    assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
    assert_eq!(
        spec["securityContext"]["seccompProfile"]["type"],
        "RuntimeDefault"
    );
    assert_eq!(spec["automountServiceAccountToken"], false);
    let container = &spec["containers"][0]["securityContext"];
    assert_eq!(container["allowPrivilegeEscalation"], false);
    assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
    assert_eq!(container["readOnlyRootFilesystem"], true);
}

/// Templates without TLS stay byte by byte what they were, or an upgrade of the operator would restart everybody.
#[test]
fn only_nodes_with_tls_are_told_of_certificates() {
    let plain = pod(&objects(json!({"tls": {"mode": "Disabled"}})).unwrap());
    assert!(!plain.to_string().contains("tls"), "{plain}");
    assert!(!plain.to_string().contains("scheme"), "{plain}");
    let made = objects(json!({})).unwrap();
    for setting in ["LOCKSTEP_TLS_DIR", "LOCKSTEP_AUTH_DIR"] {
        assert_eq!(environment(&made, setting), "/etc/lockstep-tls");
    }
    let spec = &pod(&made)["spec"];
    let volume = &spec["volumes"][1]["secret"];
    assert_eq!(*volume, json!({"secretName": "demo-nodes-tls"}));
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let scheme = &spec["containers"][0][probe]["httpGet"]["scheme"];
        assert_eq!(scheme, "HTTPS", "{probe}");
    }
    assert!(build::speaks_tls(
        &serde_json::from_value(spec.clone()).unwrap()
    ));
}

#[test]
fn nodes_may_found_an_open_cluster_only_if_the_spec_asks_for_one() {
    let usual = pod(&objects(json!({})).unwrap());
    assert!(!usual.to_string().contains("LOCKSTEP_INSECURE"));
    for spec in [
        json!({"tls": {"mode": "Disabled"}}),
        json!({"tls": {"mode": "Optional"}}),
        json!({"auth": {"enabled": false}}),
    ] {
        let made = objects(spec).unwrap();
        assert_eq!(environment(&made, "LOCKSTEP_INSECURE"), "true");
    }
}

#[test]
fn nodes_get_a_token_and_keys_only_if_the_spec_needs_them() {
    let open = pod(&objects(json!({"auth": {"enabled": false}})).unwrap());
    assert_eq!(open["spec"]["automountServiceAccountToken"], false);
    assert!(!open.to_string().contains("LOCKSTEP_AUTH_DIR"));
    let spec = json!({"auth": {"serviceAccountTokens": {"audience": "demo"}}, "encryption": {"secretName": "keys"}});
    let made = objects(spec).unwrap();
    assert_eq!(pod(&made)["spec"]["automountServiceAccountToken"], true);
    assert_eq!(
        environment(&made, "LOCKSTEP_SERVICE_ACCOUNT_AUDIENCE"),
        "demo"
    );
    assert_eq!(
        environment(&made, "LOCKSTEP_ENCRYPTION_KEY_FILE"),
        "/etc/lockstep-encryption/keys"
    );
}

#[test]
fn a_key_is_made_last_and_by_the_user_who_reads_it() {
    let patch = json!({"spec": {"initContainers": [{"name": "chown"}],
        "containers": [{"name": "lockstep", "securityContext": {"runAsUser": 7}}]}});
    let pod = pod(&objects(json!({"podTemplate": patch})).unwrap());
    let (keygen, node) = (
        &pod["spec"]["initContainers"][1],
        &pod["spec"]["containers"][0],
    );
    for field in ["image", "securityContext", "resources"] {
        assert_eq!(keygen[field], node[field], "{field}");
    }
}

#[test]
fn nodes_ask_nobody_while_tls_is_optional() {
    let spec = json!({"tls": {"mode": "Optional"}, "auth": {"serviceAccountTokens": {"audience": "demo"}}});
    let made = objects(spec).unwrap();
    assert_eq!(environment(&made, "LOCKSTEP_TLS_MODE"), "prefer");
    let pod = pod(&made).to_string();
    assert!(!pod.contains("AUTH_DIR") && !pod.contains("AUDIENCE"));
}

#[test]
fn nodes_are_told_the_claim_with_groups() {
    let oidc = json!({"issuer": "i", "audience": "a", "jwksUrl": "https://i/keys", "groupsClaim": "/realm/roles"});
    let objects = objects(json!({"tls": {}, "auth": {"oidc": oidc}})).unwrap();
    assert_eq!(
        environment(&objects, "LOCKSTEP_OIDC_GROUPS_CLAIM"),
        "/realm/roles"
    );
}

#[test]
fn nodes_trust_the_ca_of_an_identity_provider() {
    let oidc = json!({"issuer": "i", "audience": "a", "jwksUrl": "https://i/keys", "caSecretName": "corporate"});
    let objects = objects(json!({"tls": {}, "auth": {"oidc": oidc}})).unwrap();
    let pod = &pod(&objects)["spec"];
    let mut volumes = pod["volumes"].as_array().unwrap().iter();
    let volume = volumes.find(|it| it["secret"]["secretName"] == "corporate");
    let mut mounts = pod["containers"][0]["volumeMounts"]
        .as_array()
        .unwrap()
        .iter();
    let mount = mounts.find(|it| it["name"] == volume.unwrap()["name"]);
    let file = format!("{}/ca.crt", mount.unwrap()["mountPath"].as_str().unwrap());
    assert_eq!(environment(&objects, "SSL_CERT_FILE"), file);
}
