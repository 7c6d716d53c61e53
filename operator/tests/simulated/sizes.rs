//! Sizes of volumes as people write them, and as they mistype them.

use serde_json::{Value, json};

use crate::{objects::degraded, settle, upkeep::cluster, world::World};

const SIZE: &str = "/spec/resources/requests/storage";

/// What the template and the three claims ask for.
fn sizes(world: &World) -> Vec<Value> {
    let set = world.get("statefulsets", "demo").unwrap();
    let template = set["spec"]["volumeClaimTemplates"][0].clone();
    let claims = [template]
        .into_iter()
        .chain(world.list("persistentvolumeclaims"));
    claims
        .map(|claim| claim.pointer(SIZE).unwrap().clone())
        .collect()
}

#[tokio::test]
async fn a_size_that_is_no_whole_number_of_bytes_is_rounded_up() {
    let (world, client, members) = cluster(21, json!({"storage": {"size": "1.1Gi"}})).await;
    assert_eq!(sizes(&world.lock()), ["1181116007"; 4]);
    world
        .lock()
        .patch_spec(&json!({"storage": {"size": "2.3Gi"}}));
    settle(&world, &client, "a larger size").await;
    assert_eq!(sizes(&world.lock()), ["2469606196"; 4]);
    assert_eq!(degraded(&world.lock().cluster()), None);
    members.abort();
}

/// As the last release's operator left it.
#[tokio::test]
async fn a_cluster_whose_volumes_have_a_fraction_of_a_byte_scales() {
    let (world, client, members) = cluster(22, json!({"storage": {"size": "1.1Gi"}})).await;
    {
        let mut world = world.lock();
        let mut set = world.get("statefulsets", "demo").unwrap();
        let template = &mut set["spec"]["volumeClaimTemplates"][0];
        *template.pointer_mut(SIZE).unwrap() = json!("1181116006400m");
        world.plant("statefulsets/demo", set);
        world.patch_spec(&json!({"nodes": 4}));
    }
    settle(&world, &client, "one more node").await;
    assert!(world.lock().has(4));
    assert_eq!(degraded(&world.lock().cluster()), None);
    members.abort();
}

#[tokio::test]
async fn a_mistyped_size_can_be_taken_back() {
    let (world, client, members) = cluster(23, json!({})).await;
    world.lock().largest_volume = 1 << 40;
    for (size, expected, problem) in [
        ("200Ti", "204800Gi", None),
        ("20Gi", "20Gi", None),
        ("10Gi", "20Gi", Some("InvalidSpec")),
    ] {
        world.lock().patch_spec(&json!({"storage": {"size": size}}));
        settle(&world, &client, size).await;
        assert_eq!(sizes(&world.lock()), [expected; 4], "{size}");
        assert_eq!(degraded(&world.lock().cluster()), problem, "{size}");
    }
    members.abort();
}

#[tokio::test]
async fn growth_that_does_not_stay_keeps_no_machine_from_being_replaced() {
    let (world, client, members) = cluster(24, json!({})).await;
    {
        let mut world = world.lock();
        world.is_growth_undone = true;
        world.patch_spec(&json!({"storage": {"size": "20Gi"}}));
        world.lose_machine(1);
    }
    settle(&world, &client, "a webhook that keeps sizes").await;
    assert!(world.lock().is_whole());
    assert_eq!(degraded(&world.lock().cluster()), Some("GrowthRefused"));
    members.abort();
}
