//! The Redis behind a cache, as its Secret describes it.
//!
//! Invariants: the address comes from the same Secret as the password, so a spec cannot send a password elsewhere. Nodes
//! never return a password, so the Secret's version says whether they have the current one.

use std::fmt;

use kube::ResourceExt as _;

use super::definition::Definition;
use crate::{
    controllers::external::{Scene, SecretError, plan::Manager},
    crd::v1alpha1::SyncCache,
    secret,
};

/// The Secret's entries with the password, the authorities, and a client certificate and its key.
const LOGIN: [&str; 4] = ["password", "ca.crt", "tls.crt", "tls.key"];

/// A Redis.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Redis {
    pub(super) url: String,
    /// The entries of [`LOGIN`], where they are to be sent.
    pub(super) login: Option<[String; 4]>,
}

impl fmt::Debug for Redis {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Redis").finish_non_exhaustive()
    }
}

pub(super) async fn resolve(
    cache: &SyncCache,
    scene: Scene<'_, Definition>,
    definition: &mut Definition,
) -> Result<Option<String>, SecretError> {
    let Some(backing) = &cache.spec.backing else {
        return Ok(None);
    };
    let name = &backing.redis.secret_name;
    let found = secret::get(scene.client, &cache.namespace().unwrap_or_default(), name)
        .await?
        .unwrap_or_default();
    let version = found.resource_version();
    let files = secret::files(found);
    let entry = |name| {
        files
            .get(name)
            .map_or("", |text| {
                text.trim_start_matches('\u{feff}')
                    .trim_end_matches(['\r', '\n'])
            })
            .to_owned()
    };
    let url = entry("url");
    let has_password = url
        .rsplit_once('@')
        .is_some_and(|(user, _)| user.matches(':').count() > 1);
    if !url.starts_with("redis") || has_password {
        return Err(SecretError::Unusable(format!(
            "spec.backing.redis.secretName: there must be a Secret {name} whose entry url is like redis://HOST:6379/0, without a password"
        )));
    }
    definition.redis = Some(Redis {
        url: url.clone(),
        login: None,
    });
    let is_current = cache
        .status
        .as_ref()
        .is_some_and(|status| status.secret_version == version)
        && scene
            .found
            .is_some_and(|found| found.manager == Manager::This && found.definition == *definition);
    if !is_current {
        let login = Some(LOGIN.map(entry));
        definition.redis = Some(Redis { url, login });
    }
    Ok(version)
}
