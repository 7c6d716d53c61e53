//! Lists the backups in a store.
//!
//! Invariant: it needs no object of the cluster that they were taken of.

use std::io::Write as _;

use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::PodSpec};
use kube::{Api, Client, ResourceExt as _, api::ListParams};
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
        None => pod
            .context(NO_IMAGE)?
            .containers
            .into_iter()
            .find_map(|one| one.image)
            .context(NO_IMAGE)?,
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

/// The pod template of the operator that was installed last.
async fn operator_pod(client: &Client) -> anyhow::Result<PodSpec> {
    let operators = ListParams::default().labels("app.kubernetes.io/name=lockstep-operator");
    let found = Api::<Deployment>::all(client.clone())
        .list(&operators)
        .await;
    let found = found.map_err(|error| anyhow!(kubernetes::describe(&error)))?;
    let newest = found.into_iter().max_by_key(Deployment::creation_timestamp);
    newest
        .and_then(|one| one.spec?.template.spec)
        .context("no operator is installed")
}
