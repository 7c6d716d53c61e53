//! Opens a bucket or a directory.
//!
//! Invariant: credentials come from the environment, never from arguments; a file's name cannot leave its store.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use object_store::{
    Certificate, ClientOptions, ObjectStore, aws::AmazonS3Builder, local::LocalFileSystem,
    path::Path,
};

/// How long a store may be silent. A whole request has no limit, because a download may be large.
const SILENCE: Duration = Duration::from_secs(300);

/// Where a backup is.
#[derive(Debug, clap::Args)]
pub(super) struct Location {
    /// The store is this directory.
    #[arg(long, conflicts_with = "bucket")]
    directory: Option<PathBuf>,
    /// The store is this bucket; the variables AWS_* say how to reach it.
    #[arg(long)]
    bucket: Option<String>,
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
        let bucket = self
            .bucket
            .as_ref()
            .context("name a directory or a bucket")?;
        // Fails only if there is one already.
        let _installed = rustls::crypto::ring::default_provider().install_default();
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_client_options(self.client_options()?)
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

    fn client_options(&self) -> anyhow::Result<ClientOptions> {
        let private = self.authorities.as_deref().unwrap_or_default();
        let mut roots = Certificate::from_pem_bundle(private.as_bytes())?;
        for public in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            roots.push(Certificate::from_der(public)?);
        }
        let is_plain = std::env::var("AWS_ENDPOINT").is_ok_and(|url| url.starts_with("http://"));
        let options = ClientOptions::new()
            .with_allow_http(is_plain)
            .with_no_system_certificates(true)
            .with_timeout_disabled()
            .with_read_timeout(SILENCE);
        Ok(roots
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate))
    }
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
            authorities: None,
            file: "/a".to_owned(),
        };
        location.remove_partial_uploads().unwrap();
        let left = ["a", "a#1", "a#2", "b#1"].map(|name| directory.path().join(name).exists());
        assert_eq!(left, [true, false, false, true]);
    }
}
