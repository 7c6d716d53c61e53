//! Ports, Services and network policies.

use serde_json::{Value, json};

use super::{environment, objects, plan, pod, valid};
use crate::controllers::cluster::build::{self, Served};

#[test]
fn nodes_listen_to_both_families_where_ipv6_comes_first() {
    for (is_ipv6, any) in [(false, "0.0.0.0"), (true, "[::]")] {
        let served = Served {
            is_ipv6,
            ..Served::default()
        };
        let objects = build::build(
            &valid(json!({})),
            &plan(3),
            served,
            1,
            "default/lockstep-operator",
            None,
        )
        .unwrap();
        for (name, port) in [("CLIENT", 7400), ("PEER", 7401), ("HTTP", 7402)] {
            let listen = environment(&objects, &format!("LOCKSTEP_{name}_LISTEN"));
            assert_eq!(listen, format!("{any}:{port}"));
            listen.parse::<std::net::SocketAddr>().unwrap();
        }
    }
}

#[test]
fn named_clients_do_not_shut_the_operator_out() {
    let shop = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
    let made = objects(json!({"networkPolicy": {"clients": [shop]}})).unwrap();
    let nodes = json!({"podSelector": {"matchLabels": build::selector("demo")}});
    let operator = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "lockstep-operator"}},
    });
    let ports = |port: u16| json!([{"port": port, "protocol": "TCP"}]);
    let expected = json!([
        {"ports": ports(7400), "from": [shop, {"podSelector": {"matchLabels": crate::job::selector("demo")}}, nodes, operator]},
        {"ports": ports(7402), "from": [shop, nodes, operator]},
        {"ports": ports(7401), "from": [nodes]},
    ]);
    assert_eq!(json!(made.network_policy)["spec"]["ingress"], expected);
}

#[test]
fn a_protocol_gets_its_port_only_when_it_is_on() {
    let shop = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
    let ports = |list: &Value, field: &str| -> Vec<u64> {
        let list = list.as_array().unwrap().iter();
        list.map(|one| one.pointer(field).unwrap().as_u64().unwrap())
            .collect()
    };
    for (name, variable, port) in [
        ("sqs", "LOCKSTEP_SQS_LISTEN", 9324),
        ("redis", "LOCKSTEP_REDIS_LISTEN", 6379),
    ] {
        let spec = json!({"protocols": {name: true}, "networkPolicy": {"clients": [shop]}});
        let made = objects(spec.clone()).unwrap();
        assert_eq!(environment(&made, variable), format!("0.0.0.0:{port}"));
        let container = &pod(&made)["spec"]["containers"][0];
        assert_eq!(
            ports(&container["ports"], "/containerPort"),
            [7400, 7401, 7402, port]
        );
        let mut valid = valid(spec);
        let service = json!(build::service::clients(&valid));
        assert_eq!(
            ports(&service["spec"]["ports"], "/port"),
            [7400, port, 7402]
        );
        valid.spec.service.kind = crate::crd::v1alpha1::ServiceKind::LoadBalancer;
        let service = json!(build::service::clients(&valid));
        assert_eq!(ports(&service["spec"]["ports"], "/port"), [7400, port]);
        let rules = &json!(made.network_policy)["spec"]["ingress"];
        assert_eq!(ports(rules, "/ports/0/port"), [7400, 7402, 7401, port]);
        assert_eq!(rules[3]["from"][0], shop);

        valid.is_restoring = true;
        let rules =
            &json!(build::network::policy(&valid, "default/lockstep-operator"))["spec"]["ingress"];
        assert_eq!(ports(rules, "/ports/0/port"), [7400, 7402, 7401]);
    }
    let off = objects(json!({"protocols": {"sqs": false}})).unwrap();
    assert_eq!(pod(&off), pod(&objects(json!({})).unwrap()));
}
