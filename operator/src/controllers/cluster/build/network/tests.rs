//! The recipe for namespaces that deny all traffic, judged by the rules of the NetworkPolicy API.

use std::{collections::BTreeMap, fs, path::Path};

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use kube::core::{Selector, SelectorExt as _};
use serde_json::json;

use super::{CLIENT_PORT, HTTP_PORT, IntOrString, LabelSelector, PEER_PORT, job, policy};
use crate::controllers::cluster::{
    build::selector,
    ports::{REDIS_PORT, SQS_PORT},
    validate::validate,
};

const APPS: &str = "apps";
const SYSTEM: &str = "lockstep";
const CLIENT_LABEL: &str = "lockstep.dev/client";

type Labels = BTreeMap<String, String>;
/// A pod's namespace and labels. Only `APPS` and `SYSTEM` deny anything, and an empty namespace is outside Kubernetes.
type Endpoint = (&'static str, Labels);

fn label(key: &str, value: &str) -> Labels {
    [(key.to_owned(), value.to_owned())].into()
}

fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    selector.is_none_or(|one| Selector::try_from(one.clone()).unwrap().matches(labels))
}

/// The operator's policy for a cluster that names its clients, and the recipe; each with its namespace.
fn policies() -> Vec<(&'static str, NetworkPolicy)> {
    let cluster = json!({
        "metadata": {"name": "demo", "namespace": APPS, "uid": "u-1"},
        "spec": {"protocols": {"sqs": true, "redis": true},
            "networkPolicy": {"clients": [{"podSelector": {"matchLabels": label(CLIENT_LABEL, "true")}}]}},
    });
    let valid = validate(&serde_json::from_value(cluster).unwrap(), None, "image:1").unwrap();
    let mut all = vec![(APPS, policy(&valid, "lockstep/lockstep"))];
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/kubernetes");
    for (namespace, file) in [
        (APPS, "default-deny.yaml"),
        (SYSTEM, "default-deny-operator.yaml"),
    ] {
        let text = fs::read_to_string(examples.join(file)).unwrap();
        for object in text.split("\n---\n") {
            let object: serde_json::Value = serde_saphyr::from_str(object).unwrap();
            all.push((namespace, serde_json::from_value(object).unwrap()));
        }
    }
    all
}

/// A connection as the policies of one of its ends see it.
struct Side<'a> {
    own: &'a Endpoint,
    other: &'a Endpoint,
    protocol: &'a str,
    port: u16,
}

impl Side<'_> {
    fn matches(
        &self,
        peers: Option<&[NetworkPolicyPeer]>,
        ports: Option<&[NetworkPolicyPort]>,
    ) -> bool {
        let (namespace, labels) = self.other;
        let is_peer = |peer: &NetworkPolicyPeer| {
            let is_in_namespace = match &peer.namespace_selector {
                Some(one) => selects(Some(one), &label("kubernetes.io/metadata.name", namespace)),
                None => *namespace == self.own.0,
            };
            !namespace.is_empty() && is_in_namespace && selects(peer.pod_selector.as_ref(), labels)
        };
        let is_port = |port: &NetworkPolicyPort| {
            port.protocol.as_deref().unwrap_or("TCP") == self.protocol
                && port.port == Some(IntOrString::Int(i32::from(self.port)))
        };
        peers.is_none_or(|peers| peers.iter().any(is_peer))
            && ports.is_none_or(|ports| ports.iter().any(is_port))
    }

    fn allows(&self, is_egress: bool) -> bool {
        let (namespace, labels) = self.own;
        let own = policies().into_iter().filter(|(at, _)| at == namespace);
        let mut specs = own.filter_map(|(_, policy)| policy.spec);
        let is_allowed = specs.any(|spec| {
            let (mut out, mut within) =
                (spec.egress.iter().flatten(), spec.ingress.iter().flatten());
            let has_rule = if is_egress {
                out.any(|rule| self.matches(rule.to.as_deref(), rule.ports.as_deref()))
            } else {
                within.any(|rule| self.matches(rule.from.as_deref(), rule.ports.as_deref()))
            };
            has_rule && selects(spec.pod_selector.as_ref(), labels)
        });
        is_allowed || ![APPS, SYSTEM].contains(namespace)
    }
}

fn reaches(from: &Endpoint, to: &Endpoint, protocol: &str, port: u16) -> bool {
    [(from, to, true), (to, from, false)]
        .into_iter()
        .all(|(own, other, is_egress)| {
            let side = Side {
                own,
                other,
                protocol,
                port,
            };
            side.allows(is_egress)
        })
}

#[test]
fn under_default_deny_everybody_reaches_what_it_needs_and_no_other_port_of_a_node() {
    let node = (APPS, selector("demo"));
    let backup = (APPS, job::selector("demo"));
    let listing = (APPS, job::selector(""));
    let operator = (SYSTEM, label("app.kubernetes.io/name", "lockstep-operator"));
    let client = (APPS, label(CLIENT_LABEL, "true"));
    let (stranger, outside) = ((APPS, Labels::new()), ("", Labels::new()));
    let dns = ("kube-system", label("k8s-app", "kube-dns"));
    for (from, expected) in [
        (&node, vec![CLIENT_PORT, PEER_PORT]),
        (&backup, vec![CLIENT_PORT]),
        (&operator, vec![CLIENT_PORT]),
        (&client, vec![CLIENT_PORT, HTTP_PORT, REDIS_PORT, SQS_PORT]),
        (&listing, vec![]),
        (&stranger, vec![]),
        (&dns, vec![]),
        (&outside, vec![]),
    ] {
        let mut open = vec![CLIENT_PORT, PEER_PORT, HTTP_PORT, REDIS_PORT, SQS_PORT];
        open.retain(|port| reaches(from, &node, "TCP", *port));
        assert_eq!(open, expected, "{from:?}");
    }
    for from in [&node, &backup, &listing, &operator, &client] {
        assert!(reaches(from, &dns, "UDP", 53), "{from:?}");
        assert!(reaches(from, &dns, "TCP", 53), "{from:?}");
    }
    for (from, port, expected) in [
        (&backup, 443, true),
        (&listing, 443, true),
        (&operator, 443, true),
        (&operator, 6443, true),
        (&node, 443, false),
    ] {
        assert_eq!(reaches(from, &outside, "TCP", port), expected, "{from:?}");
    }
}
