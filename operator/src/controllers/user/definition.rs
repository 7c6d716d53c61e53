//! What a `SyncUser` asks for, in the cluster's own terms.
//!
//! Invariant: a user's name contains its namespace, so it is neither another namespace's nor a built-in client's.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use lockstep_model::tenant::LOAD_LOCK_PREFIX;

use super::tokens::grace_period;
use crate::{
    controllers::{
        cluster::validate::Problem,
        external::{plan, tenant},
    },
    crd::v1alpha1::{Permission, Proof, Service, SyncUser, Verb},
    secret::is_name,
};

/// Longest name of a user, in bytes.
const MAX_NAME_BYTES: usize = 253;
/// Most rules of a user.
const MAX_RULES: usize = 256;
/// Longest prefix, in bytes.
const MAX_PREFIX_BYTES: usize = 512;

/// What a user is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Service, verb and names of each rule.
    pub(super) rules: BTreeSet<[String; 3]>,
    /// The ids of its tokens.
    pub(super) tokens: BTreeSet<String>,
    /// The SHA-256 hashes of those that the cluster lacks.
    pub(super) new_hashes: Vec<Vec<u8>>,
}

impl plan::Definition for Definition {
    const CONTENTS: &'static str = "tokens";

    fn conflict(&self, _: &Self) -> Option<String> {
        None
    }
}

/// The user's name in its cluster.
pub(super) fn name(user: &SyncUser) -> String {
    let own = user.namespace().unwrap_or_default();
    match &user.spec.authentication.service_account {
        Some(account) => {
            let namespace = account.namespace.as_ref().unwrap_or(&own);
            format!("system:serviceaccount:{namespace}:{}", account.name)
        }
        None => format!("{own}.{}", user.name_any()),
    }
}

pub(super) fn secret_name(user: &SyncUser) -> &str {
    let named = user.spec.secret_name.as_deref();
    named.or(user.metadata.name.as_deref()).unwrap_or_default()
}

/// Checks a spec. The tokens are those that were `found`, until the Secret has been read.
pub(super) fn define(
    user: &SyncUser,
    found: Option<&Definition>,
) -> Result<Definition, Vec<Problem>> {
    let (authentication, permissions) = (&user.spec.authentication, &user.spec.permissions);
    let account = authentication.service_account.as_ref();
    let is_sound = |one: &Permission| {
        !one.verbs.is_empty() && one.prefix.len() <= MAX_PREFIX_BYTES && !one.prefix.contains('*')
    };
    let checks = [
        (
            "metadata.name",
            name(user).len() <= MAX_NAME_BYTES,
            "is too long: with its namespace, a user's name has at most 253 bytes",
        ),
        (
            "spec.secretName",
            is_name(secret_name(user)),
            "must be the name of a Secret",
        ),
        (
            "spec.authentication.serviceAccount",
            account.is_some() == (authentication.kind == Proof::ServiceAccount)
                && account.is_none_or(|account| is_name(&account.name)),
            "must name a ServiceAccount if the type is serviceAccount, and only then",
        ),
        (
            "spec.permissions",
            permissions.len() <= MAX_RULES && permissions.iter().all(is_sound),
            "must be at most 256, each with a verb, and a prefix of up to 512 bytes without *",
        ),
    ];
    let wrong = checks
        .into_iter()
        .chain(token_checks(user))
        .filter(|(_, is_good, _)| !is_good);
    let problems: Vec<Problem> = wrong
        .map(|(field, _, remedy)| Problem {
            field,
            remedy: remedy.to_owned(),
        })
        .collect();
    if !problems.is_empty() {
        return Err(problems);
    }
    Ok(Definition {
        rules: permissions.iter().flat_map(rules).collect(),
        tokens: found.map(|found| found.tokens.clone()).unwrap_or_default(),
        new_hashes: Vec::new(),
    })
}

/// Each is a field, whether it is good, and what to do if not.
fn token_checks(user: &SyncUser) -> [(&'static str, bool, &'static str); 4] {
    let token = user.spec.token.as_ref();
    let source = token.and_then(|token| token.secret_key_ref.as_ref());
    [
        (
            "spec.token",
            token.is_none() || user.spec.authentication.kind == Proof::Token,
            "is only for the authentication type token: leave it out",
        ),
        (
            "spec.token.secretKeyRef",
            source.is_none_or(|source| source.name != secret_name(user)),
            "names the Secret that the operator writes: set spec.secretName to another",
        ),
        (
            "spec.token.rotation",
            source.is_none() || token.is_none_or(|token| token.rotation.is_none()),
            "cannot replace a token from secretKeyRef: leave it out, and change that Secret",
        ),
        (
            "spec.token.gracePeriod",
            grace_period(user).is_some(),
            "must be a time such as 24h",
        ),
    ]
}

/// A rule for each verb, without those that a wider one of the list makes needless.
fn rules(permission: &Permission) -> impl Iterator<Item = [String; 3]> {
    let service = match permission.service {
        Service::Lock => "lock",
        Service::Queue => "queue",
        Service::Cache => "cache",
        Service::Cluster => "cluster",
    };
    let has = |verb| permission.verbs.contains(&verb);
    let (admin, uses) = (has(Verb::Admin), has(Verb::Use));
    let words = [
        ("read", has(Verb::Read) && !uses && !admin),
        ("publish", has(Verb::Publish) && !uses && !admin),
        ("consume", has(Verb::Consume) && !uses && !admin),
        ("redrive", has(Verb::Redrive) && !admin),
        ("use", uses && !admin),
        ("admin", admin),
    ];
    let names = format!("{}*", permission.prefix);
    let needed = words.into_iter().filter(|(_, is_needed)| *is_needed);
    needed.map(move |(verb, _)| [service.to_owned(), verb.to_owned(), names.clone()])
}

pub(super) fn trespasses(user: &SyncUser, tenant: &str) -> Vec<Problem> {
    let account = user.spec.authentication.service_account.as_ref();
    let foreign = account
        .and_then(|account| account.namespace.as_deref())
        .filter(|named| *named != tenant);
    let foreign =
        foreign.map(|_| tenant::forbid("spec.authentication.serviceAccount", "another namespace"));
    let excess = user.spec.permissions.iter().find_map(|permission| {
        if permission.service == Service::Cluster || permission.verbs.contains(&Verb::Admin) {
            return Some(tenant::forbid(
                "spec.permissions",
                "the service cluster or the verb admin",
            ));
        }
        let is_for_loads =
            permission.service == Service::Lock && permission.prefix.starts_with(LOAD_LOCK_PREFIX);
        let before = if is_for_loads { LOAD_LOCK_PREFIX } else { "" };
        let own = format!("{before}{tenant}");
        tenant::confine(&own, "spec.permissions.prefix", &permission.prefix)
    });
    foreign.into_iter().chain(excess).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_tenant_may_use_the_load_locks_of_its_own_caches_only() {
        for (service, prefix, verb, is_allowed) in [
            ("lock", "cache-load/shop.", "use", true),
            ("lock", "cache-load/shop.prices/", "use", true),
            ("lock", "cache-load/", "use", false),
            ("lock", "cache-load/shop", "use", false),
            ("lock", "cache-load/bank.", "use", false),
            ("lock", "cache-load/cache-load/shop.", "use", false),
            ("lock", "cache-load/shop.", "admin", false),
            ("queue", "cache-load/shop.", "use", false),
            ("cache", "cache-load/shop.", "use", false),
        ] {
            let permission = json!({"service": service, "prefix": prefix, "verbs": [verb]});
            let spec = json!({"clusterRef": {"name": "demo"}, "permissions": [permission]});
            let user = SyncUser::new("web", serde_json::from_value(spec).unwrap());
            let problems = trespasses(&user, "shop");
            assert_eq!(problems.is_empty(), is_allowed, "{permission}");
        }
    }
}
