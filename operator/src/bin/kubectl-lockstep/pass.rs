//! What lockstepctl shows a cluster with TLS: the certificate of its client `admin`.
//!
//! Invariant: the key is in files of this machine only while the command runs, and for their owner alone.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use lockstep_operator::controllers::cluster::build::admin_secret;
use tempfile::TempDir;

/// What the Secret has, and where lockstepctl is told of it.
const FILES: [(&str, &str); 3] = [
    ("ca.crt", "LOCKSTEP_CA"),
    ("tls.crt", "LOCKSTEP_CERT"),
    ("tls.key", "LOCKSTEP_KEY"),
];

/// A client's certificate, its key, and whom it believes.
#[derive(Debug)]
pub(crate) struct Pass(TempDir);

impl Pass {
    /// Of a cluster's Secret.
    ///
    /// # Errors
    /// If it may not be read, or is not there.
    pub(crate) async fn of(secrets: &Api<Secret>, cluster: &str) -> anyhow::Result<Self> {
        let name = admin_secret(cluster);
        let namespace = secrets.namespace().unwrap_or_default();
        let found = secrets.get_opt(&name).await;
        let found = found.with_context(|| {
            format!(
                "{cluster} uses TLS, and the Secret {name} with your certificate cannot be read"
            )
        })?;
        let found = found.with_context(|| {
            format!("the Secret {name} with your certificate is missing. The operator writes it again within a minute, unless the cluster is paused; see `kubectl describe synccluster {cluster} --namespace {namespace}`")
        })?;
        Self::write(&found).with_context(|| format!("the Secret {name}"))
    }

    fn write(secret: &Secret) -> anyhow::Result<Self> {
        let only_owner = fs::Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().permissions(only_owner).tempdir()?;
        for (file, _) in FILES {
            let data = secret.data.as_ref().and_then(|data| data.get(file));
            let data = data.with_context(|| format!("has no {file}"))?;
            fs::write(dir.path().join(file), &data.0)?;
        }
        Ok(Self(dir))
    }

    /// The environment of lockstepctl.
    pub(crate) fn variables(&self) -> [(&'static str, PathBuf); 3] {
        FILES.map(|(file, variable)| (variable, self.0.path().join(file)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_there_for_its_owner_and_gone_afterwards() {
        let secret =
            serde_json::json!({"data": {"ca.crt": "YQ==", "tls.crt": "Yg==", "tls.key": "Yw=="}});
        let pass = Pass::write(&serde_json::from_value(secret).unwrap()).unwrap();
        let [_, _, (variable, key)] = pass.variables();
        assert_eq!(
            (variable, fs::read(&key).unwrap()),
            ("LOCKSTEP_KEY", b"c".to_vec())
        );
        let mode = key
            .parent()
            .unwrap()
            .metadata()
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o77, 0);
        drop(pass);
        assert!(!key.exists());
        let refused = Pass::write(&Secret::default()).unwrap_err();
        assert!(refused.to_string().contains("ca.crt"), "{refused}");
    }
}
