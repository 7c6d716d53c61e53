//! The logs of all nodes of a cluster.
//!
//! Invariant: lines stay whole, and a pod whose log cannot be read withholds no other's.

use std::io::Write as _;

use futures::{AsyncBufReadExt as _, TryStreamExt as _, future::join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt as _, api::LogParams};
use lockstep_operator::controllers::cluster::build::CONTAINER;

use crate::{find, say};

pub(crate) async fn print(
    pods: &Api<Pod>,
    cluster: &str,
    follow: bool,
    tail: Option<u32>,
) -> anyhow::Result<()> {
    let parameters = &LogParams {
        container: Some(CONTAINER.to_owned()),
        follow,
        tail_lines: tail.map(i64::from),
        ..LogParams::default()
    };
    let all = find::all_pods(pods, cluster).await?;
    anyhow::ensure!(!all.is_empty(), "{cluster} has no pods");
    let each = all.iter().map(|pod| async move {
        let pod = pod.name_any();
        let copied = copy(pods, &pod, parameters).await;
        copied.inspect_err(|error| say(&format!("{pod}: {}", crate::describe(error))))
    });
    let copied = join_all(each).await;
    anyhow::ensure!(copied.iter().all(Result::is_ok), "some logs are missing");
    Ok(())
}

async fn copy(pods: &Api<Pod>, pod: &str, parameters: &LogParams) -> anyhow::Result<()> {
    let mut lines = Box::pin(pods.log_stream(pod, parameters).await?).lines();
    while let Some(line) = lines.try_next().await? {
        match writeln!(std::io::stdout(), "{pod} {line}") {
            // The reader has seen enough.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => break,
            written => written?,
        }
    }
    Ok(())
}
