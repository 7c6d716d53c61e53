//! Jobs that save, restore and delete backups.
//!
//! Invariant: a Job's name follows from the unique id of what it works for, so starting it twice starts it once.

mod diagnosis;
mod inputs;
mod listing;
mod manifest;

use k8s_openapi::api::{
    batch::v1::Job,
    core::v1::{Pod, ServiceAccount},
};
use kube::{
    Api, Client, ResourceExt as _,
    api::{ListParams, ObjectMeta, PostParams},
};

use crate::limit_range::LimitRanges;
pub use listing::list_backups;
pub(crate) use manifest::{Order, Target, selector};

/// Characters of the owner's name in a Job's, which has to fit into a label.
const NAME_CHARS: usize = 40;
/// Characters of the owner's unique id in it.
const UID_CHARS: usize = 8;
/// Ends the message of a blocked Job, whose pod template cannot be changed.
pub(crate) const REMEDY: &str =
    ". Remove the cause; or change spec.jobs of the SyncCluster, then delete the Job";

/// The images that Jobs run.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Images {
    /// The image of this program, for backups.
    #[arg(
        long,
        env = "LOCKSTEP_OPERATOR_IMAGE",
        default_value = "lockstep-operator:dev"
    )]
    pub operator_image: String,
    /// The image of lockstepctl, for backups.
    #[arg(
        long,
        env = "LOCKSTEP_OPERATOR_CLI_IMAGE",
        default_value = "lockstep-cli:dev"
    )]
    pub cli_image: String,
    /// Pull secrets of Jobs, and of nodes that name none, comma-separated. Each is looked for in the pod's namespace.
    #[arg(long, env = "LOCKSTEP_OPERATOR_PULL_SECRETS", value_delimiter = ',')]
    pub pull_secrets: Vec<String>,
}

impl Images {
    /// The operator's pull secrets for a pod, if it has any, after those of the pod's ServiceAccount: Kubernetes adds
    /// these only to a pod that names none.
    pub(crate) async fn pull_secrets_with(
        &self,
        client: &Client,
        namespace: &str,
        account: &str,
    ) -> kube::Result<Vec<String>> {
        if self.pull_secrets.is_empty() || !crate::secret::is_name(account) {
            return Ok(Vec::new());
        }
        let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
        let found = accounts.get_opt(account).await?;
        let own = found
            .and_then(|found| found.image_pull_secrets)
            .unwrap_or_default();
        let mut names: Vec<String> = own.into_iter().map(|secret| secret.name).collect();
        names.retain(|name| !self.pull_secrets.contains(name));
        names.extend(self.pull_secrets.iter().cloned());
        Ok(names)
    }
}

/// What a Job does with a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Save,
    Restore,
    Delete,
    List,
}

impl Task {
    const fn verb(self) -> &'static str {
        match self {
            Self::Save => "save",
            Self::Restore => "restore",
            Self::Delete => "delete",
            Self::List => "list",
        }
    }

    /// The name of the Job that does this for an object.
    pub(crate) fn job(self, object: &ObjectMeta) -> String {
        let name = object.name.as_deref().unwrap_or_default().replace('.', "-");
        let uid = object.uid.as_deref().unwrap_or_default();
        format!("{name:.NAME_CHARS$}-{}-{uid:.UID_CHARS$}", self.verb())
    }
}

/// How far a Job has come; at its end, with the last words of its pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Absent,
    Running,
    /// Its pod is not created, or does not start; why, and what to do. Kubernetes goes on trying.
    Blocked(String),
    Succeeded(String),
    Failed(String),
}

pub(crate) async fn progress(
    client: &Client,
    task: Task,
    object: &ObjectMeta,
) -> kube::Result<Progress> {
    let namespace = object.namespace.as_deref().unwrap_or_default();
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let Some(job) = jobs.get_opt(&task.job(object)).await? else {
        return Ok(Progress::Absent);
    };
    let mut conditions = job
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let end = conditions.find(|found| {
        found.status == "True" && ["Complete", "Failed"].contains(&found.type_.as_str())
    });
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let own = format!("controller-uid={}", job.uid().unwrap_or_default());
    let pods = pods.list(&ListParams::default().labels(&own)).await?;
    let last = pods.into_iter().max_by_key(Pod::creation_timestamp);
    let Some(end) = end else {
        let obstacle = Box::pin(diagnosis::obstacle(client, &job, last.as_ref())).await;
        return Ok(obstacle.map_or(Progress::Running, |why| {
            Progress::Blocked(format!(
                "the Job {} does not run: {why}{REMEDY}",
                job.name_any()
            ))
        }));
    };
    let words = last
        .as_ref()
        .and_then(diagnosis::last_words)
        .or_else(|| end.message.clone());
    let words = words.unwrap_or_default().trim().to_owned();
    Ok(if end.type_ == "Complete" {
        Progress::Succeeded(words)
    } else {
        Progress::Failed(words)
    })
}

/// Creates a Job, unless it exists.
pub(crate) async fn start(client: &Client, order: &Order<'_>) -> kube::Result<()> {
    let namespace = order.object.namespace.as_deref().unwrap_or_default();
    let ranges = LimitRanges::read(client, namespace).await?;
    let account = order
        .source
        .store
        .service_account_name
        .as_deref()
        .unwrap_or("default");
    let secrets = order
        .images
        .pull_secrets_with(client, namespace, account)
        .await?;
    let job: Job = serde_json::from_value(order.manifest(&ranges, &secrets))
        .map_err(kube::Error::SerdeError)?;
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    match jobs.create(&PostParams::default(), &job).await {
        Err(kube::Error::Api(answer)) if answer.code == 409 => Ok(()),
        created => created.map(drop),
    }
}
