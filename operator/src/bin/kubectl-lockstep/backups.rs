//! Lists the backups in a store.
//!
//! Invariant: it needs no object of the cluster that they were taken of.

use std::{collections::BTreeSet, io::Write as _};

use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::PodSpec};
use kube::{Api, Client, api::ListParams};
use lockstep_operator::{crd::v1alpha1::Store, job, kubernetes};

pub(crate) async fn list(
    client: &Client,
    namespace: &str,
    store: &str,
    image: Option<&str>,
) -> anyhow::Result<()> {
    const NO_IMAGE: &str = "cannot find the operator's image: name it with --image";
    const FORM: &str =
        "write the store as a backup's spec.store, such as '{volume: {claimName: backups}}'";
    let store: Store = serde_saphyr::from_str(store).map_err(|error| anyhow!("{FORM}: {error}"))?;
    if let Some(problem) = store.problem() {
        bail!("{FORM}: {problem}");
    }
    let pod = operator_pod(client).await;
    let secrets = pod
        .iter()
        .flat_map(|pod| pod.image_pull_secrets.iter().flatten());
    let pull_secrets = secrets.map(|secret| secret.name.clone()).collect();
    let image = match image {
        Some(image) => image.to_owned(),
        None => image_of(&pod.context(NO_IMAGE)?).context(NO_IMAGE)?,
    };
    // A listing does not need lockstepctl.
    let images = job::Images {
        cli_image: image.clone(),
        operator_image: image,
        pull_secrets,
    };
    let table = Box::pin(job::list_backups(
        client,
        namespace,
        store,
        &images,
        crate::say,
    ))
    .await?;
    Ok(std::io::stdout().write_all(table.as_bytes())?)
}

/// The pod template of the installed operator.
async fn operator_pod(client: &Client) -> anyhow::Result<PodSpec> {
    let operators = ListParams::default().labels("app.kubernetes.io/name=lockstep-operator");
    let found = Api::<Deployment>::all(client.clone())
        .list(&operators)
        .await;
    let found = found.map_err(|error| anyhow!(kubernetes::describe(&error)))?;
    let pods = found.into_iter().filter_map(|one| one.spec?.template.spec);
    unambiguous(pods.collect())
}

/// Any tenant can give a Deployment the operator's label, and the image gets the store's credentials.
fn unambiguous(mut pods: Vec<PodSpec>) -> anyhow::Result<PodSpec> {
    let images: BTreeSet<_> = pods.iter().filter_map(image_of).collect();
    if images.len() > 1 {
        bail!("Deployments with the operator's label have different images: {images:?}");
    }
    pods.pop().context("no operator is installed")
}

fn image_of(pod: &PodSpec) -> Option<String> {
    pod.containers.iter().find_map(|one| one.image.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_second_deployment_cannot_choose_the_image() {
        let pod = |image: &str| -> PodSpec {
            from_value(json!({"containers": [{"name": "a", "image": image}]})).unwrap()
        };
        assert_eq!(unambiguous(vec![pod("a"), pod("a")]).unwrap(), pod("a"));
        assert!(unambiguous(vec![pod("a"), pod("b")]).is_err());
    }
}
