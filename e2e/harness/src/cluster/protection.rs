//! Sets up the protection of a cluster.
//!
//! Invariant: it uses the commands that users do.

use std::{collections::BTreeMap, path::Path};

use super::{ClusterOptions, Protection, tools::lockstepctl};
use crate::credentials;

/// Writes the files, has this process's clients use them, and returns the nodes' variables.
pub(super) async fn set_up(
    options: &ClusterOptions,
    dir: &Path,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut env = BTreeMap::new();
    credentials::adopt(None);
    if options.protection == Protection::Off {
        return Ok(env);
    }
    let (pki, count) = (
        dir.join("pki").display().to_string(),
        options.nodes.to_string(),
    );
    lockstepctl(
        &["certs", "init", &pki, "--nodes", "node-", "--count", &count],
        "",
    )
    .await?;
    env.extend(
        ["LOCKSTEP_TLS_DIR", "LOCKSTEP_AUTH_DIR"]
            .map(|name| (name.to_owned(), format!("{pki}/nodes"))),
    );
    if options.protection == Protection::Encrypted {
        let keys = format!("{pki}/keys");
        lockstepctl(&["encryption", "keygen", &keys], "").await?;
        env.insert("LOCKSTEP_ENCRYPTION_KEY_FILE".to_owned(), keys);
    }
    credentials::adopt(Some(&dir.join("pki/admin")));
    Ok(env)
}
