//! Finds the cluster, and its pods.
//!
//! Invariant: nothing is guessed: if there are several clusters, one has to be named.

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt, api::ListParams};
use lockstep_operator::{
    controllers::cluster::build::{CONTAINER, selector},
    crd::v1alpha1::SyncCluster,
};

/// Why there is nobody to talk to.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FindError {
    #[error(
        "this Kubernetes knows no SyncClusters: install the chart lockstep-crds, or name another with --context"
    )]
    NoDefinition,
    #[error("there is no SyncCluster in namespace {namespace}: name another with --namespace")]
    NoCluster { namespace: String },
    #[error("there is no SyncCluster {name} in namespace {namespace}, but {others}")]
    NotThat {
        name: String,
        namespace: String,
        others: String,
    },
    #[error(
        "there are several SyncClusters in namespace {namespace}: name one of {names} with --cluster"
    )]
    Several { namespace: String, names: String },
    #[error(
        "no pod of {cluster} is ready: look at `kubectl describe synccluster {cluster} --namespace {namespace}`"
    )]
    NoReadyPod { cluster: String, namespace: String },
    #[error("cannot list {what}: {}", lockstep_operator::kubernetes::describe(.source))]
    Refused {
        what: &'static str,
        source: Box<kube::Error>,
    },
}

fn refused(what: &'static str, source: kube::Error) -> FindError {
    FindError::Refused {
        what,
        source: Box::new(source),
    }
}

/// The cluster that is meant.
///
/// # Errors
/// If there is none of the name, or several without a name.
pub(crate) async fn cluster(
    clusters: &Api<SyncCluster>,
    namespace: &str,
    wanted: Option<&str>,
) -> Result<String, FindError> {
    let listed = match clusters.list_metadata(&ListParams::default()).await {
        Ok(listed) => listed,
        Err(kube::Error::Api(answer)) if answer.code == 404 => return Err(FindError::NoDefinition),
        Err(error) => return Err(refused("SyncClusters", error)),
    };
    let names = listed.items.iter().map(ResourceExt::name_any);
    choose(names.collect(), namespace, wanted)
}

fn choose(
    mut names: Vec<String>,
    namespace: &str,
    wanted: Option<&str>,
) -> Result<String, FindError> {
    let namespace = namespace.to_owned();
    names.sort_unstable();
    match (wanted, names.as_slice()) {
        (_, []) => Err(FindError::NoCluster { namespace }),
        (Some(name), names) if names.iter().any(|known| known == name) => Ok(name.to_owned()),
        (Some(name), names) => Err(FindError::NotThat {
            name: name.to_owned(),
            namespace,
            others: names.join(", "),
        }),
        (None, [only]) => Ok(only.clone()),
        (None, names) => Err(FindError::Several {
            namespace,
            names: names.join(", "),
        }),
    }
}

/// The pods of a cluster.
///
/// # Errors
/// If they may not be listed.
pub(crate) async fn all_pods(pods: &Api<Pod>, cluster: &str) -> Result<Vec<Pod>, FindError> {
    let labels: Vec<String> = selector(cluster)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let mine = ListParams::default().labels(&labels.join(","));
    let listed = pods.list(&mine).await;
    Ok(listed.map_err(|error| refused("pods", error))?.items)
}

/// The ready pods of a cluster; or else those whose nodes run, which can still say what is wrong.
///
/// # Errors
/// If there is none.
pub(crate) async fn pods(pods: &Api<Pod>, cluster: &str) -> Result<Vec<Pod>, FindError> {
    let ready = best(all_pods(pods, cluster).await?);
    if ready.is_empty() {
        let cluster = cluster.to_owned();
        let namespace = pods.namespace().unwrap_or_default().to_owned();
        return Err(FindError::NoReadyPod { cluster, namespace });
    }
    Ok(ready)
}

fn best(mut pods: Vec<Pod>) -> Vec<Pod> {
    let choices: [fn(&Pod) -> bool; 2] = [serves, fails_probe];
    let choice = choices.into_iter().find(|choice| pods.iter().any(choice));
    pods.retain(choice.unwrap_or(runs));
    pods
}

/// True if a pod's node runs and its own kubelet calls it unready. The containers on a lost machine go on looking ready.
fn fails_probe(pod: &Pod) -> bool {
    let containers = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    runs(pod) && containers.flatten().any(|container| !container.ready)
}

/// True if a pod's node has started and is to stay.
fn runs(pod: &Pod) -> bool {
    let containers = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    let mut node = containers.flatten().filter(|found| found.name == CONTAINER);
    pod.metadata.deletion_timestamp.is_none() && node.any(|node| node.started == Some(true))
}

/// True if a pod is ready and is to stay.
fn serves(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let mut ready = conditions.filter(|condition| condition.type_ == "Ready");
    pod.metadata.deletion_timestamp.is_none() && ready.any(|condition| condition.status == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn the_only_cluster_needs_no_name() {
        assert_eq!(choose(names(&["demo"]), "apps", None).unwrap(), "demo");
        assert_eq!(choose(names(&["a", "b"]), "apps", Some("b")).unwrap(), "b");
    }

    #[test]
    fn what_is_missing_is_named() {
        let none = choose(vec![], "apps", Some("demo")).unwrap_err();
        assert!(matches!(&none, FindError::NoCluster { namespace } if namespace == "apps"));
        let several = choose(names(&["b", "a"]), "apps", None).unwrap_err();
        assert!(several.to_string().contains("a, b"), "{several}");
        let other = choose(names(&["b", "a"]), "apps", Some("c")).unwrap_err();
        assert!(other.to_string().contains("no SyncCluster c"), "{other}");
        assert!(other.to_string().contains("a, b"), "{other}");
    }

    #[test]
    fn nodes_without_a_majority_are_reached_if_there_are_no_others() {
        let pod = |ready: &str, started: bool| -> Pod {
            serde_json::from_value(serde_json::json!({"status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"name": CONTAINER, "started": started}],
            }}))
            .unwrap()
        };
        let (ready, alone, down) = (pod("True", true), pod("False", true), pod("False", false));
        assert_eq!(best(vec![alone.clone(), ready.clone()]), [ready]);
        let mut lost = alone.clone();
        let status = lost.status.as_mut().unwrap();
        status.container_statuses.as_mut().unwrap()[0].ready = true;
        assert_eq!(
            best(vec![down.clone(), lost.clone(), alone.clone()]),
            [alone]
        );
        assert_eq!(best(vec![down, lost.clone()]), [lost]);
    }

    #[test]
    fn pods_that_start_or_stop_are_not_connected_to() {
        let pod = |ready: &str, deleted: Option<&str>| -> Pod {
            serde_json::from_value(serde_json::json!({
                "metadata": {"name": "demo-0", "deletionTimestamp": deleted},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }))
            .unwrap()
        };
        assert!(serves(&pod("True", None)));
        assert!(!serves(&pod("False", None)));
        assert!(!serves(&pod("True", Some("2026-01-01T00:00:00Z"))));
        assert!(!serves(&Pod::default()));
    }
}
