//! The init container in which a node makes its own key.
//!
//! Invariant: only the public half leaves the pod, as the container's termination message. The private half is sealed on
//! the node's volume, and in the clear only in memory.

use k8s_openapi::api::core::v1::{Container, PodSpec};

use super::{
    CONTAINER,
    pod::MOUNT,
    tls::{KEY_FILE, SEAL, TLS_MOUNT},
};

/// The container's name.
pub(crate) const KEYGEN: &str = "lockstep-keygen";
/// The file that a kubelet copies to the pod's status.
const MESSAGE: &str = "/dev/termination-log";

/// Adds it to a finished pod. So it runs after a user's init containers, as the node's user and within the node's quota.
pub(super) fn add(pod: &mut PodSpec) {
    let Some(node) = pod
        .containers
        .iter()
        .find(|container| container.name == CONTAINER)
    else {
        return;
    };
    let name = node
        .env
        .iter()
        .flatten()
        .filter(|variable| variable.name == "LOCKSTEP_NAME");
    // A pod template may mount its own /dev/shm.
    let mounts = node.volume_mounts.iter().flatten();
    let mounts =
        mounts.filter(|mount| [MOUNT, TLS_MOUNT, "/dev/shm"].contains(&mount.mount_path.as_str()));
    let keygen = Container {
        name: KEYGEN.to_owned(),
        image: node.image.clone(),
        image_pull_policy: node.image_pull_policy.clone(),
        args: Some(vec![
            "keygen".to_owned(),
            format!("--certificate={TLS_MOUNT}/$(LOCKSTEP_NAME).crt"),
            format!("--store={MOUNT}/tls-keys"),
            format!("--store-key={TLS_MOUNT}/{SEAL}"),
            format!("--private-out={KEY_FILE}"),
            format!("--public-out={MESSAGE}"),
        ]),
        env: Some(name.cloned().collect()),
        resources: node.resources.clone(),
        security_context: node.security_context.clone(),
        termination_message_policy: node.termination_message_policy.clone(),
        volume_mounts: Some(mounts.cloned().collect()),
        ..Container::default()
    };
    pod.init_containers.get_or_insert_default().push(keygen);
}
