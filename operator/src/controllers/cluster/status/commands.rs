//! Completes the kubectl commands that a condition's message quotes.
//!
//! Invariant: a command in backticks acts on this cluster, whatever the reader's current namespace is. Another namespace
//! may well have a claim of the same name.

/// Adds the namespace to each command that lacks it, and to those of the plugin also the cluster.
pub(super) fn qualify(message: &str, namespace: &str, cluster: &str) -> String {
    let parts = message.split('`').map(|part| {
        let is_complete = part.contains("--namespace") || part == "kubectl get storageclass";
        if is_complete || !part.starts_with("kubectl ") {
            part.to_owned()
        } else if let Some(command) = part.strip_prefix("kubectl lockstep ") {
            // The plugin's options come before its command.
            format!("kubectl lockstep --namespace {namespace} --cluster {cluster} {command}")
        } else {
            format!("{part} --namespace {namespace}")
        }
    });
    parts.collect::<Vec<_>>().join("`")
}

#[cfg(test)]
mod tests {
    use super::qualify;

    #[test]
    fn commands_name_their_namespace_once() {
        let message = "run `kubectl delete pvc data-demo-1 --wait=false` or `kubectl lockstep recover`; see `kubectl get storageclass` and `spec`";
        let expected = "run `kubectl delete pvc data-demo-1 --wait=false --namespace shop` or `kubectl lockstep --namespace shop --cluster demo recover`; see `kubectl get storageclass` and `spec`";
        assert_eq!(qualify(message, "shop", "demo"), expected);
        assert_eq!(qualify(expected, "shop", "demo"), expected);
    }
}
