//! Certificates are renewed in time, and a new authority locks nobody out.

use lockstep_authority::PrivateKey;
use serde_json::{Value, json};

use super::*;
use crate::{controllers::cluster::validate::validate, crd::v1alpha1::SyncCluster};

const PODS: u32 = 3;

fn valid(spec: Value) -> Valid {
    let cluster: SyncCluster = serde_json::from_value(json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCluster",
        "metadata": {"name": "demo", "namespace": "apps", "uid": "u-1"}, "spec": spec,
    }))
    .unwrap();
    validate(&cluster, None, "lockstep-node:1").unwrap()
}

/// A new cluster whose pods have made their keys.
fn fresh() -> Seen {
    let offer = |ordinal| {
        (
            format!("demo-{ordinal}"),
            PrivateKey::generate().unwrap().public(),
        )
    };
    Seen {
        offers: (0..PODS).map(offer).collect(),
        ..Seen::default()
    }
}

fn files(pair: &Pair) -> Files {
    [
        ("tls.crt".to_owned(), pair.certificate.clone()),
        ("tls.key".to_owned(), pair.key.clone()),
    ]
    .into()
}

/// What the next reconcile sees, after so much time. No pod offers a key, as in a stopped cluster.
fn after(renewed: &Renewed, settled: Duration) -> Seen {
    Seen {
        authority: renewed.authority.clone(),
        held: renewed.held.clone(),
        settled,
        ..Seen::default()
    }
}

fn next(spec: &Value, seen: &Seen, now: SystemTime) -> Renewed {
    let valid = valid(spec.clone());
    renew(&valid, valid.tls.as_ref().unwrap(), PODS, seen, now).unwrap()
}

fn certificates(held: &Held) -> impl Iterator<Item = &String> {
    let nodes = held.nodes.values().map(|node| &node.certificate);
    nodes.chain(held.clients.values().map(|pair| &pair.certificate))
}

/// Does everybody with these Secrets believe everybody with those?
fn believe(those: &Held, these: &Held, now: SystemTime) -> bool {
    certificates(those).all(|certificate| {
        let read = Certificate::read(certificate).unwrap();
        read.is_believed(&these.believed, now)
    })
}

#[test]
fn certificates_are_replaced_a_month_before_they_end_and_not_before() {
    let spec = json!({"tls": {}});
    let now = SystemTime::now();
    let first = next(&spec, &fresh(), now);
    assert!(!first.is_underway);
    assert!(believe(&first.held, &first.held, now));
    assert_eq!((first.held.nodes.len(), first.held.clients.len()), (3, 3));
    let seen = after(&first, Duration::ZERO);
    assert_eq!(next(&spec, &seen, now + 59 * DAY).held, first.held);
    let now = now + 61 * DAY;
    let second = next(&spec, &seen, now);
    let mut both = certificates(&second.held).zip(certificates(&first.held));
    assert!(both.all(|(new, old)| new != old));
    assert_eq!(second.held.believed, first.held.believed);
    assert_eq!(second.authority, first.authority);
    let third = next(&spec, &after(&second, Duration::ZERO), now);
    assert_eq!(third.held, second.held);
}

#[test]
fn a_pod_gets_a_certificate_for_the_key_that_it_offers() {
    let (spec, now) = (json!({}), SystemTime::now());
    assert!(next(&spec, &Seen::default(), now).held.nodes.is_empty());
    let mut seen = fresh();
    let full = next(&spec, &seen, now);
    seen = Seen {
        offers: seen.offers,
        ..after(&full, Duration::ZERO)
    };
    let key = PrivateKey::generate().unwrap().public();
    for pod in ["demo-2", "demo-3", "admin"] {
        seen.offers.insert(pod.to_owned(), key.clone());
    }
    let mut again = next(&spec, &seen, now);
    assert!(again.news.keys().eq(["demo-2"]));
    let new = again
        .held
        .nodes
        .insert("demo-2".to_owned(), full.held.nodes["demo-2"].clone())
        .unwrap();
    assert_eq!(again.held, full.held, "nothing else changes");
    assert_eq!(
        Certificate::read(&new.certificate).unwrap().public_key(),
        Some(key)
    );
    assert_eq!(new.key, None);
}

/// Whatever a node has of two Secrets that follow each other: everybody believes everybody.
#[test]
fn a_new_authority_is_known_before_it_issues_and_the_old_one_until_nobody_needs_it() {
    let spec = json!({"tls": {}});
    let now = SystemTime::now();
    let first = next(&spec, &fresh(), now);
    let mut seen = after(&first, SPREAD);
    // Somebody deletes its Secret, or cert-manager makes a new key.
    seen.authority = None;
    let mut steps = 0;
    loop {
        let step = next(&spec, &seen, now);
        let (old, new) = (&seen.held, &step.held);
        assert!(believe(old, new, now) && believe(new, old, now));
        if new == old {
            assert!(!step.is_underway);
            break;
        }
        // Until a step has reached everybody, there is no other.
        let hasty = next(&spec, &after(&step, Duration::ZERO), now);
        assert_eq!(hasty.held, step.held);
        seen = after(&step, SPREAD);
        steps += 1;
    }
    assert_eq!(steps, 3);
    assert!(!believe(&first.held, &seen.held, now), "the old one stays");
}

#[test]
fn an_authority_that_is_renewed_keeps_its_key() {
    let spec = json!({"tls": {}});
    let now = SystemTime::now();
    let first = next(&spec, &fresh(), now);
    let late = now + AUTHORITY - AUTHORITY_RENEWAL + DAY;
    let second = next(&spec, &after(&first, Duration::ZERO), late);
    let (old, new) = (first.authority.unwrap(), second.authority.unwrap());
    assert_eq!(old.key, new.key);
    assert_ne!(old.certificate, new.certificate);
}

#[test]
fn a_given_authority_issues_and_is_asked_for_where_it_is_missing() {
    let spec = json!({"tls": {"caSecretName": "corporate", "hosts": ["locks.example.com"]}});
    let valid = valid(spec.clone());
    let now = SystemTime::now();
    let tls = valid.tls.as_ref().unwrap();
    // The operator's own does not take its place.
    let own = next(&json!({"tls": {}}), &fresh(), now);
    let refused = renew(&valid, tls, PODS, &after(&own, SPREAD), now).unwrap_err();
    assert!(
        refused.to_string().contains("Secret corporate"),
        "{refused}"
    );

    let realm = Realm::new("other", "tool").unwrap();
    let given = Authority::found(&realm, now + DAY).unwrap();
    // Who has issued it follows in the same file, and is not believed.
    let root = Authority::found(&realm, now + DAY).unwrap();
    let pair = Pair {
        certificate: format!("{}{}", given.certificate, root.certificate),
        key: given.key,
    };
    let seen = Seen {
        given: [("corporate".to_owned(), files(&pair))].into(),
        ..fresh()
    };
    let made = next(&spec, &seen, now);
    assert_eq!(made.authority, None);
    assert_eq!(made.held.believed, given.certificate);
    assert!(believe(&made.held, &made.held, now));
    let node = Certificate::read(&made.held.nodes["demo-1"].certificate).unwrap();
    assert!(
        made.held.nodes["demo-1"]
            .certificate
            .ends_with(&pair.certificate)
    );
    let uri = "spiffe://lockstep.internal/lockstep/apps.demo/node/demo-1";
    let hosts = ["locks.example.com", "demo", "demo-1.demo-peers.apps.svc"];
    assert!(node.is_of(&uri.parse().unwrap(), &hosts.map(str::to_owned)));
}

/// Else the operator would be locked out at once, and each node when it starts again.
#[test]
fn an_authority_with_the_key_of_another_replaces_nothing() {
    let valid = valid(json!({"tls": {"caSecretName": "corporate"}}));
    let now = SystemTime::now();
    let realm = Realm::new("other", "tool").unwrap();
    let [one, other] = [(); 2].map(|()| Authority::found(&realm, now + DAY).unwrap());
    let pair = Pair {
        certificate: one.certificate,
        key: other.key,
    };
    let seen = Seen {
        given: [("corporate".to_owned(), files(&pair))].into(),
        ..fresh()
    };
    let refused = renew(&valid, valid.tls.as_ref().unwrap(), PODS, &seen, now).unwrap_err();
    assert!(refused.to_string().contains("tls.key"), "{refused}");
}

/// Secrets for everybody, from a new authority.
fn finished(now: SystemTime) -> BTreeMap<String, Files> {
    let realm = realm("demo", "apps").unwrap();
    let root = Authority::found(&realm, now + DAY).unwrap();
    let nodes = ["demo-0", "demo-1", "demo-2"].map(|name| (Role::Node, name));
    let holders = nodes
        .into_iter()
        .chain(CLIENTS.map(|(name, _)| (Role::Client, name)));
    let secrets = holders.map(|(role, name)| {
        let subject = Subject::new(realm.clone(), role, name).unwrap();
        let hosts = hosts(&valid(json!({})), &Tls::default(), name);
        let issued = Authority::open(&root)
            .unwrap()
            .issue(&subject, &hosts, now + DAY);
        let mut files = files(&issued.unwrap());
        files.insert("ca.crt".to_owned(), root.certificate.clone());
        (format!("my-{name}"), files)
    });
    secrets.collect()
}

#[test]
fn a_cluster_moves_to_given_certificates_and_back_without_locking_anybody_out() {
    let now = SystemTime::now();
    let (given, offers) = (finished(now), fresh().offers);
    let mut last = next(&json!({}), &fresh(), now);
    let monitor_token = last.held.monitor_token.clone();
    for prefix in [Some("my-"), None] {
        for _ in 0..3 {
            let seen = Seen {
                given: given.clone(),
                offers: offers.clone(),
                ..after(&last, SPREAD)
            };
            last = next(&json!({"tls": {"secretPrefix": prefix}}), &seen, now);
            assert!(believe(&seen.held, &last.held, now) && believe(&last.held, &seen.held, now));
        }
        assert!(!last.is_underway);
        assert!(monitor_token.is_some() && last.held.monitor_token == monitor_token);
        let key = prefix.map(|_| Key(given["my-demo-1"]["tls.key"].clone()));
        assert_eq!(last.held.nodes["demo-1"].key, key);
    }
}

#[test]
fn a_given_certificate_that_would_not_work_replaces_nothing() {
    let (valid, now) = (
        valid(json!({"tls": {"secretPrefix": "my-"}})),
        SystemTime::now(),
    );
    let (good, foreign) = (finished(now), finished(now));
    let tls = valid.tls.as_ref().unwrap();
    let first = renew(
        &valid,
        tls,
        PODS,
        &Seen {
            given: good.clone(),
            ..fresh()
        },
        now,
    )
    .unwrap();
    let mut half = good["my-demo-1"].clone();
    half.insert("tls.key".to_owned(), good["my-demo-0"]["tls.key"].clone());
    for (bad, words) in [
        (&half, "the key of"),
        (&good["my-demo-0"], "URI"),
        (&foreign["my-demo-1"], "valid now"),
    ] {
        let mut seen = Seen {
            given: good.clone(),
            ..after(&first, SPREAD)
        };
        seen.given.insert("my-demo-1".to_owned(), bad.clone());
        let made = renew(&valid, tls, PODS, &seen, now).unwrap();
        assert_eq!(made.held, first.held);
        let refused = made.unfit.unwrap().to_string();
        assert!(
            refused.contains("my-demo-1") && refused.contains(words),
            "{refused}"
        );
    }
}

#[test]
fn a_given_token_replaces_the_administrators_unless_it_is_weak() {
    let (spec, now) = (
        json!({"auth": {"adminSecretName": "mine"}}),
        SystemTime::now(),
    );
    let first = next(&spec, &fresh(), now);
    let with = |text: &str| {
        let mut seen = after(&first, Duration::ZERO);
        seen.given.insert(
            "mine".to_owned(),
            [(TOKEN.to_owned(), format!("{text}\n"))].into(),
        );
        let made = next(&spec, &seen, now);
        (made.held.admin_token, made.tokenless)
    };
    assert_eq!(
        with("admin.1234"),
        (first.held.admin_token.clone(), Some("mine".to_owned()))
    );
    let token = Token::new(ADMIN).unwrap();
    assert_eq!(with(token.reveal()), (Some(token), None));
}

/// As Active Directory names its CAs, made by OpenSSL.
#[test]
fn a_ca_whose_name_repeats_an_attribute_issues_and_its_end_is_announced() {
    let made = std::process::Command::new("openssl")
        .args(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -days 40"
                .split(' '),
        )
        .args(["-subj", "/DC=com/DC=example/CN=Example CA"])
        .output();
    let Ok(made) = made else {
        println!("skipped: openssl is not installed");
        return;
    };
    let made = String::from_utf8(made.stdout).unwrap();
    let (key, certificate) = made.split_at(made.find("-----BEGIN CERTIFICATE").unwrap());
    let ca = Pair {
        certificate: certificate.to_owned(),
        key: key.to_owned(),
    };
    let seen = Seen {
        given: [("corp".to_owned(), files(&ca))].into(),
        ..fresh()
    };
    let (spec, now) = (json!({"tls": {"caSecretName": "corp"}}), SystemTime::now());

    let renewed = next(&spec, &seen, now);
    assert_eq!(certificates(&renewed.held).count(), 6);
    assert!(believe(&renewed.held, &renewed.held, now));
    assert!(renewed.warning.is_none());
    let warning = next(&spec, &seen, now + 11 * DAY).warning;
    assert!(
        matches!(warning, Some(CertificateError::CaEnds { .. })),
        "{warning:?}"
    );
}

/// A certificate that names an issuer stands in for an intermediate CA.
#[test]
fn a_missing_root_is_noticed_and_taken_from_the_clients_secret() {
    let given = finished(SystemTime::now());
    let client = &given["my-client"];
    let mut held = Held {
        believed: given["my-operator"]["tls.crt"].clone(),
        ..Held::default()
    };
    assert!(held.lacks_root());
    let tls = Tls {
        secret_prefix: Some("my-".to_owned()),
        ..Tls::default()
    };
    let seen = Seen {
        given: given.clone(),
        ..Seen::default()
    };
    held.issuers = issuers("demo", &tls, &seen, &held.believed, &held.believed);
    assert_eq!(held.issuers, client["ca.crt"]);
    assert!(!held.lacks_root());
}
