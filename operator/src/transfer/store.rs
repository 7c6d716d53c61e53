//! Opens a bucket, a container or a directory.
//!
//! Invariant: credentials come from the environment, never from arguments; a file's name cannot leave its store.

mod listing;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use object_store::{
    Certificate, ClientOptions, ObjectStore, RetryConfig,
    aws::AmazonS3Builder,
    azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder},
    gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem,
    path::Path,
};

/// How long a store may be silent. A whole request has no limit, because a download may be large.
const SILENCE: Duration = Duration::from_secs(300);
/// For how long a request is retried after it began: twice if the store stays [silent](SILENCE). A retry has the first
/// attempt's signature, which S3 and Azure accept for 15 minutes.
const RETRY_TIME: Duration = Duration::from_secs(720);
/// Where a pod gets the tokens of its workload identity. A proxy would get those of its own machine there, or none.
const NOT_PROXIED: &str = "localhost,metadata.google.internal,169.254.0.0/16,fd00:ec2::/32";

/// Where a backup is.
#[derive(Debug, clap::Args)]
pub(super) struct Location {
    /// The store is this directory.
    #[arg(long, group = "store")]
    directory: Option<PathBuf>,
    /// The store is this bucket; the variables AWS_* say how to reach it.
    #[arg(long, group = "store")]
    bucket: Option<String>,
    /// The store is this container of Azure Blob Storage; the variables AZURE_* say how to reach it.
    #[arg(long, group = "store")]
    azure_container: Option<String>,
    /// The store is this bucket of Google Cloud Storage; the variables GOOGLE_* say how to reach it.
    #[arg(long, group = "store")]
    gcs_bucket: Option<String>,
    /// More certificate authorities to trust, in PEM.
    #[arg(long, env = "STORE_CA")]
    authorities: Option<String>,
    /// The file in the store.
    #[arg(long)]
    file: String,
}

impl Location {
    pub(super) fn open(&self) -> anyhow::Result<(Box<dyn ObjectStore>, Path)> {
        let path = Path::parse(&self.file)?;
        if let Some(directory) = &self.directory {
            let store = LocalFileSystem::new_with_prefix(directory)?.with_fsync(true);
            return Ok((Box::new(store), path));
        }
        // Fails only if there is one already.
        #[expect(deprecated, reason = "ring is the only provider of the workspace")]
        let _installed = rustls::crypto::ring::default_provider().install_default();
        if let Some(container) = &self.azure_container {
            let options = self.client_options("AZURE_STORAGE_ENDPOINT")?;
            return Ok((Box::new(azure(container, options)?), path));
        }
        if let Some(bucket) = &self.gcs_bucket {
            let store = GoogleCloudStorageBuilder::from_env()
                .with_bucket_name(bucket)
                .with_http_connector(listing::Connector)
                .with_retry(retries())
                .with_client_options(self.client_options("GOOGLE_BASE_URL")?)
                // One file is deleted at a time, and the batches are in another API than all other requests.
                .with_disable_bulk_delete(true);
            return Ok((Box::new(store.build()?), path));
        }
        let bucket = self
            .bucket
            .as_ref()
            .context("name a directory, a bucket or a container")?;
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_http_connector(listing::Connector)
            .with_retry(retries())
            .with_client_options(self.client_options("AWS_ENDPOINT")?)
            // Not every compatible service has it.
            .with_disable_bulk_delete(true);
        Ok((Box::new(store.build()?), path))
    }

    /// Deletes what killed uploads of this file have left in a directory: object_store stages them as `FILE#1`, `FILE#2`
    /// and so on.
    pub(super) fn remove_partial_uploads(&self) -> anyhow::Result<()> {
        let Some(directory) = &self.directory else {
            return Ok(());
        };
        let file = directory.join(Path::parse(&self.file)?.as_ref());
        for attempt in 1.. {
            match std::fs::remove_file(format!("{}#{attempt}", file.display())) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => break,
                removed => removed?,
            }
        }
        Ok(())
    }

    /// `endpoint` is the variable with the store's URL.
    fn client_options(&self, endpoint: &str) -> anyhow::Result<ClientOptions> {
        let private = self.authorities.as_deref().unwrap_or_default();
        let mut roots = Certificate::from_pem_bundle(private.as_bytes())?;
        let of_proxy = std::env::var("PROXY_CA").unwrap_or_default();
        roots.extend(Certificate::from_pem_bundle(of_proxy.as_bytes())?);
        for public in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            roots.push(Certificate::from_der(public)?);
        }
        let is_plain = std::env::var(endpoint).is_ok_and(|url| url.starts_with("http://"));
        let mut options = ClientOptions::new()
            .with_allow_http(is_plain)
            .with_no_system_certificates(true)
            .with_timeout_disabled()
            .with_read_timeout(SILENCE);
        if let Ok(url) = std::env::var("PROXY_URL") {
            let url = url.trim();
            // reqwest would ignore another scheme, and connect directly. The URL may hold a password, so it is not shown.
            ensure!(
                url.starts_with("http://") || url.starts_with("https://"),
                "the proxy's url must begin with http:// or https://"
            );
            options = options.with_proxy_url(url).with_proxy_excludes(NOT_PROXIED);
        }
        Ok(roots
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate))
    }
}

fn retries() -> RetryConfig {
    RetryConfig {
        retry_timeout: RETRY_TIME,
        ..RetryConfig::default()
    }
}

/// Names the kind of credential: left to choose, object_store would fall back to the identity of the machine.
fn azure(container: &str, options: ClientOptions) -> anyhow::Result<MicrosoftAzure> {
    let mut store = MicrosoftAzureBuilder::from_env()
        .with_container_name(container)
        .with_retry(retries())
        .with_client_options(options);
    if let Some(key) = store.get_config_value(&AzureConfigKey::AccessKey) {
        // A Secret that was made from a file often ends with a newline.
        let store = store.with_access_key(key.trim());
        return Ok(store.with_credential_type("access_key").build()?);
    }
    ensure!(
        store
            .get_config_value(&AzureConfigKey::FederatedTokenFile)
            .is_some(),
        "the pod has no workload identity: set the store's azure.secretName, or turn on Microsoft Entra Workload ID and set serviceAccountName"
    );
    if let Some(host) = store.get_config_value(&AzureConfigKey::AuthorityHost) {
        // Azure's webhook ends it with a slash, and object_store adds another.
        store = store.with_authority_host(host.trim_end_matches('/'));
    }
    Ok(store.with_credential_type("workload_identity").build()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_partial_uploads_of_this_file_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a", "a#1", "a#2", "b#1"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let location = Location {
            directory: Some(directory.path().to_owned()),
            bucket: None,
            azure_container: None,
            gcs_bucket: None,
            authorities: None,
            file: "/a".to_owned(),
        };
        location.remove_partial_uploads().unwrap();
        let left = ["a", "a#1", "a#2", "b#1"].map(|name| directory.path().join(name).exists());
        assert_eq!(left, [true, false, false, true]);
    }
}
