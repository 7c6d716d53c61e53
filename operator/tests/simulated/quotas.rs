//! `spec.quotas`.

use std::collections::BTreeMap;

use serde_json::json;

use crate::{objects::degraded, releases::running, settle};

/// The bytes and the manager, by tenant.
pub(crate) type Quotas = BTreeMap<String, (u64, String)>;

fn table(rows: &[(&str, u64, &str)]) -> Quotas {
    let rows = rows.iter();
    rows.map(|&(tenant, mib, manager)| (tenant.to_owned(), (mib << 20, manager.to_owned())))
        .collect()
}

#[tokio::test]
async fn quotas_follow_the_spec() {
    let (world, client, members) = running(50, json!({})).await;
    // An administrator's quota stays, unless the spec names its tenant.
    world.lock().quotas = table(&[("bank", 1, ""), ("shop", 256, "")]);
    let spec = json!({"quotas": [{"tenant": "shop", "memory": "256Mi"}]});
    world.lock().patch_spec(&spec);
    settle(&world, &client, "a quota").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    let expected = table(&[("bank", 1, ""), ("shop", 256, "SyncCluster")]);
    assert_eq!(world.lock().quotas, expected);

    let template = || world.lock().get("statefulsets", "demo").unwrap()["spec"]["template"].take();
    let before = template();
    let spec = json!({"quotas": [{"tenant": "search", "memory": "1Gi"}]});
    world.lock().patch_spec(&spec);
    settle(&world, &client, "another quota").await;
    let expected = table(&[("bank", 1, ""), ("search", 1_024, "SyncCluster")]);
    assert_eq!(world.lock().quotas, expected);
    assert_eq!(template(), before, "no node restarts");
    members.abort();
}
