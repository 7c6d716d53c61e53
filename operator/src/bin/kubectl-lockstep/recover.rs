//! Guides a person through the recovery from a lost majority.
//!
//! Invariants: no data changes before the person has seen what is left and agreed. The other volumes are deleted after
//! the recovery has succeeded and before any node starts, so the old cluster never runs beside the new one.

mod pod;

use std::{
    io::{IsTerminal as _, Write as _},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod, PodTemplateSpec},
};
use kube::{
    Api, Client, ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions},
};
use lockstep_operator::{
    controllers::cluster::{
        build::{CLUSTER_ID_ANNOTATION, VOLUME, selector},
        identity::ClusterId,
    },
    crd::v1alpha1::{DesiredState, SyncCluster},
    members::ordinal,
};
use serde_json::json;

use crate::{arguments::Switch, change, find, say};

/// How long one step may take: volumes move between machines in minutes.
const PATIENCE: Duration = Duration::from_secs(900);
/// How often it is looked at.
const POLL: Duration = Duration::from_secs(1);

pub(crate) async fn run(
    client: &Client,
    namespace: &str,
    cluster: &str,
    survivors: &[String],
    given_up: &[String],
    yes: bool,
) -> anyhow::Result<()> {
    let clusters: Api<SyncCluster> = Api::namespaced(client.clone(), namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let status = clusters.get(cluster).await?.status.unwrap_or_default();
    ensure!(
        !status.is_available(),
        "{cluster} is available, so there is nothing to recover"
    );
    if survivors.is_empty() {
        let why = status.conditions.last().map_or("", |ready| &ready.message);
        bail!(
            "{cluster}: {why}\nName the pods whose volumes are left: kubectl lockstep --namespace {namespace} --cluster {cluster} recover POD..."
        );
    }
    let lost = lost_claims(&claims, cluster, survivors, given_up).await?;
    confirm(yes, "This stops all nodes, and shows what is left.", "stop")?;
    let sets = Api::namespaced(client.clone(), namespace);
    let template = stop(&clusters, &sets, &pods, cluster, survivors).await?;
    // Without --yes it shows its plan, and fails.
    let (_, shown) = pod::run(&pods, cluster, &template, survivors, false).await?;
    ensure!(
        new_id(&shown).is_some(),
        "{cluster} is stopped and unchanged: {shown}"
    );
    for line in shown.lines().filter(|line| !line.contains("--yes")) {
        writeln!(std::io::stdout(), "{line}")?;
    }
    let names: Vec<String> = lost.iter().map(PersistentVolumeClaim::name_any).collect();
    let warning = format!(
        "This DELETES the volumes [{}]. Make sure that their nodes are off.",
        names.join(", ")
    );
    confirm(yes, &warning, "recover")?;
    ensure_stopped(&clusters, cluster).await?;
    let (has_succeeded, said) = pod::run(&pods, cluster, &template, survivors, true).await?;
    let id = new_id(&said).filter(|_| has_succeeded);
    let id =
        id.with_context(|| format!("the recovery failed; repeat it with the same pods: {said}"))?;
    ensure_stopped(&clusters, cluster).await?;
    discard(&pods, &claims, cluster, &lost).await?;
    let patch = json!({
        "metadata": {"annotations": {CLUSTER_ID_ANNOTATION: id.to_string()}}, "spec": {"state": DesiredState::Running},
    });
    clusters
        .patch_metadata(cluster, &PatchParams::default(), &Patch::Merge(patch))
        .await?;
    say(&format!(
        "{cluster} starts as cluster {id}, and serves once the old sessions have expired"
    ));
    Ok(())
}

/// Stops the cluster; gives the template of its pods.
async fn stop(
    clusters: &Api<SyncCluster>,
    sets: &Api<StatefulSet>,
    pods: &Api<Pod>,
    cluster: &str,
    survivors: &[String],
) -> anyhow::Result<PodTemplateSpec> {
    change::hibernate(clusters, cluster, Switch::On).await?;
    until("the remaining nodes have stopped", async || {
        let set = sets
            .get(cluster)
            .await?
            .spec
            .filter(|set| set.replicas == Some(0));
        let running = find::all_pods(pods, cluster).await?;
        let have_stopped = running
            .iter()
            .all(|pod| !survivors.contains(&pod.name_any()));
        Ok(set.map(|set| set.template).filter(|_| have_stopped))
    })
    .await
}

async fn ensure_stopped(clusters: &Api<SyncCluster>, cluster: &str) -> anyhow::Result<()> {
    let state = clusters.get(cluster).await?.spec.state;
    ensure!(
        state == DesiredState::Stopped,
        "something has started {cluster} again: suspend whatever applies its manifest, and repeat this"
    );
    Ok(())
}

/// The cluster's claims that are not the survivors'. The person must have given up each by name.
async fn lost_claims(
    claims: &Api<PersistentVolumeClaim>,
    cluster: &str,
    survivors: &[String],
    given_up: &[String],
) -> anyhow::Result<Vec<PersistentVolumeClaim>> {
    let own = ListParams::default().labels_from(&selector(cluster).into_iter().collect());
    let mut found = claims.list(&own).await?.items;
    found.retain(|claim| ordinal(&claim.name_any(), &format!("{VOLUME}-{cluster}")).is_some());
    for pod in survivors {
        let name = format!("{VOLUME}-{pod}");
        let at = found.iter().position(|claim| {
            claim.name_any() == name && claim.metadata.deletion_timestamp.is_none()
        });
        found.remove(
            at.with_context(|| format!("{cluster} has no volume {name}, or it is being deleted"))?,
        );
    }
    for claim in &found {
        let name = claim.name_any();
        ensure!(
            given_up.iter().any(|pod| name == format!("{VOLUME}-{pod}")),
            "the volume {name} exists: name its pod as left, or give it up with --lost POD"
        );
    }
    Ok(found)
}

/// Deletes the lost claims, and the pods whose machines will never confirm their end.
async fn discard(
    pods: &Api<Pod>,
    claims: &Api<PersistentVolumeClaim>,
    cluster: &str,
    lost: &[PersistentVolumeClaim],
) -> anyhow::Result<()> {
    for pod in find::all_pods(pods, cluster).await? {
        gone(
            pods.delete(&pod.name_any(), &DeleteParams::default().grace_period(0))
                .await,
        )?;
    }
    for claim in lost {
        let name = claim.name_any();
        let this = Preconditions {
            uid: claim.uid(),
            resource_version: None,
        };
        gone(
            claims
                .delete(&name, &DeleteParams::default().preconditions(this))
                .await,
        )?;
        until(&format!("{name} is gone"), async || {
            Ok(claims.get_opt(&name).await?.is_none().then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// A deletion of what has gone already succeeds.
fn gone<T>(deleted: kube::Result<T>) -> kube::Result<()> {
    match deleted {
        Err(kube::Error::Api(answer)) if answer.code == 404 => Ok(()),
        deleted => deleted.map(drop),
    }
}

/// The id in what `lockstep-node recover` prints.
fn new_id(said: &str) -> Option<ClusterId> {
    said.lines()
        .find_map(|line| ClusterId::parse(line.strip_prefix("new cluster ")?))
}

fn confirm(yes: bool, warning: &str, word: &str) -> anyhow::Result<()> {
    say(warning);
    if yes {
        return Ok(());
    }
    ensure!(
        std::io::stdin().is_terminal(),
        "there is no terminal to ask at: pass --yes"
    );
    say(&format!("Type `{word}` to go on."));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(
        answer.trim() == word,
        "no data was changed; `hibernate off` starts a stopped cluster"
    );
    Ok(())
}

async fn until<T>(
    what: &str,
    look: impl AsyncFn() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    say(&format!("waiting until {what}"));
    let looking = Box::pin(async {
        loop {
            if let Some(found) = look().await? {
                return Ok(found);
            }
            tokio::time::sleep(POLL).await;
        }
    });
    let found = tokio::time::timeout(PATIENCE, looking).await;
    found.with_context(|| format!("timed out waiting until {what}"))?
}
