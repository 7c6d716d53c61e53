//! Which cluster's certificate the node's data goes with.
//!
//! Invariant: it is recorded when the node first takes part in a cluster with TLS, and compared at every start. It
//! counts for that cluster alone: a recovered one may have another, and so may one that was started without TLS.

use lockstep_model::{ClusterId, subject::Realm};

use crate::storage::{PutMetaError, ReadError, Storage};

/// Under which name it is kept among the storage's own records.
const KEY: &str = "certified-cluster";

/// Why a node does not take part.
#[derive(Debug, thiserror::Error)]
pub(super) enum Contradiction {
    /// It cannot be read.
    #[error("the data directory cannot be read: {0}")]
    Read(#[from] ReadError),
    /// It cannot be written.
    #[error("the data directory cannot be written: {0}")]
    Write(#[from] PutMetaError),
    /// The certificate is another cluster's.
    #[error(
        "tls_dir: the certificate is of {found}, but this node's data belongs to {own}: give it a certificate of that \
         cluster; to give the cluster another name, stop all its nodes and start them once without tls_dir"
    )]
    OtherCluster {
        /// By the certificate.
        found: String,
        /// By the data.
        own: String,
    },
}

/// Compares the cluster of the certificate with the recorded one, or records it.
///
/// # Errors
/// If they are not the same, or the storage fails.
pub(super) async fn check(
    storage: &Storage,
    cluster: ClusterId,
    found: Option<&Realm>,
) -> Result<(), Contradiction> {
    let recorded = storage.get_meta(KEY)?.unwrap_or_default();
    let record = match found {
        None => Vec::new(),
        Some(found) => [cluster.0.as_slice(), found.to_string().as_bytes()].concat(),
    };
    if record == recorded {
        return Ok(());
    }
    if let (Some(found), Some(own)) = (found, recorded.strip_prefix(&cluster.0)) {
        return Err(Contradiction::OtherCluster {
            found: found.to_string(),
            own: String::from_utf8_lossy(own).into_owned(),
        });
    }
    Ok(storage.put_meta(KEY, &record).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn data_goes_with_the_certificates_of_one_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(dir.path()).unwrap();
        let (old, new) = (ClusterId([1; 16]), ClusterId([2; 16]));
        let (a, b) = (Realm::new("d", "a").unwrap(), Realm::new("d", "b").unwrap());
        check(&storage, old, None).await.unwrap();
        check(&storage, old, Some(&a)).await.unwrap();
        check(&storage, old, Some(&a)).await.unwrap();
        let refused = check(&storage, old, Some(&b)).await.unwrap_err();
        let words = refused.to_string();
        assert!(
            words.contains("lockstep/a") && words.contains("lockstep/b"),
            "{words}"
        );
        // What was recovered is another cluster.
        check(&storage, new, Some(&b)).await.unwrap();
        assert!(check(&storage, new, Some(&a)).await.is_err());
        check(&storage, new, None).await.unwrap();
        check(&storage, new, Some(&a)).await.unwrap();
    }
}
