//! Why the containers of a pod do not run, in words for a condition.
//!
//! Invariant: only time stamps from one pod's status are compared, and only to choose words.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodStatus};

/// Why a container waits that will not start by waiting.
const STUCK: [&str; 9] = [
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImageInspectError",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];
/// Restarts that make a crash loop. One may be the machine's.
const LOOP_RESTARTS: i32 = 2;
/// After a run of so many seconds, a kubelet forgets earlier crashes too.
const STABLE_SECONDS: i64 = 600;
/// Most characters of a container's last output that are quoted. An event holds 1,024 bytes.
const MAX_QUOTED: usize = 600;

/// All containers, init containers first.
pub(crate) fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let lists = status
        .init_container_statuses
        .iter()
        .chain(&status.container_statuses);
    lists.flatten()
}

/// Why a container does not start, or does not stay up.
pub(crate) fn stuck(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    containers(status).find_map(|container| {
        let Some(end) = repeated_crash(container, status) else {
            return waiting(container);
        };
        let name = &container.name;
        let hint = match (end.reason.as_deref(), end.message.as_deref()) {
            (Some("OOMKilled"), _) => "it needs a higher memory limit".to_owned(),
            // The node's own advice does not work here: its peers' addresses have changed too.
            (_, Some(output)) if output.contains("this node's data belongs to") => {
                "its data belongs to a SyncCluster of another namespace or name. Restore the volumes there; or set spec.bootstrap to a backup, and delete the StatefulSet, its pods and its claims".to_owned()
            }
            (_, Some(output)) => format!("its last output: {}", last_lines(output)),
            (_, None) => {
                format!(
                    "see `kubectl logs {} --namespace {} --previous --container {name}` and the pod's events",
                    pod.metadata.name.as_deref().unwrap_or_default(),
                    pod.metadata.namespace.as_deref().unwrap_or_default()
                )
            }
        };
        Some(format!(
            "the container {name} keeps ending with {}; {hint}",
            ending(end)
        ))
    })
}

/// Whether a container ends again and again.
pub(crate) fn is_crash_looping(status: &PodStatus) -> bool {
    containers(status).any(|container| repeated_crash(container, status).is_some())
}

/// Such as `OOMKilled (exit code 137)`.
pub(crate) fn ending(end: &ContainerStateTerminated) -> String {
    format!(
        "{} (exit code {})",
        end.reason.as_deref().unwrap_or("Error"),
        end.exit_code
    )
}

fn waiting(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting
        .reason
        .as_deref()
        .filter(|reason| STUCK.contains(reason))?;
    Some(match &waiting.message {
        Some(message) => format!("{reason}: {message}"),
        None => reason.to_owned(),
    })
}

/// The last end of a container in a crash loop. It is running or terminated for much of that time, and not in
/// `CrashLoopBackOff`.
fn repeated_crash<'a>(
    container: &'a ContainerStatus,
    pod: &PodStatus,
) -> Option<&'a ContainerStateTerminated> {
    let state = container.state.as_ref()?;
    let before = container
        .last_state
        .as_ref()
        .and_then(|last| last.terminated.as_ref());
    let end = state.terminated.as_ref().or(before)?;
    let run = end.started_at.as_ref().zip(end.finished_at.as_ref());
    let was_stable =
        run.is_some_and(|(from, to)| to.0.as_second() - from.0.as_second() >= STABLE_SECONDS);
    let is_looping = match (&state.waiting, &state.running) {
        (Some(waiting), _) => waiting.reason.as_deref() == Some("CrashLoopBackOff"),
        // If the pod has been ready since this start, it is unready for another reason.
        (None, Some(running)) => {
            let mut conditions = pod.conditions.iter().flatten();
            !was_stable
                && conditions.any(|one| {
                    one.type_ == "Ready" && one.last_transition_time <= running.started_at
                })
        }
        (None, None) => !was_stable,
    };
    (is_looping && !container.ready && container.restart_count >= LOOP_RESTARTS).then_some(end)
}

/// The end of a log in one line; whole lines of it, if the last one fits.
fn last_lines(output: &str) -> String {
    let mut lines = output
        .lines()
        .rev()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let mut quoted: String = lines
        .next()
        .unwrap_or_default()
        .chars()
        .take(MAX_QUOTED)
        .collect();
    for line in lines {
        if line.len() + quoted.len() > MAX_QUOTED {
            break;
        }
        quoted = format!("{line} | {quoted}");
    }
    quoted
}
