//! A user's tokens: the current one, generated or given, and those that it has replaced.
//!
//! Invariants: a given token reaches the user's Secret only after the cluster has accepted it. The history is in the same
//! Secret as the token, so both change at once, and a restore brings back both.

use std::{collections::BTreeSet, time::Duration};

use kube::ResourceExt as _;
use ring::digest::SHA256_OUTPUT_LEN;
use serde::{Deserialize, Serialize};

use super::definition::{Definition, name};
use crate::{
    controllers::{
        cluster::{build::TOKEN, validate::duration},
        external::{Scene, SecretError},
    },
    crd::v1alpha1::{Proof, SyncUser},
    secret,
    token::{ID_DIGITS, NoRandomness, Token},
};

/// On a user's Secret: its [`History`], as JSON.
pub(super) const HISTORY_ANNOTATION: &str = "lockstep.dev/token-history";
/// Time for a daily deployment to restart the pods that have the token in their environment.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(24 * 3_600);
/// Leaves room for the current token and the next.
const MAX_REPLACED: usize = lockstep_model::accounts::MAX_TOKENS - 2;

/// Where the current token came from, and which came before it.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct History {
    is_given: bool,
    rotation: i64,
    /// Ids, and the Unix time in seconds when each was replaced; newest first.
    replaced: Vec<(String, i64)>,
    /// The SHA-256 hashes of those in hexadecimal, because a restored cluster has no tokens. Each begins with its id.
    /// A stored history may lack them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    hashes: BTreeSet<String>,
}

impl History {
    /// The hash of a replaced token.
    fn hash(&self, id: &str) -> Option<Vec<u8>> {
        let found = self
            .hashes
            .iter()
            .find(|hash| hash.get(..ID_DIGITS) == Some(id))?;
        hex::decode(found)
            .ok()
            .filter(|hash| hash.len() == SHA256_OUTPUT_LEN)
    }
}

/// All tokens that are to be valid.
#[derive(Default)]
pub(super) struct Tokens {
    /// The one in the user's Secret.
    pub(super) current: Option<Token>,
    /// A given one that the cluster lacks.
    pending: Option<Token>,
    pub(super) history: History,
}

/// None if the spec's cannot be read.
pub(super) fn grace_period(user: &SyncUser) -> Option<Duration> {
    let text = user
        .spec
        .token
        .as_ref()
        .and_then(|token| token.grace_period.as_deref());
    text.map_or(Some(DEFAULT_GRACE_PERIOD), duration)
}

/// Reads the token that the spec refers to, if it does.
pub(super) async fn given(
    user: &SyncUser,
    scene: &Scene<'_, Definition>,
) -> Result<Option<Token>, SecretError> {
    let Some(source) = user
        .spec
        .token
        .as_ref()
        .and_then(|token| token.secret_key_ref.as_ref())
    else {
        return Ok(None);
    };
    let (secret_name, key) = (&source.name, source.key.as_deref().unwrap_or(TOKEN));
    let unusable = |why: &str| {
        SecretError::Unusable(format!(
            "spec.token.secretKeyRef: the entry {key} of the Secret {secret_name} {why}"
        ))
    };
    let files = secret::read(
        scene.client,
        &user.namespace().unwrap_or_default(),
        secret_name,
    )
    .await?;
    let files =
        files.ok_or_else(|| unusable("is missing: create that Secret in this namespace"))?;
    let text = files
        .get(key)
        .ok_or_else(|| unusable("is missing, or not UTF-8: save it, or name another key"))?;
    Token::given(text).map(Some).map_err(unusable)
}

impl Tokens {
    /// As the user's Secret has them.
    pub(super) fn read(user: &SyncUser, token: Option<&String>, history: Option<&String>) -> Self {
        let Some(text) = token.filter(|_| user.spec.authentication.kind == Proof::Token) else {
            return Self::default();
        };
        let history: History = history
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default();
        let current = if history.is_given {
            Token::given(text).ok()
        } else {
            Token::parse(&name(user), text)
        };
        Self {
            current,
            pending: None,
            history,
        }
    }

    /// Follows the spec at the Unix time `now`. `valid` are the ids that the cluster has. While the `given` token cannot
    /// be read, the current one stays.
    pub(super) fn update(
        &mut self,
        user: &SyncUser,
        given: Option<&Token>,
        valid: &BTreeSet<String>,
        now: i64,
    ) -> Result<(), NoRandomness> {
        let spec = user.spec.token.clone().unwrap_or_default();
        let rotation = spec.rotation.unwrap_or_default();
        let generates =
            user.spec.authentication.kind == Proof::Token && spec.secret_key_ref.is_none();
        let is_due =
            self.current.is_none() || self.history.is_given || self.history.rotation != rotation;
        self.pending = given.filter(|token| !valid.contains(&token.id())).cloned();
        let next = if generates && is_due {
            Some(Token::new(&name(user))?)
        } else {
            given.filter(|_| self.pending.is_none()).cloned()
        };
        let history = &mut self.history;
        if let Some(next) = next {
            if let Some(old) = &self.current {
                history.replaced.insert(0, (old.id(), now));
                history.hashes.insert(hex::encode(old.sha256()));
            }
            history.replaced.retain(|(id, _)| *id != next.id());
            (history.is_given, history.rotation) = (!generates, rotation);
            self.current = Some(next);
        }
        let grace = grace_period(user).unwrap_or_default().as_secs();
        history
            .replaced
            .retain(|(_, at)| u64::try_from(now.saturating_sub(*at)).unwrap_or(0) < grace);
        history.replaced.truncate(MAX_REPLACED);
        let replaced = &history.replaced;
        history
            .hashes
            .retain(|hash| replaced.iter().any(|(id, _)| hash.starts_with(id.as_str())));
        Ok(())
    }

    /// Makes them the only tokens of a definition that has the cluster's.
    pub(super) fn apply_to(self, definition: &mut Definition) {
        let replaced = self.history.replaced.iter().map(|(id, _)| id.clone());
        let kept: BTreeSet<String> = replaced.chain(self.current.iter().map(Token::id)).collect();
        definition.tokens.retain(|id| kept.contains(id));
        // The one in the Secret comes first: if the cluster refuses a hash, the rest are not added.
        let known = self.current.iter().chain(&self.pending);
        let known = known.map(|token| (token.id(), token.sha256()));
        let replaced = self.history.replaced.iter();
        let replaced = replaced.filter_map(|(id, _)| Some((id.clone(), self.history.hash(id)?)));
        for (id, hash) in known.chain(replaced) {
            if definition.tokens.insert(id) {
                definition.new_hashes.push(hash);
            }
        }
    }
}
