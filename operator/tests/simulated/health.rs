//! What unhealthy nodes report, as the status of their SyncCluster shows it.

use lockstep_operator::{controllers::cluster::status::new_problems, crd::v1alpha1::NodeReport};
use lockstep_proto::cluster::v1::{HealthProblem, HealthProblemKind};

use crate::{
    objects::{condition, degraded},
    settle,
    states::settled,
    world::Shared,
};

fn report(world: &Shared, ordinal: u32, kind: HealthProblemKind, message: &str) {
    let problem = HealthProblem {
        kind: kind.into(),
        message: message.to_owned(),
        ..HealthProblem::default()
    };
    world.lock().problems.insert(ordinal, problem);
}

fn nodes(world: &Shared) -> Vec<NodeReport> {
    serde_json::from_value(world.lock().cluster()["status"]["nodes"].take()).unwrap()
}

#[tokio::test]
async fn an_unhealthy_node_is_named_once_with_cause_and_remedy() {
    const FIRST: &str = "20 MiB are free: enlarge the volume";
    let (world, client, members) = settled(140).await;
    let healthy = nodes(&world);
    // Were the number kept up to date, every write of the status would lead to another.
    for message in [FIRST, "19 MiB are free: enlarge the volume"] {
        report(&world, 1, HealthProblemKind::DiskLow, message);
        settle(&world, &client, message).await;
        let cluster = world.lock().cluster();
        let expected = format!("demo-1 (DiskLow): {FIRST}");
        assert_eq!(
            condition(&cluster, "Degraded"),
            Some(["True", "NodesUnhealthy", &expected])
        );
        assert_eq!(condition(&cluster, "Available").unwrap()[0], "True");
    }
    let low = nodes(&world);
    let event = ("DiskLow".to_owned(), format!("demo-1: {FIRST}"));
    assert_eq!(new_problems(&healthy, &low), [event]);
    assert_eq!(new_problems(&low, &low), []);

    for ordinal in [1, 2] {
        report(
            &world,
            ordinal,
            HealthProblemKind::DiskStalled,
            "no write ends",
        );
    }
    settle(&world, &client, "two stalled disks").await;
    let cluster = world.lock().cluster();
    for kind in ["Available", "QuorumHealthy"] {
        assert_eq!(condition(&cluster, kind).unwrap()[0], "False", "{kind}");
    }

    world.lock().problems.clear();
    settle(&world, &client, "recovery").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    members.abort();
}
